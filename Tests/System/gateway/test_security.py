"""Keys, owners, tenants, quotas, audit lines and secrets, on clusters of real processes."""

import concurrent.futures
import json
import os
import re
import socket
import threading
import urllib.error
import urllib.parse
import urllib.request

import pytest
import scripted_model
from cases import ClusterCase
from channels import RUN, key_user, quote
from running import eventually, run

MODEL_KEY = "sk-system-test-5f2c9a81d7e3"
# An input that stays in the state of its workflow. A much larger one is moved to the blob store.
INLINE_TEXT = "x" * 100_000


class Provider(scripted_model.Model):
    """A model server where `echo STATUS` returns the API key in an error, and `gather` waits for 200 requests."""

    crowd = threading.Barrier(200)

    def answer(self, body, words, function):
        verb, _, status = body["messages"][-1]["content"].partition(" ")
        if verb == "gather":
            Provider.crowd.wait(60)
        if verb != "echo":
            return super().answer(body, words, function)
        error = json.dumps({"error": {"message": f"Bad header {self.headers['Authorization']}"}}).encode()
        self.send_response(int(status))
        self.send_header("Content-Length", str(len(error)))
        self.end_headers()
        self.wfile.write(error)


pytestmark = pytest.mark.cluster(
    model=Provider,
    environment={"OPENAI_API_KEY": MODEL_KEY, "OPENAI_MODEL": "script"},
    settings={"gateway.auth.mode": "required"},
)


def chat(user, text):
    body = {"model": "clerk", "messages": [{"role": "user", "content": text}]}
    return user.send("POST", "/v1/chat/completions", body)


