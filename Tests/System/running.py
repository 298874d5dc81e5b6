"""Runs a cluster of real processes for the system tests."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request

import shared_kafka

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.path.abspath(os.environ.get("BINARY_UNDER_TEST", ROOT / ".build/release/chaos-orchestra"))
ONE_OF_EACH = ("--silos", "1", "--agents", "1", "--gateways", "1")


def eventually(what, find, seconds=40):
    """Calls `find` until it returns a true value, and returns that value."""
    end = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > end:
            raise AssertionError(f"Timed out waiting until {what}.")
        time.sleep(0.1)
    return found


def options(settings):
    """Returns the command-line options for a dictionary of settings."""
    return [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]


def run(*arguments, cwd=None):
    """Runs one of the application's commands, and returns its exit status and everything that it printed."""
    done = subprocess.run(
        [BINARY, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=60,
        cwd=cwd,
        env=shared_kafka.environment(arguments),
    )
    return done.returncode, done.stdout


class Cluster:
    """A cluster that `up` runs on free ports until `stop` is called. `places` holds the addresses that `up` prints."""

    def __init__(self, *arguments, cwd=None, binary=None, folder=None):
        self.binary = binary or BINARY
        self.folder = folder or pathlib.Path(tempfile.mkdtemp(prefix="orchestra-system-"))
        self.prefix = shared_kafka.prefix(self.folder)
        self.arguments = arguments
        self.cwd = cwd
        self._start()

    @property
    def environment(self):
        """The environment for a process that joins or calls this cluster."""
        return shared_kafka.environment(["--data-dir", self.folder])

    def _start(self):
        self.process = subprocess.Popen(
            [self.binary, "up", "--ports", "auto", "--json", "--data-dir", str(self.folder), *self.arguments],
            stdout=subprocess.PIPE,
            text=True,
            cwd=self.cwd,
            env=self.environment,
        )
        line = self.process.stdout.readline()
        if not line:
            raise AssertionError(f"The cluster did not start. See {self.folder}/logs.")
        self.places = json.loads(line)
        self.gateway = self.places["gateways"][0]

    def _end(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait(60)
        self.process.stdout.close()

    def restart(self, meanwhile=lambda: None):
        """Stops all processes, calls `meanwhile`, and restarts them with the same data on new ports."""
        self._end()
        meanwhile()
        self._start()

    def stop(self):
        self._end()
        shared_kafka.delete_topics(self.folder)
        shutil.rmtree(self.folder, ignore_errors=True)

    def pids(self):
        return json.loads((self.folder / "cluster.json").read_text())["pids"]

    def command(self, *arguments):
        """Runs one of the application's commands and returns its standard output."""
        return subprocess.run(
            [self.binary, *arguments], check=True, capture_output=True, text=True, timeout=60, env=self.environment
        ).stdout.strip()

    def get(self, path):
        with urllib.request.urlopen(self.gateway + path, timeout=70) as answer:
            return json.load(answer)

    def post_events(self, path, body):
        """Sends a POST request and returns the Server-Sent Events of the response as (name, data) pairs."""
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
