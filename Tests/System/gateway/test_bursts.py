"""Tests that a tenant's burst of requests, each of which causes much work, does not stop other tenants."""

import concurrent.futures
import http.client
import json
import re
import select
import socket
import statistics
import threading
import time

import psutil
import pytest
from channels import READ, ChannelCase, User, encode
from running import eventually, request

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

    def test_forged_tokens_do_not_delay_known_callers(self):
        ada, bob = self.user("ada"), self.key_user("bob")
        ada.get()
        header = encode(json.dumps({"alg": "EdDSA", "padding": [[]] * 2_800}).encode())
        mallory = User(self.cluster, f"{header}.{ada.key.split('.', 1)[1]}")
        connections = [self.connect_tcp() for _ in range(800)]
        for connection in connections:
            self.begin_request(mallory, "GET /v1/me", connection=connection)
        for user in (ada, bob):
            assert user.get()
        assert len(select.select(connections, [], [], 0)[0]) < len(connections) * 3 / 4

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
        # The gateway reads no ping of a connection whose message is waiting for its turn.
        clients = [self.connect(mallory, ping_interval=None) for _ in range(100)]
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        before = gateway.memory_info().rss
        edited = [json.loads("[" * 20 + "0" + "]" * 20)] * 5_900
        decision = {"id": "1", "type": "decide", "approvalId": "x/0", "decision": "approve", "edited": edited}
        message = json.dumps(decision)
        for client in clients:
            client.connection.send(message)
        for client in clients:
            assert client.next("1")["type"] == "error"
            assert gateway.memory_info().rss - before < 220 << 20

    def test_a_client_that_does_not_read_the_end_of_a_stream_is_disconnected(self):
        mallory = self.user("mallory")
        message = {"agent": "clerk", "text": "a" * 200_000, "message": "first"}
        # A repeated message has only one event, which is also the last.
        assert "event: answer" in mallory.call("POST", "/v1/conversations/chat", message)
        host, port = self.cluster.gateway.removeprefix("http://").split(":")
        connection = self.cleanup.enter_context(socket.socket())
        # These options keep the kernel's buffers small.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2_048)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
        connection.connect((host, int(port)))
        self.begin_request(mallory, "POST /v1/conversations/chat", json.dumps(message), connection=connection)
        received = b""
        while b"event: answer" not in received:
            data = connection.recv(300)
            assert data
            received += data
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])

        def is_closed():
            return connection.getsockname() not in [each.raddr for each in gateway.net_connections()]

        assert not is_closed()
        eventually("the gateway has closed the connection", is_closed, 55)

    def test_identical_streams_share_their_polls(self):
        mallory = self.user("mallory")
        id = mallory.start("Tagged", {"attributes": {}, "waits": True})
        eventually("the workflow waits", lambda: mallory.get(f"/v1/workflows/{id}")["steps"])
        client = self.connect(mallory)
        streams = [client.follow("Workflow", workflowId=id) for _ in range(100)]
        for stream in streams:
            client.events(stream, until=lambda event: event["event"] == "status")
        admin = re.search(r"admin=(\S+)", self.cluster.log("silo-1"))[1]

        def count_calls():
            metrics = request(admin, "GET", "/metrics").body
            counts = re.findall(r"(?m)^orchestra_transport_calls_total\S* (\S+)$", metrics)
            return sum(map(float, counts))

        before = count_calls()
        # A gateway repeats each poll after five seconds.
        time.sleep(12)
        assert count_calls() - before < len(streams)
        mallory.call("POST", f"/v1/workflows/{id}/cancel")
        for stream in streams:
            assert client.events(stream)[-1]["data"]["status"] == "cancelled"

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


@pytest.mark.long
@pytest.mark.cluster(shared=False, partitions=16, settings={"gateway.rate": 100_000})
class TestFloodOfConversations(ChannelCase):
    def test_a_flood_of_conversations_does_not_stop_another_tenant(self):
        mallory, ada = self.user("mallory"), self.user("ada", tenant="other")
        body = json.dumps({"workflow": "conversation", "input": {"agent": "clerk", "input": "Hi."}})
        has_ended = threading.Event()

        def flood(connection):
            while not has_ended.is_set():
                self.begin_request(mallory, "POST /v1/workflows", body, connection=connection)
                response = http.client.HTTPResponse(connection)
                response.begin()
                response.read()
                assert response.status in (202, 429)

        def time_conversation(number):
            start = time.monotonic()
            events = ada.call("POST", f"/v1/conversations/chat-{number}", {"agent": "clerk", "text": "Hi."})
            assert "event: answer" in events
            return time.monotonic() - start

        connections = [self.connect_tcp() for _ in range(500)]
        with concurrent.futures.ThreadPoolExecutor(len(connections)) as pool:
            floods = pool.map(flood, connections)
            try:
                times = [time_conversation(number) for number in range(9)]
            finally:
                has_ended.set()
        # This raises the errors of the flood's threads.
        list(floods)
        assert statistics.median(times) < 10, times
