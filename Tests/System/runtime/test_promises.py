"""Tests the README's guarantees about request IDs and about clusters that share Kafka, with real processes."""

import concurrent.futures
import http.client
import os
import signal
import unittest
import urllib.parse

from running import Cluster
from shared_kafka import needs_local_broker

CALLERS = 50


class PromiseTests(unittest.TestCase):
    def start(self, *arguments):
        cluster = Cluster(*arguments)
        self.addCleanup(cluster.stop)
        return cluster

    def test_request_id_is_deduplicated_across_load_crashes_and_restarts(self):
        cluster = self.start()

        def call(*arguments):
            return int(cluster.command("call", "counter/x", *arguments, "--data-dir", str(cluster.folder)))

        def invoice():
            return call("Add", '{"amount":1000000}', "--request-id", "invoice-9")

        def add(times):
            connection = http.client.HTTPConnection(urllib.parse.urlsplit(cluster.gateway).netloc, timeout=70)
            self.addCleanup(connection.close)
            for _ in range(times):
                connection.request(
                    "POST", "/v1/grains/counter/x/Add", b'{"amount":1}', {"Content-Type": "application/json"}
                )
                answer = connection.getresponse()
                self.assertEqual(answer.status, 200, answer.read())

        self.assertEqual(invoice(), 1_000_000)
        with concurrent.futures.ThreadPoolExecutor(CALLERS) as callers:
            list(callers.map(add, [100_000 // CALLERS] * CALLERS))
        # Kill each silo in turn, because one of them owns the grain.
        for name in ("silo-1", "silo-2", "silo-3"):
            os.kill(cluster.pids()[name], signal.SIGKILL)
            self.assertEqual(invoice(), 1_000_000)
        cluster.restart()
        self.assertEqual(invoice(), 1_000_000)
        self.assertEqual(call("Read"), 1_100_000)

    @needs_local_broker("uses fixed cluster names")
    def test_clusters_with_different_names_share_a_broker(self):
        size = ["--silos", "2", "--agents", "1", "--gateways", "1"]
        first = self.start(*size)
        shared = ["--kafka", first.places["kafka"], "--registry", first.places["registry"]]
        clusters = {"first": first, "second": self.start(*size, *shared, "--set", "cluster.name=staging")}
        pids = {name: cluster.pids() for name, cluster in clusters.items()}
        # Use the same workflow IDs in both clusters.
        texts = {(name, f"w-{number}"): f"This is {name} {number}." for number in range(100) for name in clusters}
        for (name, workflow), text in texts.items():
            clusters[name].post("/v1/workflows", {"workflow": "summarize", "input": text, "id": workflow})
        for (name, workflow), text in texts.items():
            status = clusters[name].get(f"/v1/workflows/{workflow}?wait=60")
            self.assertEqual(status["status"], "completed")
            self.assertIn(text, status["result"]["output"])
        for name, cluster in clusters.items():
            self.assertEqual(cluster.pids(), pids[name], "A process exited unexpectedly.")
            self.assertEqual(cluster.get("/v1/dead-letters"), [])


if __name__ == "__main__":
    unittest.main()
