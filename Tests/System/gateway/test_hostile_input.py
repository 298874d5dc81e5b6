"""Sends hostile ids and oversized or deeply nested values to every operation of the OpenAPI document."""

import concurrent.futures
import contextlib
import json
import os
import re
import select
import socket
import threading
import time

import psutil
import pytest
import route_table
from channels import ChannelCase, key_user, quote
from route_table import RECEIVER, TEXT
from running import eventually, request

# These limits apply to the sum of all nodes. They leave room for a debug build on a slow machine.
MAXIMUM_CPU_SECONDS = 3
MAXIMUM_MEMORY_GROWTH = 400 << 20

# Normalizing this text sorts its marks, which takes Swift quadratic time.
MARKS = "\u0301" * 30_000 + "\u0316" * 30_000

# Foundation's decoder traps on these texts.
LONG_NUMBER = f"1{'0' * 200}e-182"
OPEN_ARRAYS = "[" * 513

# A value of type bytes is sent as it is.
HOSTILE_IDS = [
    "a" * 513, "é" * 1_500, "../../etc/passwd", "a/0", "a.0", "a#1@b", "~other~a", "~", "~~", "a\u0600", "a\0b", " ",
    "-1", "9" * 30, b"%ff", b"%", b"%2e%2e",
]  # fmt: skip
HOSTILE_VALUES = {
    "a long text": json.dumps("a" * 300_000),
    "a long array": json.dumps([0] * 60_000),
    "a wide object": json.dumps({f"{number}": 0 for number in range(20_000)}),
    "a deep array": "[" * 50_000 + "]" * 50_000,
    "a deep and wide array": "[" * 60 + ",".join(["[]"] * 60_000) + "]" * 60,
    "a deep and wide object": '{"a":' * 60 + json.dumps([{}] * 40_000) + "}" * 60,
    **{f"{depth} levels": "[" * depth + json.dumps([0.5] * 5_000) + "]" * depth for depth in (250, 254)},
    "combining marks": json.dumps(MARKS, ensure_ascii=False),
    "combining marks in a name": json.dumps({MARKS: 0, "a": 0}),
    "combining marks in JSON in a string": json.dumps(json.dumps({MARKS: 0})),
    "a huge number": "9" * 100_000,
    "a long number with an exponent": LONG_NUMBER,
    "open arrays in a string": json.dumps(OPEN_ARRAYS),
}
VALUE = "$VALUE"
# These requests have a value that only the input of a workflow contains.
NESTED_INPUTS = [
    {"workflow": "schedule", "input": {"workflow": "Tagged", "cron": "0 0 1 1 *", "input": VALUE}},
    {"workflow": "conversation", "input": {"agent": "clerk", "history": VALUE}},
    {"workflow": "tool", "input": {"agent": "clerk", "tool": "count", "arguments": VALUE}},
]


NESTED_CASE = {"agent": "clerk", "input": "hello", "toolCalls": [{"name": "count", "arguments": VALUE}]}


def bodies_with_one_hostile_field(operation):
    """Yields the operation's example with the placeholder `VALUE` in place of the body, and then of each field."""
    yield VALUE
    example = operation.example.body
    if isinstance(example, dict):
        for name in operation.fields or example:
            yield example | {name: VALUE}
    if operation.id == "trigger":
        yield from NESTED_INPUTS
    if operation.id == "evaluate":
        yield {"agent": "clerk", "cases": [NESTED_CASE]}


