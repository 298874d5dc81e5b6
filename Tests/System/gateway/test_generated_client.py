"""Tests the OpenAPI document with a generated client, which calls every operation."""

import importlib
import io
import json
import re
import sys

import pytest
from channels import ChannelCase
from confluent_kafka import Producer
from generated_client import PACKAGE, GeneratedClient, generate
from running import eventually, request

# The fields whose contents only the application or its users define.
FREE_FORM = {
    "BatchRequest.value",
    "EvaluationCaseCall.arguments",
    "ForkRequest.input",
    "Notification.data",
    "SignalWithStartRequest.input",
    "SignalWithStartRequest.value",
    "StartRequest.input",
    "Step.output",
    "StepEvent.output",
    "ToolListTool.parameters",
    "WorkflowDefinition.input",
    "WorkflowInputs.input",
    "WorkflowResult.output",
}
# The operations whose whole request or response is such data.
FREE_FORM_OPERATIONS = {"call", "query", "signal"}
AGENT_FILES = {
    "ann": "instructions: I am Ann.",
    "bob": "instructions: I am Bob.",
    "debate": "team: groupChat\nmembers: [ann, bob]\nuntil: {maxMessages: 2, timeout: 1h}",
}


def is_untyped(schema):
    """Returns whether a schema allows any value, or an object with any fields, at any depth."""
    if not schema:
        return True
    if schema.get("type") in ("object", ["object", "null"]):
        return "additionalProperties" not in schema or is_untyped(schema["additionalProperties"])
    return any(map(is_untyped, schema.get("anyOf", []) + ([schema["items"]] if "items" in schema else [])))


def wrong_bodies(schema):
    """Yields each typed field of a request's schema, with a body in which only that field has the wrong type."""
    samples = {"action": "cancel", "filter": {}, "messages": [{}], "documents": [], "texts": [], "topics": ["a"]}
    for field, described in schema.get("properties", {}).items():
        if not is_untyped(described):
            wrong = 0.5 if "boolean" in json.dumps(described) else True
            yield field, {name: samples.get(name, "a") for name in schema["required"]} | {field: wrong}


