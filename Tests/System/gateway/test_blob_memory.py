"""Tests that small requests that refer to large values cannot fill the memory of a node."""

import http.client
import json
import os
import pathlib
import re
import socket
import threading
import time

import psutil
import pytest
import scripted_model
from channels import READ, ChannelCase
from running import eventually, request


class Model(scripted_model.Model):
    """Answers slowly if it gets an image or a book, and records how many it has had at the same time."""

    lock = threading.Lock()
    active = 0
    most_active = 0

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if b"image_url" in body:
            self.study(seconds=0.5)
        elif b"Read this book." in body:
            self.study(seconds=4)
        elif b"Write a book." in body:
            return self.write_book()
        elif b"Nest arrays." in body and b'"tool_calls"' not in body:
            return self.nest_arrays(waits=b"Wait." in body)
        self.answer({"messages": [{"content": ""}], "stream": json.loads(body).get("stream")}, ["ok"], None)

    def write_book(self):
        """Sends more than the kernel can buffer, and holds back the last byte for a moment."""
        choice = {"message": {"content": "a" * 14_000_000}, "finish_reason": "stop"}
        document = json.dumps({"choices": [choice]}).encode()
        self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(document)))
        self.end_headers()
        self.wfile.write(document[:-1])
        self.study(seconds=2)
        self.wfile.write(document[-1:])

    def nest_arrays(self, waits):
        """Calls an unknown tool with 45,000 values, optionally after a call that waits for an approval."""
        approved = [{"name": "raise", "arguments": '{"counter": "c", "amount": 100}'}] if waits else []
        functions = [*approved, {"name": "unknown", "arguments": f"[{','.join(['[' * 49 + ']' * 49] * 900)}]"}]
        calls = [{"id": function["name"], "function": function} for function in functions]
        self.reply(json.dumps({"choices": [{"message": {"tool_calls": calls}, "finish_reason": "stop"}]}).encode())

    def study(self, seconds):
        with Model.lock:
            Model.active += 1
            Model.most_active = max(Model.most_active, Model.active)
        # This pause lets the other requests arrive, unless the worker holds them back.
        time.sleep(seconds)
        with Model.lock:
            Model.active -= 1


