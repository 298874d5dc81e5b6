"""Builds the image and runs workflows on the cluster of deploy/compose.yaml, in a Compose project of its own."""

import json
import os
import secrets
import subprocess
import sys
import unittest
import urllib.error
import urllib.request

from support import DEPLOY, eventually, output, succeeds

SILOS = ["silo-1", "silo-2", "silo-3"]
# There are more workflows than partitions, so that every silo is very likely to own some of them.
WORKFLOWS = 32


class ComposeTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        for command, lack in [("info", "no Docker engine is reachable"), ("compose version", "Compose is missing")]:
            if not succeeds("docker", *command.split()):
                raise unittest.SkipTest(
                    f"The image was not built and the Compose cluster did not run, because {lack} "
                    f"(`docker {command}` failed)."
                )
        cls.project = f"orchestra-test-{secrets.token_hex(4)}"
        # The user's settings must not apply, in the environment or in deploy/.env. They could select a paid model.
        prefixes = ("ORCHESTRA_", "OPENAI_", "ANTHROPIC_", "GATEWAY_", "COMPOSE_")
        cls.environment = {name: value for name, value in os.environ.items() if not name.startswith(prefixes)} | {
            "ORCHESTRA_CLUSTER_SECRET": secrets.token_hex(32),
            "NODE_IMAGE": "orchestra:test-deploy",
            "GATEWAY_1_PORT": "0",
            "GATEWAY_2_PORT": "0",
        }
        cls.command = ["docker", "compose", "-p", cls.project, "--env-file", os.devnull, "-f", DEPLOY / "compose.yaml"]
        # The first build takes many minutes, so its progress is shown.
        subprocess.run([*cls.command, "build"], env=cls.environment, check=True)
        cls.addClassCleanup(cls.compose, "down", "--volumes")
        cls.up()
        cls.key = cls.execute("silo-1", "orchestra", "keys", "create", "test", "--scopes=all", "--silo=127.0.0.1:7600")

    @classmethod
    def compose(cls, *arguments):
        return output(*cls.command, *arguments, env=cls.environment, stdin=subprocess.DEVNULL, timeout=900)

    @classmethod
    def execute(cls, service, *command):
        return cls.compose("exec", "-T", service, *command)

    @classmethod
    def up(cls):
        try:
            cls.compose("up", "--no-build", "--wait")
        except AssertionError:
            print(cls.compose("logs", "--tail=30"), file=sys.stderr)
            raise
        cls.gateways = [f"http://{cls.compose('port', name, '8080')}" for name in ("gateway-1", "gateway-2")]

    def request(self, url, body=None):
        """Returns the response as JSON. Retries while the cluster is unavailable, as a client should."""
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": "application/json"}
        request = urllib.request.Request(url, body and json.dumps(body).encode(), headers)

        def attempt():
            try:
                with urllib.request.urlopen(request, timeout=70) as response:
                    return json.load(response)
            except urllib.error.HTTPError as error:
                with error:
                    self.assertIn(error.code, (503, 504), error.read())

        return eventually(f"{url} responds", attempt)

    def start(self, name):
        """Starts workflows through the first gateway, and returns their IDs."""
        ids = [f"{name}-{number}" for number in range(WORKFLOWS)]
        for id in ids:
            body = {"workflow": "summarize", "input": f"This is {id}.", "id": id}
            self.request(f"{self.gateways[0]}/v1/workflows", body)
        return ids

    def assert_completed(self, ids):
        """Reads the results through the second gateway."""
        for id in ids:
            workflow = self.request(f"{self.gateways[1]}/v1/workflows/{id}?wait=60s")
            self.assertEqual(workflow["status"], "completed", workflow)
            self.assertIn(f"This is {id}.", workflow["result"]["output"])

    def test_workflows_complete(self):
        self.assert_completed(self.start("plain"))

    def test_results_and_volumes_outlive_the_containers(self):
        ids = self.start("restart")
        self.assert_completed(ids)
        for silo in SILOS:
            self.execute(silo, "sh", "-c", 'echo "$ORCHESTRA_NODE_ID" > "$ORCHESTRA_DATA_DIR/marker"')
        self.compose("down")
        self.up()
        self.assertEqual([self.execute(silo, "cat", "/var/lib/orchestra/marker") for silo in SILOS], SILOS)
        self.assert_completed(ids)

    def test_killed_silos_recover_without_their_volumes(self):
        ids = self.start("lost")
        self.compose("kill", *SILOS)
        self.compose("rm", "--force", *SILOS)
        output("docker", "volume", "rm", *(f"{self.project}_{silo}-data" for silo in SILOS))
        self.up()
        self.assert_completed(ids + self.start("after-loss"))