@pytest.mark.slow
@pytest.mark.cluster(shared=False)
class TestHostileInput(ChannelCase):
    @pytest.fixture(autouse=True)
    def watch_nodes(self, attach_tenant):
        self.key = key_user(self.cluster, "mallory", "all").key
        self.operations = route_table.operations(self.cluster.gateway)
        self.pids = self.cluster.pids()
        self.nodes = [psutil.Process(pid) for pid in self.pids.values()]
        self.initial_memory = self.memory()
        self.problems = []

    def memory(self):
        return sum(node.memory_info().rss for node in self.nodes)

    def cpu_seconds(self):
        return sum(sum(node.cpu_times()[:2]) for node in self.nodes)

    def attack(self, what, operation, url, body):
        data = route_table.encode(body, {TEXT: "text", RECEIVER: "https://example.com"})
        before = self.cpu_seconds()
        response = route_table.send(self.cluster.gateway, self.key, operation.method, url, data)
        if response.status == 202 and operation.id in ("batch", "evaluate"):
            # Most of the cost of these requests arises after the response.
            started = json.loads(response.body)["workflowId"]
            route_table.send(self.cluster.gateway, self.key, "GET", f"/v1/workflows/{started}?wait=20s")
        used = self.cpu_seconds() - before
        if response.status >= 500 or used > MAXIMUM_CPU_SECONDS:
            self.problems.append(f"{operation}, {what}: {response.status} after {used:.1f} s. {response.body[:200]}")
        if response.status >= 400 and len(response.body) > 64 << 10:
            self.problems.append(f"{operation}, {what}: The refusal has {len(response.body)} bytes.")

    # The test sends thousands of requests, each of which has its own limit.
    @pytest.mark.timeout(1_500)
    def test_every_operation_refuses_or_handles_hostile_input_cheaply(self):
        for operation in self.operations:
            self.send_hostile_ids(operation)
            if operation.takes_body:
                self.send_hostile_values(operation)

        assert self.problems == []
        assert self.memory() - self.initial_memory < MAXIMUM_MEMORY_GROWTH
        assert self.cluster.pids() == self.pids, "A node has crashed."
        bystander = self.user("ada")
        assert bystander.finish(bystander.start("Tagged", {"attributes": {}}))["status"] == "completed"

    def test_json_that_a_silo_or_a_worker_decodes_later_crashes_neither(self):
        ada = self.user("ada")
        message = f'{{"id": "a", "text": "a", "attachments": [{{"url": "https://a.b/c", "size": {LONG_NUMBER}}}]}}'
        for text in (message, OPEN_ARRAYS):
            id = ada.start("conversation", {"agent": "clerk"})
            ada.call("POST", f"/v1/workflows/{id}/signals/message", text)
        for arguments in (f'{{"counter": "a", "amount": {LONG_NUMBER}}}', OPEN_ARRAYS):
            id = ada.start("conversation", {"agent": "clerk", "input": f"use raise {arguments}"})
            assert ada.finish(id)["status"] == "completed"
        assert self.cluster.pids() == self.pids, "A node has crashed."

    def test_a_search_for_a_joining_character_and_a_nul_is_answered(self):
        # Foundation's version of `String.contains` traps on these two texts.
        ada = self.user("ada")
        ada.finish(ada.start("conversation", {"agent": "clerk", "input": "\u0323a\u0323\u0600"}))
        assert ada.get("/v1/conversations?text=%D8%80%00")["conversations"] == []

    def test_a_header_with_many_combining_marks_is_refused(self):
        headers = {"Origin": ("a" + "\u0301" * 31).encode()}
        assert request(self.cluster.gateway, "GET", "/healthz", headers=headers).status == 400

    def valid_path(self, operation):
        return list(operation.example.path) or ["a"] * len(operation.parameters)

    def send_hostile_ids(self, operation):
        valid = self.valid_path(operation)
        for id in HOSTILE_IDS:
            for index, name in enumerate(operation.parameters):
                url = operation.url([*valid[:index], id, *valid[index + 1 :]])
                self.attack(f"{name}={id[:20]!r}", operation, url, operation.example.body)
            for name in operation.query:
                url = f"{operation.url(valid)}?{name}={id.decode() if isinstance(id, bytes) else quote(id)}"
                self.attack(f"{name}={id[:20]!r}", operation, url, operation.example.body)

    def send_hostile_values(self, operation):
        url = operation.url(self.valid_path(operation))
        for body in bodies_with_one_hostile_field(operation):
            for description, value in HOSTILE_VALUES.items():
                text = json.dumps(body)
                self.attack(
                    f"{description} in {text[:150]}", operation, url, text.replace(f'"{VALUE}"', value).encode()
                )


@pytest.mark.cluster(shared=False)
class TestSlowNameResolution(ChannelCase):
    @pytest.fixture
    def cluster_options(self, channel_options, tmp_path):
        # Before glibc looks up a name without dots, it reads this file. A pipe without a writer blocks it for ever.
        os.mkfifo(tmp_path / "aliases")
        environment = channel_options["environment"] | {"HOSTALIASES": str(tmp_path / "aliases")}
        return channel_options | {"environment": environment}

    def test_a_webhook_host_that_never_resolves_delays_no_model_request(self):
        mallory = self.user("mallory")
        subscription = mallory.subscribe("workflow.completed", url="http://unanswered/hook")
        mallory.finish(mallory.start("Tagged", {"attributes": {}}))
        eventually("the attempt times out", lambda: "timed out" in str(mallory.deliveries(subscription)).lower())
        ada = self.user("ada", tenant="other")
        assert ada.finish(ada.start("conversation", {"agent": "clerk", "input": "Hi."}))["status"] == "completed"