@pytest.mark.slow
@pytest.mark.cluster(shared=False, silos=2, agent_files=AGENT_FILES, settings={"agent.prices": "script=1/1"})
class TestGeneratedClient(ChannelCase):
    def test_only_users_data_is_untyped_and_every_operation_works(self, tmp_path, monkeypatch):
        document = request(self.cluster.gateway, "GET", "/openapi.json").body
        self.check_types(document)
        generate(document, tmp_path)
        monkeypatch.syspath_prepend(tmp_path)
        self.cleanup.callback(lambda: [sys.modules.pop(name) for name in list(sys.modules) if PACKAGE in name])
        self.key = self.cluster.create_key("ada", "all", "--groups", "lead")["key"]
        self.api = GeneratedClient(self.cluster.gateway, self.key, document)
        self.approver = GeneratedClient(self.cluster.gateway, self.cluster.create_key("bob", "all")["key"], document)

        self.use_sessions()
        self.use_workflows()
        self.use_conversations()
        self.use_knowledge()
        self.use_blobs_and_grains()
        self.send_wrong_bodies(document)
        self.delete_data()
        self.operate_cluster()
        assert self.api.operations.keys() - self.api.called - self.approver.called == set()

    def check_types(self, document):
        fields = {
            f"{name}.{field}"
            for name, schema in document["components"]["schemas"].items()
            for field, value in schema.get("properties", {}).items()
            if is_untyped(value)
        }
        assert fields == FREE_FORM
        operations = {
            operation["operationId"]
            for path in document["paths"].values()
            for operation in path.values()
            for message in [operation.get("requestBody", {}), *operation["responses"].values()]
            for content in message.get("content", {}).values()
            if is_untyped(content["schema"])
        }
        assert operations == FREE_FORM_OPERATIONS

    def start(self, workflow, value):
        return self.api("trigger", body={"workflow": workflow, "input": value}).workflow_id

    def finish(self, id):
        """Waits until a workflow has completed, and reads everything that users can see of it."""
        eventually(f"{id} has ended", lambda: self.api("status", id, wait="10s").status not in ("accepted", "running"))
        workflow = self.api("status", id)
        assert workflow.status == "completed", workflow
        self.api("inputs", id)
        self.api("events", id)
        return workflow

    def use_sessions(self):
        api = self.api
        hook = self.receiver.hook()
        for owner, path in [("me", []), ("group", ["lead"])]:
            id = api(f"{owner}.subscribe", *path, body={"topics": ["bulletin"], "url": hook.url}).id
            self.finish(self.start("announce", {"topic": "bulletin", "everyone": True}))
            [notification] = api(f"{owner}.notifications", *path, wait="30s").notifications
            assert (notification.type_, notification.data) == ("bulletin", {"n": 1})
            [delivery] = api(f"{owner}.deliveries", *path, id).deliveries
            api(f"{owner}.replay", *path, id, str(delivery.sequence))
            assert api(f"{owner}.markRead", *path, body={"through": notification.sequence}).unread == 0
            assert api(f"{owner}.rotateSecret", *path, id, body={"overlapSeconds": 0}).secret
            api(f"{owner}.renew", *path, id)
            assert [each.id for each in api(f"{owner}.subscriptions", *path).subscriptions] == [id]
            api(f"{owner}.show", *path)
            api(f"{owner}.unsubscribe", *path, id)
        api("me.createLinkCode")
        api("me.unlink", "discord:1")

    def use_workflows(self):
        api = self.api
        assert "Tagged" in [each.name for each in api("definitions").workflows]
        asking = self.start("ask-approval", {"details": "A refund."})
        [pending] = eventually("the approval is requested", lambda: api("approvals"))
        assert api("status", asking).steps[0].approval_request.id == pending.id
        assert self.approver("decide", pending.id, body={"decision": "approve"}).decided_by == "bob"
        assert self.finish(asking).result.output == "A refund."
        assert [each.decided_by for each in api("decisions", asking).decisions] == ["bob"]
        assert api("previewReset", asking, "approve").decisions[0].id == pending.id
        api("reset", asking, body={"to": "approve"})
        assert api("status", asking).past_decisions[0].decision == "approve"
        api("cancel", api("fork", asking, body={"from": "approve"}).workflow_id)

        waiting = {"attributes": {"kind": "waiting"}, "waits": True}
        id = self.start("Tagged", waiting)
        eventually("the workflow is listed", lambda: api("workflows", attributes="kind:waiting").workflows)
        api("resume", id)
        assert api("batch", body={"action": "cancel", "filter": {"workflow": "Tagged"}, "dryRun": True}).matched == 1
        api("signal", id, "go", body="now")
        assert self.finish(id).result.output == "now 0"
        api("signalWithStart", "both", body={"workflow": "Tagged", "input": waiting, "signal": "go", "value": "on"})
        self.finish("both")

        limited = self.start("Limited", {"customer": "acme", "job": {"kind": "sleep", "seconds": 60, "file": ""}})
        eventually("the job has started", lambda: len(api("status", limited).steps or []) > 1)
        assert [each.key for each in api("queues").queues] == ["acme"]
        assert api("queue", "Limited", "acme").running == [limited]
        assert api("query", limited, "start") > 0
        self.finish(api("batch", body={"action": "cancel", "filter": {"workflow": "Limited"}}).workflow_id)

    def use_conversations(self):
        api = self.api
        assert api("model", api("models").data[0].id).owned_by == "orchestra"
        chat = {"model": "clerk", "messages": [{"role": "user", "content": [{"type": "text", "text": "say 2"}]}]}
        assert api("chat", body=chat).choices[0].message.content == "word0 word1"
        self.check_stream("chat", "/v1/chat/completions", chat)
        response = {"model": "clerk", "input": "say 2"}
        assert api("responses", body=response).output[0].content[0].text == "word0 word1"
        self.check_stream("responses", "/v1/responses", response)
        assert "event: answer" in api("sendMessage", "chat", body={"agent": "clerk", "text": "count apples"})
        assert "event: member" in api("sendMessage", "team", body={"agent": "debate", "text": "Discuss."})
        assert [each.outcome for each in api("conversation", "chat").messages if each.role == "tool"] == ["succeeded"]
        eventually("the conversations are listed", lambda: api("conversations", agent="clerk").conversations)
        assert api("modelCall", "chat", str(api("modelCalls", "chat").calls[0].index)).response.tool_calls
        assert api("fixture", "chat").tool_calls
        evaluation = api("evaluate", body={"agent": "clerk", "conversations": ["chat"]}).workflow_id
        self.finish(evaluation)
        assert api("evaluation", evaluation).report.cases[0].outcome == "same"
        assert api("markdown", body={"texts": ["*a*"]}).documents[0][0].children[0].tag == "em"

        # These runs keep their steps, which include the plans of an approved tool and of a team.
        message = 'use deliver {"parcel": "a", "trouble": "approval"}'
        self.finish(self.start("conversation", {"agent": "courier", "input": message}))
        self.finish(self.start("conversation", {"agent": "debate", "input": "Discuss."}))

        api("tool.pause", "count", body={"reason": "A test."})
        assert [pause.reason for pause in api("tools").paused] == ["A test."]
        api("tool.resume", "count")

    def check_stream(self, operation, path, body):
        # The generated function reads only the first media type of a response, which is JSON.
        text = self.api.client.get_httpx_client().post(path, json=body | {"stream": True}).text
        content = self.api.operations[operation]["responses"]["200"]["content"]
        self.api.check_events(content["text/event-stream"]["x-events"], text)

    def use_knowledge(self):
        api = self.api
        documents = [{"name": "tea.md", "text": "Tea is hot."}, {"name": "ice.md", "text": "Ice is cold."}]
        self.finish(api("knowledge.add", "notes", body={"documents": documents}).workflow_id)
        assert api("knowledge.search", "notes", body={"query": "tea", "limit": 1}).passages[0].source == "tea.md"
        self.finish(api("knowledge.remove", "notes", "ice.md").workflow_id)
        self.finish(api("knowledge.reindex", "notes").workflow_id)
        assert [each.documents for each in api("knowledge.list").collections] == [1]
        self.finish(api("knowledge.delete", "notes").workflow_id)
        for owner, path in [("me", []), ("tenant", []), ("agent", ["clerk"])]:
            id = api(f"{owner}.remember", *path, body={"text": "Likes tea."}).id
            api(f"{owner}.editMemory", *path, id, body={"isInProfile": True})
            assert [each.is_in_profile for each in api(f"{owner}.memories", *path).memories] == [True]
            api(f"{owner}.forget", *path, id)
            api(f"{owner}.forgetAll", *path)

    def use_blobs_and_grains(self):
        file = importlib.import_module(f"{PACKAGE}.types").File(io.BytesIO(b"\x00\xff"))
        blob = self.api("upload", body=file, name="bytes.bin")
        assert self.api("download", blob.id).payload.read() == b"\x00\xff"
        assert "Add" in self.api("grain", "counter", "a").commands
        assert self.api("call", "counter", "a", "Add", body={"amount": 2}) == 2

    def send_wrong_bodies(self, document):
        """Gives each typed field of each request a value of another type. The response must name the field."""
        schemas = document["components"]["schemas"]
        for path, operations in document["paths"].items():
            for method, operation in operations.items():
                content = operation.get("requestBody", {}).get("content", {}).get("application/json", {})
                name = content.get("schema", {}).get("$ref", "").rpartition("/")[2]
                for field, body in wrong_bodies(schemas.get(name, {})):
                    response = self.api.client.get_httpx_client().request(method, re.sub("[{}]", "", path), json=body)
                    assert response.status_code == 400, f"{path} {body}: {response.text}"
                    assert f'"{field}"' in response.json()["detail"], f"{path} {body}: {response.text}"

    def delete_data(self):
        api = self.api
        api("workflow.delete", "both")
        api("conversation.delete", "chat")
        assert api("revokeUser", "bob").subscriptions == 0
        self.finish(api("user.delete", "bob").workflow_id)
        self.finish(api("tenant.delete", "unused").workflow_id)

    def operate_cluster(self):
        api = self.api
        producer = Producer({"bootstrap.servers": self.cluster.places["kafka"]})
        producer.produce("workflow-start-events", b"This is no record.", b"junk")
        producer.flush()
        [letter] = eventually("the junk is a dead letter", lambda: api("deadLetters"))
        assert api("replay", str(letter.partition), str(letter.offset)).topic == "workflow-start-events"
        assert api("agents").pools[0].workers
        assert api("placement").partition_count == 4
        api("statistics")
        api.first_events("clusterEvents", 2)
        members = {member.role: member.id for member in api("members").members}
        assert api("drain", members["silo"]).status == "draining"
        assert api("kill", members["agent"]).status == "killed"
