"""A whole cluster of real processes, for the tests of this folder."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("BINARY_UNDER_TEST", str(ROOT / ".build/release/chaos-orchestra"))


class Cluster:
    """`up` on free ports, until `stop`. `places` is what it prints."""

    def __init__(self, *arguments):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-system-"))
        self.arguments = arguments
        self._start()

    def _start(self):
        self.process = subprocess.Popen(
            [BINARY, "up", "--ports", "auto", "--json", "--data-dir", str(self.folder), *self.arguments],
            stdout=subprocess.PIPE,
            text=True,
        )
        line = self.process.stdout.readline()
        if not line:
            raise AssertionError(f"no cluster came up; see {self.folder}/logs")
        self.places = json.loads(line)
        self.gateway = self.places["gateways"][0]

    def _end(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait(60)
        self.process.stdout.close()

    def restart(self):
        """Stops all processes, and starts them again with their data, on other ports."""
        self._end()
        self._start()

    def stop(self):
        self._end()
        shutil.rmtree(self.folder, ignore_errors=True)

    def pids(self):
        return json.loads((self.folder / "cluster.json").read_text())["pids"]

    def command(self, *arguments):
        """Runs a command of the application for this cluster, and returns what it prints."""
        return subprocess.run(
            [BINARY, *arguments], check=True, capture_output=True, text=True, timeout=60
        ).stdout.strip()

    def get(self, path):
        with urllib.request.urlopen(self.gateway + path, timeout=70) as answer:
            return json.load(answer)

    def post_events(self, path, body):
        """Posts something that is answered with Server-Sent Events, and returns them: name and data."""
        request = urllib.request.Request(
            self.gateway + path, json.dumps(body).encode(), {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=300) as answer:
            blocks = answer.read().decode().split("\n\n")
        fields = [dict(line.split(": ", 1) for line in block.split("\n")) for block in blocks if "data: " in block]
        return [(event.get("event"), json.loads(event["data"])) for event in fields]

    def post(self, path, body):
        request = urllib.request.Request(
            self.gateway + path, json.dumps(body).encode(), {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=70) as answer:
            return json.load(answer)