@pytest.mark.cluster(
    shared=False,
    model=Model,
    agent_files={"scribe": "instructions: You write."},
    settings={"blobs.memory.bytes": 24 << 20},
)
class TestBlobMemory(ChannelCase):
    def upload(self, user, size):
        headers = {"Authorization": f"Bearer {user.key}", "Content-Type": "image/png"}
        return request(self.cluster.gateway, "POST", "/v1/blobs", os.urandom(size), headers).body["id"]

    def open_response(self, user, path, body=None):
        """Sends a request, and returns the response, whose body has not been read."""
        connection = http.client.HTTPConnection(self.cluster.gateway.removeprefix("http://"), timeout=60)
        self.cleanup.callback(connection.close)
        connection.connect()
        # Otherwise the kernel could enlarge its buffer and accept the whole response.
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        headers = {"Authorization": f"Bearer {user.key}", "Content-Type": "application/json"}
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        self.cleanup.callback(response.close)
        return response

    def test_waiting_workflows_do_not_keep_their_large_inputs_in_memory(self):
        ada = self.user("ada")
        silo = psutil.Process(self.cluster.pids()["silo-1"])
        before = silo.memory_info().rss
        ids = [ada.start("Tagged", {"attributes": {}, "waits": True, "padding": "a" * 5_000_000}) for _ in range(40)]
        for id in ids:
            eventually("the workflow waits", lambda id=id: ada.get(f"/v1/workflows/{id}")["steps"], 120)
        assert silo.memory_info().rss - before < 250 << 20
        for id in ids:
            ada.call("POST", f"/v1/workflows/{id}/signals/go", "on")
        assert {ada.finish(id)["result"]["output"] for id in ids} == {"on 5000000"}

    def test_a_large_response_is_encoded_while_it_is_sent(self):
        mallory = self.user("mallory", f"{READ},workflows:manage")
        id = mallory.start("Inflate", {"text": "a" * 1_000, "times": 40_000})
        eventually("it has completed", lambda: mallory.get("/v1/workflows?status=completed")["workflows"], 120)
        status = pathlib.Path(f"/proc/{self.cluster.pids()['gateway-1']}/status")

        def peak_memory():
            return int(re.search(r"VmHWM:\s*(\d+) kB", status.read_text())[1]) << 10

        before = peak_memory()
        # The fixture has the value four times.
        assert mallory.get(f"/v1/workflows/{id}/fixture")["output"] == "a" * 40_000_000
        assert peak_memory() - before < 330 << 20

    def test_tasks_with_large_attachments_take_turns(self):
        ada = self.user("ada")
        Model.most_active = 0
        image = {"id": self.upload(ada, 5 << 20), "mediaType": "image/png"}
        ids = [
            ada.start("conversation", {"agent": "scribe", "input": "Look.", "attachments": [image]}) for _ in range(8)
        ]
        assert {ada.finish(id)["status"] for id in ids} == {"completed"}
        # One request fits into the user's share, and another one overdraws the budget.
        assert Model.most_active in (1, 2)

    def test_model_requests_with_large_prompts_take_turns(self):
        ada = self.user("ada")
        Model.most_active = 0
        # The text is too small for the blob store.
        text = "Read this book." + "a" * 600_000
        ids = [ada.start("conversation", {"agent": "scribe", "input": text}) for _ in range(10)]
        assert {ada.finish(id)["status"] for id in ids} == {"completed"}
        # Four requests fit into the user's share, and another one overdraws the budget.
        assert 1 <= Model.most_active <= 5

    def test_long_responses_take_turns(self):
        ada = self.user("ada")
        Model.most_active = 0
        ids = [ada.start("conversation", {"agent": "scribe", "input": "Write a book."}) for _ in range(3)]
        assert {len(ada.finish(id)["result"]["output"]) for id in ids} == {14_000_000}
        assert Model.most_active == 1

    def test_a_waiting_conversation_does_not_keep_parsed_arguments(self):
        ada = self.user("ada")
        silo = psutil.Process(self.cluster.pids()["silo-1"])
        before = silo.memory_info().rss
        for _ in range(60):
            ada.approval_of(ada.start("conversation", {"agent": "clerk", "input": "Nest arrays. Wait."}))
        assert silo.memory_info().rss - before < 100 << 20

    def test_the_parsed_arguments_in_a_fixture_count_like_blobs(self):
        mallory = self.user("mallory", f"{READ},workflows:manage")
        id = mallory.start("conversation", {"agent": "clerk", "input": "Nest arrays."})
        assert mallory.finish(id)["status"] == "completed"
        assert mallory.get(f"/v1/workflows/{id}/fixture")["toolCalls"]
        # These responses leave room for the fixture's text, but not for its values.
        for size in (7 << 20, 9 << 20):
            self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, size)}")
        assert mallory.send("GET", f"/v1/workflows/{id}/fixture")[0] == 503

    def test_a_prompt_counts_with_its_escapes_before_it_is_rendered(self):
        mallory = self.user("mallory")
        workflow = mallory.finish(mallory.start("summarize", "'" * 30_000_000))
        assert workflow["status"] == "failed" and "rendered prompt" in str(workflow)

    def test_the_result_of_a_streamed_mcp_call_counts_until_it_is_read(self):
        mallory = self.user("mallory")
        call = {"name": "Inflate", "arguments": {"text": "a" * 1_000, "times": 100}}
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
        headers = {"Accept": "text/event-stream"}
        assert "a" * 100_000 in mallory.call("POST", "/mcp", message, headers=headers)
        for _ in range(2):
            self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, 9 << 20)}")
        assert '"orchestra/outcome":"unknown"' in mallory.call("POST", "/mcp", message, headers=headers)

    def test_an_mcp_result_with_many_values_is_only_text(self):
        ada = self.user("ada")
        for count, is_parsed in ((10, True), (100_000, False)):
            call = {"name": "Inflate", "arguments": {"text": json.dumps({"a": [0] * count}), "times": 1}}
            message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
            result = ada.call("POST", "/mcp", message, headers={"Accept": "application/json"})["result"]
            assert (result["isError"], "structuredContent" in result) == (False, is_parsed)

    def test_long_transcripts_count_like_blobs(self):
        mallory = self.user("mallory", f"{READ},workflows:manage")
        # Each message is just too small for the blob store.
        history = [{"role": "user", "content": "a" * 600_000}] * 10
        mallory.start("conversation", {"agent": "scribe", "input": "Hi.", "history": history}, id="long")
        assert mallory.finish("long")["status"] == "completed"
        # One response fits into the user's share, and another one overdraws the budget.
        assert [self.open_response(mallory, "/v1/conversations/long").status for _ in range(3)] == [200, 200, 503]

    def test_listeners_count_what_they_may_have_to_queue(self):
        mallory = self.user("mallory")
        for _ in range(2):
            self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, 9 << 20)}")
        events = mallory.call("POST", "/v1/conversations/chat", {"agent": "scribe", "text": "a" * 300_000})
        assert "overloaded" in events

    def test_unread_responses_delay_only_their_own_tenant(self):
        mallory = self.user("mallory", f"{READ},workflows:manage")
        mallory.finish(mallory.start("Tagged", {"attributes": {}, "padding": "a" * 20_000_000}, id="large"))
        stranger = self.user("ada", tenant="other")
        blob = self.upload(stranger, 20 << 20)

        unread = self.open_response(mallory, "/v1/workflows/large/fixture")
        assert unread.status == 200
        refused = self.open_response(mallory, "/v1/workflows/large/fixture")
        assert (refused.status, refused.getheader("Retry-After")) == (503, "1")
        assert self.open_response(stranger, f"/v1/blobs/{blob}").status == 200

        # The gateway disconnects the client that does not read.
        eventually("the memory is free", lambda: mallory.send("GET", "/v1/workflows/large/fixture")[0] == 200, 120)

    def test_a_large_response_counts_although_it_has_no_blob(self):
        mallory = self.user("mallory")
        for _ in range(2):
            self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, 9 << 20)}")
        body = {"texts": ["a" * 30_000] * 8}
        assert mallory.send("POST", "/v1/markdown", body)[1].get("code") == "outcomeUnknown"
        assert self.user("ada", tenant="other").send("POST", "/v1/markdown", body)[0] == 200

    def test_the_events_of_a_workflow_count_until_they_are_read(self):
        mallory = self.user("mallory")
        id = mallory.start("Tagged", {"attributes": {}, "waits": True})
        mallory.call("POST", f"/v1/workflows/{id}/signals/go", "a" * 100_000)
        mallory.finish(id)
        assert self.open_response(mallory, f"/v1/workflows/{id}/events").read().count(b"a") > 100_000
        for _ in range(2):
            self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, 9 << 20)}")
        assert self.open_response(mallory, f"/v1/workflows/{id}/events").status == 503

    def test_the_events_on_a_websocket_wait_for_memory(self):
        mallory = self.user("mallory")
        id = mallory.start("Tagged", {"attributes": {}, "waits": True})
        mallory.call("POST", f"/v1/workflows/{id}/signals/go", "a" * 100_000)
        mallory.finish(id)
        unread = [self.open_response(mallory, f"/v1/blobs/{self.upload(mallory, 9 << 20)}") for _ in range(2)]
        client = self.connect(mallory)
        stream = client.follow("Workflow", workflowId=id)
        with pytest.raises(TimeoutError):
            client.connection.recv(2)
        for response in unread:
            response.read()
        assert "a" * 100_000 in str(client.events(stream))

    def test_an_unread_event_stream_does_not_keep_its_memory(self):
        mallory = self.user("mallory")
        blob = self.upload(mallory, 10 << 20)
        # The stream loads the message only after its response has begun.
        body = json.dumps({"agent": "scribe", "text": "a" * 20_000_000})
        unread = self.open_response(mallory, "/v1/conversations/chat", body)
        assert unread.status == 200

        def download_status():
            response = self.open_response(mallory, f"/v1/blobs/{blob}")
            response.read()
            return response.status

        eventually("the stream has the memory", lambda: download_status() == 503)
        eventually("the memory is free", lambda: download_status() == 200, 120)
