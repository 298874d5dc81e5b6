"""Checks a gateway against its OpenAPI description with thousands of generated requests."""

import os
import pathlib
import subprocess
import sys

import pytest
from running import ROOT

# The number of random requests per operation, in addition to the requests that test parameter boundaries.
EXAMPLES = os.environ.get("EXAMPLES", "30")
# Different seeds find different bugs. A run with SEED=7 EXAMPLES=300 takes ten minutes.
SEED = os.environ.get("SEED", "1")

pytestmark = [pytest.mark.slow, pytest.mark.cluster(shared=False)]


def check(cluster, *arguments):
    tool = pathlib.Path(sys.executable).with_name("schemathesis")
    settings = ROOT / "Tests/System/schemathesis.toml"
    run = subprocess.run(
        [tool, "--config-file", settings, "run", f"{cluster.gateway}/openapi.json"]
        + ["--checks", "all", "--phases", "coverage,fuzzing"]
        + [
            "--max-examples",
            EXAMPLES,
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
    check(cluster)


@pytest.mark.cluster(settings={"gateway.auth.mode": "required"})
def test_authenticated_gateway_conforms_to_openapi(cluster):
    key = cluster.create_key("tester", "all")["key"]
    check(cluster, "--header", f"Authorization: Bearer {key}")
