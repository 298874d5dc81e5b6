"""Tests that a tenant's burst of requests, each of which causes much work, does not stop other tenants."""

import concurrent.futures
import json
import select
import time

import psutil
import pytest
from channels import READ, ChannelCase
from running import eventually

MANAGE = f"{READ},workflows:manage"


@pytest.mark.cluster(shared=False, settings={"gateway.rate": 100_000})
class TestBursts(ChannelCase):
    def create_administrator(self, workflow_count):
        """Returns the administrator of a tenant that has finished workflows."""
        mallory = self.user("mallory", MANAGE)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            ids = list(pool.map(lambda _: mallory.start("Tagged", {"attributes": {}}), range(workflow_count)))
        mallory.finish(ids[-1])
        return mallory

    def test_a_burst_of_lists_delays_only_its_own_tenant(self):
        mallory, ada = self.create_administrator(1_000), self.user("ada", tenant="other")
        for _ in range(500):
            self.begin_request(mallory, "GET /v1/workflows?limit=1000")
        start = time.monotonic()
        for _ in range(5):
            assert "event: answer" in ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
            assert ada.get("/v1/workflows")["workflows"]
        assert time.monotonic() - start < 20

    def test_a_burst_of_batches_takes_little_memory(self):
        mallory = self.create_administrator(500)
        worker = psutil.Process(self.cluster.pids()["agent-1"])
        before = worker.memory_info().rss
        batch = {"action": "signal", "signal": "go", "value": "a" * 65_000, "filter": {"workflow": "Tagged"}}
        for _ in range(40):
            self.begin_request(mallory, "POST /v1/batches", json.dumps(batch))

        def has_progress():
            assert worker.memory_info().rss - before < 300 << 20
            return len(mallory.get("/v1/workflows?workflow=batch-operation&status=completed")["workflows"]) >= 2

        eventually("two batches have ended", has_progress, 180)

    def test_a_burst_of_delivery_lists_takes_little_memory(self):
        mallory = self.user("mallory")
        subscription = mallory.subscribe("workflow.completed", url=self.receiver.hook().url)
        for _ in range(100):
            mallory.start("Tagged", {"attributes": {}})
        eventually("all deliveries are listed", lambda: len(mallory.deliveries(subscription)) == 100)
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        before = gateway.memory_info().rss
        line = f"GET /v1/me/subscriptions/{subscription['id']}/deliveries"
        connections = [self.begin_request(mallory, line) for _ in range(500)]

        def has_responses():
            assert gateway.memory_info().rss - before < 120 << 20
            return len(select.select(connections, [], [], 0)[0]) >= 100

        eventually("some lists have arrived", has_responses, 120)

    def test_a_burst_of_large_socket_messages_takes_little_memory(self):
        mallory = self.user("mallory")
        clients = [self.connect(mallory) for _ in range(100)]
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        before = gateway.memory_info().rss
        edited = [json.loads("[" * 20 + "0" + "]" * 20)] * 5_900
        request = {"id": "1", "type": "decide", "approvalId": "x/0", "decision": "approve", "edited": edited}
        message = json.dumps(request)
        for client in clients:
            client.connection.send(message)
        for client in clients:
            assert client.next("1")["type"] == "error"
            assert gateway.memory_info().rss - before < 220 << 20

    def test_a_stream_cannot_keep_a_large_request(self):
        client = self.connect(self.user("mallory"))
        assert client.refusal("followNotifications", after="0" * 5_000) == "invalidArgument"
        assert client.refusal("followNotifications", after="0") is None

    def test_an_idle_connection_does_not_keep_large_buffers(self):
        mallory = self.user("mallory")
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        before = gateway.memory_info().rss
        for _ in range(400):
            assert self.begin_request(mallory, "POST /mcp", "x" * 1_000_000).recv(4_096).split()[1] == b"400"
        assert gateway.memory_info().rss - before < 400 * (200 << 10)
