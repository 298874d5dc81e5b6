"""Tests that clients see the outcome of each tool call, and that people can resolve an unknown one."""

import asyncio
import json
import urllib.parse

import mcp
import pytest
from cases import ClusterCase
from running import eventually, request
from scripted_model import Model


@pytest.mark.cluster(model=Model)
class TestOutcomes(ClusterCase):
    def deliver(self, parcel, trouble):
        """Starts a conversation, whose id is the parcel's name, in which the courier calls its tool."""
        message = f"use deliver {json.dumps({'parcel': parcel, 'trouble': trouble})}"
        start = {"id": parcel, "workflow": "conversation", "input": {"agent": "courier", "input": message}}
        self.cluster.post("/v1/workflows", start)

    def pending_request(self, parcel):
        def find():
            return next((each for each in self.cluster.get("/v1/approvals") if each["workflowId"] == parcel), None)

        return eventually("a person is asked", find, 90)

    def runs(self, parcel):
        return self.cluster.post(f"/v1/grains/counter/{parcel}/Read", {})

    def outcomes(self, parcel):
        self.cluster.finish(parcel)
        messages = self.cluster.get(f"/v1/conversations/{parcel}")["messages"]
        return [message["outcome"] for message in messages if message["role"] == "tool"]

    @pytest.mark.parametrize(
        ("trouble", "outcome"), [(None, "succeeded"), ("refusal", "failed"), ("approval", "rejected")]
    )
    def test_mcp_client_sees_the_outcome(self, trouble, outcome):
        async def call():
            async with mcp.Client(self.cluster.gateway + "/mcp") as client:
                return await client.call_tool("deliver", {"parcel": f"direct-{outcome}", "trouble": trouble})

        result = asyncio.run(call())
        assert (result.meta["orchestra/outcome"], result.is_error) == (outcome, outcome != "succeeded")

    @pytest.mark.parametrize(
        ("method", "params", "code"),
        [("ping", [], None), ("unknown", [1], -32601), ("tools/call", [], -32602), ("tools/call", {"name": 5}, -32602)],
    )
    def test_mcp_parameters_matter_only_to_the_methods_that_use_them(self, method, params, code):
        answer = self.cluster.post("/mcp", {"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        assert answer.get("error", {}).get("code") == code

    def test_events_have_the_outcome(self):
        message = 'use deliver {"parcel": "streamed", "trouble": "refusal"}'
        events = self.cluster.post_events("/v1/conversations/streamed", {"agent": "courier", "text": message})
        assert [data["outcome"] for name, data in events if name == "message" and data["role"] == "tool"] == ["failed"]

    @pytest.mark.parametrize(
        ("resolution", "outcome", "runs"),
        [("happened", "succeeded", 1), ("retry", "succeeded", 2), ("failed", "failed", 1)],
    )
    def test_a_person_sees_the_error_and_resolves_it(self, resolution, outcome, runs):
        self.deliver(resolution, "lostConnection")
        pending = self.pending_request(resolution)
        assert pending["kind"] == "unknownOutcome"
        assert "The van went silent." in pending["error"]
        path = "/v1/approvals/" + urllib.parse.quote(pending["id"], safe="")
        assert request(self.cluster.gateway, "POST", path, {"resolution": "maybe"}).status == 400
        assert request(self.cluster.gateway, "POST", path, {"decision": "approve", "edited": "{}"}).status == 400
        assert self.cluster.post(path, {"resolution": resolution})["resolution"] == resolution
        assert (self.outcomes(resolution), self.runs(resolution)) == ([outcome], runs)

    def test_an_open_turn_shows_its_model_call_but_its_steps_hide_the_instructions(self):
        self.deliver("open", "lostConnection")
        self.pending_request("open")
        [call] = self.cluster.get("/v1/workflows/open/model-calls")["calls"]
        exchange = self.cluster.get(f"/v1/workflows/open/model-calls/{call['index']}")
        assert "secret route" in exchange["instructions"]
        assert [each["name"] for each in exchange["response"]["toolCalls"]] == ["deliver"]
        assert "secret route" not in json.dumps(self.cluster.get("/v1/workflows/open"))

    def test_run_shows_the_error_and_the_three_choices(self):
        message = 'use deliver {"parcel": "awaited", "trouble": "lostConnection"}'
        value = json.dumps({"agent": "courier", "input": message})
        process = self.cluster.spawn("run", "run", "--id", "awaited", "--workflow", "conversation", "--input", value)
        log = self.cluster.cwd / "logs/run.log"
        eventually("the command reports the request", lambda: "web UI" in log.read_text())
        assert "The van went silent." in log.read_text()
        assert "workflow approve" not in log.read_text()
        self.cluster.command("workflow", "resolve", self.pending_request("awaited")["id"], "--as", "happened")
        assert process.wait(60) == 0

    def test_a_call_whose_worker_was_killed_is_resolved_on_the_command_line(self):
        self.deliver("killed", "hang")
        eventually("the tool runs", lambda: self.runs("killed") == 1)
        self.cluster.replace("agent-1")
        pending = self.pending_request("killed")
        assert "did not record its result" in pending["error"]
        assert "Error: An earlier attempt" in self.cluster.command("workflow", "approvals")
        self.cluster.command("workflow", "resolve", pending["id"], "--as", "failed")
        assert (self.outcomes("killed"), self.runs("killed")) == (["failed"], 1)
