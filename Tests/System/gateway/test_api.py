"""Checks a gateway against its OpenAPI description with thousands of generated requests."""

import os
import pathlib
import subprocess
import sys

import pytest
from running import ROOT

# Different seeds find different bugs. A run with SEED=7 EXAMPLES=300 takes ten minutes.
SEED = os.environ.get("SEED", "1")

pytestmark = [pytest.mark.slow, pytest.mark.cluster(shared=False)]


def check(cluster, examples, *arguments):
    """Sends requests that test parameter boundaries, and `examples` random requests for each operation."""
    tool = pathlib.Path(sys.executable).with_name("schemathesis")
    settings = ROOT / "Tests/System/schemathesis.toml"
    run = subprocess.run(
        [tool, "--config-file", settings, "run", f"{cluster.gateway}/openapi.json"]
        + ["--checks", "all", "--phases", "coverage,fuzzing"]
        + [
            "--max-examples",
            os.environ.get("EXAMPLES", str(examples)),
            "--seed",
            SEED,
            "--continue-on-failure",
            "--request-timeout",
            "20",
            "--no-color",
        ]
        # Event streams do not terminate, so a separate test covers them.
        + ["--exclude-operation-id", "events", "--exclude-operation-id", "clusterEvents", *arguments],
        capture_output=True,
        text=True,
        cwd=cluster.cwd,
    )
    assert run.returncode == 0, run.stdout[-20_000:] + run.stderr[-2_000:]
    print(run.stdout[run.stdout.index("Test cases:") :].split("\n\n")[0], file=sys.stderr)


@pytest.mark.long
def test_open_gateway_conforms_to_openapi(cluster):
    check(cluster, 30)


@pytest.mark.cluster(settings={"gateway.auth.mode": "required"})
@pytest.mark.parametrize("examples", [5, pytest.param(30, marks=pytest.mark.long)])
def test_authenticated_gateway_conforms_to_openapi(cluster, examples):
    key = cluster.create_key("tester", "all")["key"]
    check(cluster, examples, "--header", f"Authorization: Bearer {key}")