@pytest.mark.slow
@pytest.mark.cluster(
    settings={
        "quota.tenant.bytes": "small=250000,tiny=250000,noisy=50000,late=150000",
        "quota.tenant.schedules": "small=1",
    }
)
class TestSecurity(ClusterCase):
    def user(self, name, scopes=RUN, tenant="acme"):
        return key_user(self.cluster, name, scopes, *(["--tenant", tenant] if tenant else []))

    def test_a_user_reaches_only_their_own_workflows(self):
        ada, bob, reader = self.user("ada"), self.user("bob"), self.user("reader", f"{RUN},workflows:read")
        assert ada.send("POST", "/v1/conversations/c", {"agent": "clerk", "text": "private"})[0] == 200
        for path in ("/v1/conversations/c", "/v1/workflows/c"):
            assert [user.send("GET", path)[0] for user in (ada, bob, reader)] == [200, 404, 200], path
        assert bob.send("GET", "/v1/workflows/c/events")[0] == 404
        assert [len(user.send("GET", "/v1/workflows")[1]["workflows"]) for user in (ada, bob)] == [1, 0]
        for action in ("cancel", "resume", "signals/message"):
            assert [user.send("POST", f"/v1/workflows/c/{action}", {})[0] for user in (bob, reader)] == [404, 403]
        assert bob.send("POST", "/v1/conversations/c", {"agent": "clerk", "text": "x"})[0] == 409
        assert [bob.try_start("conversation", {"agent": "clerk"}, id=id)[0] for id in ("c", "c.4")] == [409, 409]
        for action, body in (("fork", {"from": "message"}), ("reset", {"to": "message"})):
            assert ada.send("POST", f"/v1/workflows/c/{action}", body)[0] == 403
        assert self.user("max", "workflows:manage").send("POST", "/v1/workflows/c/cancel")[0] == 200

    def test_idempotency_keys_are_per_user(self):
        users = [self.user(name, f"{RUN},grains:call") for name in ("one", "two")]
        key, body = {"Idempotency-Key": "same"}, {"workflow": "summarize", "input": "x"}
        ids = [user.send("POST", "/v1/workflows", body, key)[1]["workflowId"] for user in users + users]
        assert len(set(ids)) == 2
        sums = [user.send("POST", "/v1/grains/counter/k/Add", {"amount": 1}, key)[1] for user in users + users]
        assert sums == [1, 2, 1, 2]

    def test_changes_across_tenants_need_cluster_operate(self):
        ada = self.user("author", f"{RUN},workflows:decide")
        ada.try_start("Article", "bees", id="article")
        path = f"/v1/approvals/{quote(ada.approval_of('article'))}"
        watcher = self.user("watcher", "cluster:read,workflows:read,workflows:decide,grains:call", None)
        assert watcher.send("GET", "/v1/workflows/~acme~article")[0] == 200
        assert watcher.send("POST", "/v1/grains/counter/~acme~x/Read", {})[0] == 200
        assert watcher.send("POST", "/v1/grains/counter/~acme~x/Add", {"amount": 1})[0] == 403
        operator = self.user("operator", "cluster:operate,workflows:decide", None)
        statuses = [user.send("POST", path, {"decision": "approve"})[0] for user in (watcher, ada, operator)]
        assert statuses == [403, 403, 200]
        lines = [f"{line} " for line in self.cluster.logs().splitlines() if "decide by operator" in line]
        received = [line for line in lines if "status=received" in line]
        assert (len(received), len(lines)) == (1, 3), "The gateway logs twice and the silo once."
        for line in set(lines) - set(received):
            for field in ("tenant=acme", f"key={operator.id}", "decision=approve", "workflow=~acme~article "):
                assert field in line

    def test_callers_cannot_reach_functions_or_internal_fields(self):
        eve = self.user("eve")
        function = {"agent": "writer", "input": "x"}
        starts = [
            ("conversation", function),
            ("consultation", {"agent": "clerk", "input": "x"}),
            ("conversation", {"agent": "clerk", "successor": "writer", "input": "x"}),
            ("conversation", json.dumps({"agent": "clerk", "successor": "writer", "input": "x"})),
            ("conversation", '{"agent": "clerk", "successor": "writer", "input": "x", "input": "y"}'),
            ("conversation", {"agent": "clerk", "input": "x", "history": [{"role": "user", "content": "a"}] * 2049}),
            ("tool", {"agent": "clerk", "tool": "raise", "arguments": "{}"}),
            ("schedule", {"workflow": "conversation", "input": function, "cron": "@daily"}),
            (
                "schedule",
                {"workflow": "schedule", "input": {"workflow": "summarize", "cron": "@daily"}, "cron": "@daily"},
            ),
        ]
        for workflow, value in starts:
            assert eve.try_start(workflow, value)[0] == 422, value

    def test_inputs_of_workflows_are_limited_to_100_mib(self):
        eve = self.user("huge", f"{RUN},workflows:manage")
        eve.try_start("Article", "x", id="huge")
        text = "x" * ((100 << 20) + 1)
        posts = {
            "/v1/workflows": {"workflow": "summarize", "input": text},
            "/v1/workflows/huge/signals/s": text,
            "/v1/workflows/huge/fork": {"from": "facts", "input": text},
            "/v1/conversations/huge-chat": {"agent": "clerk", "text": text},
        }
        assert [eve.send("POST", path, body)[0] for path, body in posts.items()] == [413] * 4
        # The gateway rejects an upload by its announced length, without reading it.
        assert eve.send("POST", "/v1/blobs", "x", {"Content-Length": str(len(text))})[0] == 413
        assert chat(eve, text)[0] == 413

    def test_inputs_of_grains_and_mcp_calls_are_limited_to_1_mib(self):
        eve = self.user("large", f"{RUN},grains:call")
        for size in ((1 << 20) + 1, 3 << 20):
            text = "x" * size
            assert eve.send("POST", "/v1/grains/fragile/x/Hear", {"word": text})[0] == 413
            call = {
                "jsonrpc": "2.0",
                "id": 1,
                "method": "tools/call",
                "params": {"name": "clerk", "arguments": {"input": text}},
            }
            status, body = eve.send("POST", "/mcp", call)
            assert status == 413 or body["result"]["isError"]

    def test_mcp_call_is_cancelled_when_its_client_disconnects(self):
        eve = self.user("impatient")
        call = {"name": "clerk", "arguments": {"input": "raise x 500"}}
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call})
        head = f"POST /mcp HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {eve.key}\r\n"
        head += "Content-Type: application/json\r\n"
        with socket.create_connection(("127.0.0.1", urllib.parse.urlsplit(self.cluster.gateway).port)) as connection:
            connection.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())
            eventually("the call runs", lambda: eve.send("GET", "/v1/workflows")[1]["workflows"])
            assert re.search("mcp by impatient .*status=started.* tool=clerk", self.cluster.logs())
        eventually("the call is cancelled", lambda: eve.send("GET", "/v1/workflows?status=cancelled")[1]["workflows"])

    def test_a_tenant_over_its_quota_is_rejected(self):
        eve = self.user("hoarder", tenant="small")
        schedule = {"workflow": "summarize", "input": "x", "cron": "@yearly"}
        assert eve.try_start("schedule", schedule, id="first")[0] == 202
        eventually("the schedule is registered", lambda: eve.send("GET", "/v1/workflows/first")[1]["customStatus"])
        assert eve.try_start("schedule", schedule)[0] == 429
        later = {"startAt": "2999-01-01T00:00:00Z"}
        statuses = [eve.try_start("summarize", INLINE_TEXT, id=f"w{number}", **later)[0] for number in range(4)]
        assert statuses == [202, 202, 429, 429]
        assert self.user("neighbor").try_start("summarize", INLINE_TEXT, **later)[0] == 202

    def test_batches_count_toward_the_quota(self):
        eve = self.user("batcher", f"{RUN},workflows:manage", tenant="tiny")

        def start_batch():
            batch = {"action": "signal", "filter": {}, "signal": "go", "value": os.urandom(30_000).hex()}
            return eve.send("POST", "/v1/batches", batch)[0]

        assert 429 in (start_batch() for _ in range(20))
        assert eve.send("POST", "/v1/batches", {"action": "delete", "filter": {}})[0] == 202

    def test_stored_replies_are_limited_beyond_the_quota(self):
        eve = self.user("rotator", tenant="noisy")
        subscription = eve.subscribe(
            *(f"{number}".ljust(100, "a") for number in range(20)), url="https://example.com/" + "a" * 1_900
        )
        path = f"subscriptions/{subscription['id']}/rotate-secret"
        assert 429 in (
            eve.send("POST", path, {"overlapSeconds": 0}, {"Idempotency-Key": f"{n}"})[0] for n in range(600)
        )
        assert eve.send("DELETE", f"subscriptions/{subscription['id']}")[0] == 204

    def test_signal_with_start_counts_toward_the_quota(self):
        eve = self.user("signaller", tenant="late")
        start = {"workflow": "Tagged", "input": {"attributes": {}, "waits": True}, "signal": "other"}
        eve.call("POST", "/v1/workflows/w/signal-with-start", start)
        assert (
            eve.send("POST", "/v1/workflows/w/signal-with-start", start | {"value": os.urandom(200_000).hex()})[0]
            == 429
        )

    def test_a_schedule_pauses_when_its_key_is_revoked(self):
        ada = self.user("scheduler", tenant="timed")
        ada.try_start("schedule", {"workflow": "summarize", "input": "x", "cron": "* * * * *"}, id="s")
        ada.revoke()
        rotated = self.user("scheduler", tenant="timed")
        eventually(
            "the schedule pauses", lambda: rotated.send("GET", "/v1/workflows/s")[1]["status"] == "suspended", 90
        )
        suspended = rotated.send("GET", "/v1/workflows?status=suspended")[1]["workflows"]
        assert [workflow["workflow"] for workflow in suspended] == ["schedule"]
        assert rotated.send("POST", "/v1/workflows/s/resume")[1]["status"] == "running"
        rotated.send("POST", "/v1/workflows/s/cancel")

    def test_creating_and_revoking_a_key_are_audited(self):
        ada = self.user("audited", tenant="acme")
        ada.revoke()
        for action in ("createKey", "revokeKey"):
            assert re.search(f"action={action} audit=true key={ada.id} name=audited .*tenant=acme", self.cluster.logs())
        assert ada.key not in self.cluster.logs()

    def test_the_provider_api_key_is_never_leaked(self):
        eve = self.user("curious")
        answers = [chat(eve, f"echo {status}") for status in (400, 401)]
        assert [status for status, _ in answers] == [422, 422]
        assert MODEL_KEY[-12:] not in f"{answers}{self.cluster.logs()}"
        assert re.search("chat by curious .*status=422 tenant=acme .*workflow=~acme~", self.cluster.logs())

    def test_config_shows_no_secret(self):
        settings = [
            "agent.mcp.a=https://host/s/Hidden1/mcp?key=Hidden2",
            "agent.mcp.b=TOKEN=Hidden3 server",
            "agent.mcp.c=server -k Hidden4",
            "registry.url=https://ada:Hidden5@host",
            "traces.endpoint=https://host?a=Hidden6",
            "kafka.properties.sasl.oauthbearer.config=Hidden7",
        ]
        for extra in ([], ["agent.mcpx=server --key Hidden8"]):
            options = [word for setting in settings + extra for word in ("--set", setting)]
            status, output = run("config", *options)
            assert bool(status) == bool(extra)
            assert "Hidden" not in output

    def test_one_worker_runs_200_concurrent_model_calls(self):
        ada = self.user("crowd")
        with concurrent.futures.ThreadPoolExecutor(200) as pool:
            statuses = list(pool.map(lambda _: chat(ada, "gather")[0], range(200)))
        assert statuses == [200] * 200