@pytest.mark.cluster(shared=False)
class TestEndlessHandshake(ChannelCase):
    @pytest.fixture
    def listener(self):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            listener.settimeout(60)
            yield listener

    @pytest.fixture
    def cluster_options(self, channel_options, listener, receiver):
        hosts = {"webhooks.internal.hosts": f"127.0.0.1:{listener.getsockname()[1]},{receiver.address}"}
        return channel_options | {"settings": channel_options["settings"] | hosts}

    def flood_a_webhook(self, listener):
        """Returns a user, their subscription and the connection of an attempt whose handshake never ends."""
        mallory = self.user("mallory")
        subscription = mallory.subscribe("workflow.completed", url=f"https://127.0.0.1:{listener.getsockname()[1]}/a")
        mallory.finish(mallory.start("Tagged", {"attributes": {}}))
        connection = self.cleanup.enter_context(listener.accept()[0])
        connection.recv(65_536)
        # OpenSSL skips these records for as long as more of them arrive.
        records = bytes.fromhex("160303000100") * 40_000
        connection.sendall(records)
        is_done = threading.Event()
        self.cleanup.callback(is_done.set)

        def flood():
            with contextlib.suppress(OSError):
                while not is_done.is_set():
                    connection.sendall(records)

        threading.Thread(target=flood, daemon=True).start()
        return mallory, subscription, connection

    def test_an_endless_handshake_of_a_webhook_delays_no_other_tenant(self, listener):
        ada = self.user("ada", tenant="other")
        hook = self.receiver.hook()
        ada.subscribe("workflow.completed", url=hook.url)
        mallory, subscription, connection = self.flood_a_webhook(listener)

        assert ada.finish(ada.start("conversation", {"agent": "clerk", "input": "Hi."}))["status"] == "completed"
        ada.finish(ada.start("Tagged", {"attributes": {}}))
        hook.receive(1)
        # A worker that has ended the connection has made it readable.
        assert not select.select([connection], [], [], 0)[0], "The other tenant has waited for the hostile attempt."
        mallory.delivery(subscription, lambda delivery: re.search("(?i)timeout|timed out", delivery["lastError"] or ""))


@pytest.mark.long
@pytest.mark.cluster(shared=False)
class TestWebhookBurst(ChannelCase):
    @pytest.fixture
    def listener(self):
        with socket.create_server(("127.0.0.1", 0), backlog=1_024) as listener:
            yield listener

    @pytest.fixture
    def cluster_options(self, channel_options, listener):
        hosts = {"webhooks.internal.hosts": f"127.0.0.1:{listener.getsockname()[1]}"}
        return channel_options | {"settings": channel_options["settings"] | hosts}

    def test_a_burst_of_webhooks_delays_no_other_tenant(self, listener):
        for name in range(16):
            for path in range(20):
                self.user(f"user-{name}").subscribe("sale", url=f"http://127.0.0.1:{listener.getsockname()[1]}/{path}")
        self.user("mallory").start("announce", {"topic": "sale", "count": 16, "everyone": True})

        ada = self.user("ada", tenant="other")
        end = time.monotonic() + 60
        while (start := time.monotonic()) < end:
            assert "event: answer" in ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
            assert time.monotonic() - start < 10
        assert select.select([listener], [], [], 0)[0], "No webhook was sent."


@pytest.mark.long
@pytest.mark.cluster(shared=False, partitions=1)
class TestCrowdedPartition(ChannelCase):
    def test_the_streams_of_a_tenant_leave_room_for_other_tenants(self):
        mallory = self.user("mallory")
        ids = [mallory.start("Tagged", {"attributes": {}, "waits": True}) for _ in range(100)]
        eventually("the workflows wait", lambda: mallory.get(f"/v1/workflows/{ids[-1]}")["steps"])
        # A partition has room for 8,192 waiting queries. Streams share one only if they have the same caller.
        for number in range(85):
            caller = self.user("mallory", groups=[f"group-{number}"])
            client = self.connect(caller, ping_interval=None, close_timeout=0.1)
            for id in ids:
                client.connection.send(json.dumps({"type": "followWorkflow", "id": id, "workflowId": id}))
            assert client.next(ids[-1])["type"] == "result"

        ada = self.user("ada", tenant="other")
        events = ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
        assert "event: answer" in events, events


@pytest.mark.timing
@pytest.mark.cluster(shared=False)
class TestExpensiveRequests(ChannelCase):
    def test_expensive_requests_delay_only_their_own_tenant(self):
        mallory, ada = self.user("mallory"), self.user("ada", tenant="other")
        count = 6 * os.cpu_count()
        body = {"texts": ["*a* " * 8_000] * 8}

        def count_handled():
            # A large response is encoded on its tenant's threads, so it can arrive long after its request was handled.
            return len(re.findall(r"action=markdown .*status=200", self.cluster.log("gateway-1")))

        with concurrent.futures.ThreadPoolExecutor(count) as pool:
            requests = [pool.submit(mallory.call, "POST", "/v1/markdown", body) for _ in range(count)]
            eventually("the first request has been handled", count_handled)
            assert "event: answer" in ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
            assert count_handled() < count * 3 / 4, "The other tenant has had to wait."
        assert all(len(request.result()["documents"]) == 8 for request in requests)
