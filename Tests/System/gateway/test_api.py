"""Checks a gateway against its OpenAPI description with thousands of generated requests."""

import os
import pathlib
import subprocess
import sys
import unittest

from running import Cluster

# The number of random requests per operation, in addition to the requests that test parameter boundaries.
EXAMPLES = os.environ.get("EXAMPLES", "30")
# Different seeds find different bugs. A run with SEED=7 EXAMPLES=300 takes ten minutes.
SEED = os.environ.get("SEED", "1")


class APITests(unittest.TestCase):
    def check(self, cluster, *arguments):
        tool = pathlib.Path(sys.executable).with_name("schemathesis")
        settings = pathlib.Path(__file__).with_name("schemathesis.toml")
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
            cwd=cluster.folder,
        )
        self.assertEqual(run.returncode, 0, run.stdout[-20_000:] + run.stderr[-2_000:])
        print(run.stdout[run.stdout.index("Test cases:") :].split("\n\n")[0], file=sys.stderr)

    def test_open_gateway_conforms_to_openapi(self):
        cluster = Cluster()
        self.addCleanup(cluster.stop)
        self.check(cluster)

    def test_authenticated_gateway_conforms_to_openapi(self):
        cluster = Cluster("--set", "gateway.auth.mode=required")
        self.addCleanup(cluster.stop)
        silo = ["--silo", cluster.places["silos"][0], "--data-dir", str(cluster.folder)]
        key = cluster.command("keys", "create", "tester", "--scopes", "all", *silo)
        self.check(cluster, "--header", f"Authorization: Bearer {key}")


if __name__ == "__main__":
    unittest.main()