@pytest.mark.cluster(settings={"silo.disk.limit.bytes": 2 << 20}, shared=False)
def test_a_full_silo_still_revokes_and_cancels(cluster):
    eve = key_user(cluster, "eve", RUN)
    for number in range(30):
        eve.try_start("summarize", INLINE_TEXT, id=f"w{number}", startAt="2999-01-01T00:00:00Z")
    eventually("the silo is full", lambda: eve.send("POST", "/v1/workflows/w0/signals/s", "x")[0] == 503)
    with pytest.raises(urllib.error.HTTPError):
        urllib.request.urlopen(cluster.places["admin"]["silo-1"] + "/health/ready")
    cluster.restart()
    answer = eve.send("POST", "/v1/workflows/w0/cancel")[1]
    assert answer["status"] == "cancelled", answer
    assert "revoked" in cluster.command("keys", "revoke", "eve")


@pytest.mark.cluster(shared=False)
def test_a_command_that_crashes_silos_is_blocked(cluster):
    eve, ada = (key_user(cluster, name, "grains:call", "--tenant", name) for name in ("eve", "ada"))

    def is_blocked():
        key = os.urandom(4).hex()
        return (
            eve.send("POST", f"/v1/grains/fragile/{key}/Hear", {"word": "end your process"})[1]["code"] == "circuitOpen"
        )

    eventually("the circuit opens", is_blocked, 120)
    eventually("ada is served", lambda: ada.send("POST", "/v1/grains/fragile/f/Hear", {"word": "hello"})[0] == 200)
    pid = cluster.pids()["silo-1"]
    assert all(is_blocked() for _ in range(5))
    assert cluster.pids()["silo-1"] == pid
