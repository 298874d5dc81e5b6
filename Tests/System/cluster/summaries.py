"""Starts `summarize` workflows, one at a time or as load, and checks the records that they leave in Kafka."""

import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import subprocess
import sys
import threading
import time

from running import DISCONNECTED, request

FOLDER = pathlib.Path(__file__).parent


def trigger(gateway, text, idempotency_key=None):
    """Posts a workflow, and returns the response."""
    headers = {"Idempotency-Key": idempotency_key} if idempotency_key else {}
    return request(gateway, "POST", "/v1/workflows", {"workflow": "summarize", "input": text}, headers)


def start(cluster, text):
    """Posts a workflow that must be accepted, and returns its ID."""
    response = trigger(cluster.gateway, text)
    assert response.status == 202, response.body
    return response.body["workflowId"]


def run_client(cluster, script, *arguments):
    """Runs one of the independent Kafka clients in this folder."""
    places = ["--kafka", cluster.places["kafka"], "--registry", cluster.places["registry"]]
    command = [sys.executable, "-W", "ignore", FOLDER / script, *places, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def read_ledger(cluster, accepted):
    """Reads all topics, and returns the report of ledger.py about the accepted workflows."""
    file = cluster.cwd / "accepted.txt"
    file.write_text("\n".join(accepted))
    done = run_client(cluster, "ledger.py", "--workflows", file)
    assert done.returncode in (0, 1) and done.stdout, f"ledger.py could not read the topics: {done.stderr}"
    return json.loads(done.stdout)


class Load:
    """A load generator that starts workflows and records which ones were accepted.

    A request counts as accepted if the response is 202. Any other response, or a missing response, counts as a
    rejection that a real client would retry.
    """

    def __init__(self, cluster):
        self.address = cluster.gateway.removeprefix("http://")
        self.accepted = []
        self.rejections = collections.Counter()
        self._lock = threading.Lock()

    def burst(self, count, callers):
        """Sends `count` requests as fast as possible from concurrent callers. Rejected requests are not retried."""

        def call(first):
            with self._connect() as connection:
                for number in range(first, count, callers):
                    self._post(connection, f"Burst number {number}. A short text. It has three sentences.")

        with concurrent.futures.ThreadPoolExecutor(callers) as pool:
            list(pool.map(call, range(callers)))

    @contextlib.contextmanager
    def steady(self, interval):
        """Starts one workflow per `interval` seconds during the `with` block, without waiting for earlier requests."""
        is_over = threading.Event()

        def call(number):
            with self._connect() as connection:
                text = f"Trigger number {number}. It was posted while processes die. All of it must complete."
                self._post(connection, text)

        def pace():
            began = time.monotonic()
            for number in itertools.count():
                if is_over.wait(max(0, began + number * interval - time.monotonic())):
                    return
                calls.append(pool.submit(call, number))

        calls = []
        with concurrent.futures.ThreadPoolExecutor(512) as pool:
            pacer = pool.submit(pace)
            try:
                yield
            finally:
                is_over.set()
                pacer.result()
                pool.shutdown(cancel_futures=True)
        for future in calls:
            if not future.cancelled():
                future.result()

    def _connect(self):
        return contextlib.closing(http.client.HTTPConnection(self.address, timeout=15))

    def _post(self, connection, text):
        body = json.dumps({"workflow": "summarize", "input": text}).encode()
        try:
            connection.request("POST", "/v1/workflows", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            content = response.read()
        except DISCONNECTED as error:
            # The next request opens a new connection.
            connection.close()
            self._reject(type(error).__name__)
            return
        if response.status == 202:
            self.accepted.append(json.loads(content)["workflowId"])
        else:
            self._reject(f"HTTP {response.status}" + (" with Retry-After" if "Retry-After" in response.headers else ""))

    def _reject(self, reason):
        with self._lock:
            self.rejections[reason] += 1
