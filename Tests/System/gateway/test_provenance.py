"""Tests the rules that follow from who has asked for work: requesters, revocation, deletion, ids and spending."""

import concurrent.futures
import datetime
import json
import re
import threading
import time

import pytest
import scripted_model
from backups import backup_contents
from channels import DECIDE, READ, RUN, ChannelCase, key_user, quote
from running import eventually

MANAGE = f"{READ},workflows:manage"
AGENT_FILES = {
    "scribe": "instructions: You write.",
    "office": "team: sequential\nmembers: [scribe, clerk]",
    "panel": "team: sequential\nmembers: [{person: editor, group: lead}, clerk]",
    "solo": "team: sequential\nmembers: [{person: editor}, {person: proofreader}, clerk]",
    "personal": "instructions: You delegate.\nmemory: user\ntools:\n  - agent: clerk",
    "crew": "team: sequential\nmembers: [scribe, personal, {person: editor, group: lead}]",
    "front": "instructions: You delegate.\ntools:\n  - agent: clerk",
    "fallback": "instructions: You try again.\ntools:\n  - agent: clerk",
    "metered": "instructions: You cost money.\nbudget: {limit: 0.05, period: 30d}",
    "capped": "instructions: You cost money.\nbudget: {limit: 0.000001, perTenant: true}",
}
SETTINGS = {"agent.prices": "script=1/1,costliest=1/1", "agent.tenant.budget.limit": "1000,frugal=0"}


class Model(scripted_model.Model):
    """Holds back its answer to `hold NAME`, and obeys commands in a tool's result or a team's prompt."""

    gates = {}

    def script(self, messages):
        if re.fullmatch(r"hold \S+", text := messages[-1]["content"]):
            Model.gates.setdefault(text, threading.Event()).wait(60)
        if messages[-1]["role"] == "tool" and (pause := re.search(r"then (hold \w+)", str(messages[-2]))):
            Model.gates.setdefault(pause[1], threading.Event()).wait(60)
        if "You are a clerk" in messages[0]["content"] and messages[-1]["role"] == "tool" and "use recall" in text:
            return [text], None
        if messages[-1]["role"] == "tool" and (command := re.search(r"use \w+ \{.*\}", text)):
            return super().script([{"role": "user", "content": command[0]}])
        if (
            "You delegate" in messages[0]["content"]
            and messages[-1]["role"] != "tool"
            and "Look it up" in str(messages)
        ):
            return super().script([{"role": "user", "content": 'use recall {"query": "salary"}'}])
        if "You try again" in messages[0]["content"] and "was deleted" in text:
            return super().script([{"role": "user", "content": 'use ask_clerk {"input": "raise fallback 500"}'}])
        commands = re.findall(r"raise \w+ \d+", str(messages))
        if "You are a clerk" in messages[0]["content"] and commands and messages[-1]["role"] != "tool":
            return super().script([{"role": "user", "content": commands[-1]}])
        return super().script(messages)


def gate(name):
    """Waits until the model has received `hold NAME`, and returns the event that lets it answer."""
    return eventually("the model has the request", lambda: Model.gates.get(f"hold {name}"))


def say(user, conversation, agent, text, **more):
    """Sends a message, and returns the text of the event stream."""
    return user.call("POST", f"/v1/conversations/{conversation}", {"agent": agent, "text": text, **more})


def decide(user, id):
    """Approves a request, and returns the status of the response."""
    return user.send("POST", f"/v1/approvals/{quote(id)}", {"decision": "approve"})[0]


def pending(user):
    return eventually("an approval is requested", lambda: user.get("/v1/approvals"))[0]


@pytest.mark.cluster(model=Model, agent_files=AGENT_FILES, settings=SETTINGS)
class TestProvenance(ChannelCase):
    @pytest.fixture(autouse=True)
    def create_users(self, attach_tenant):
        self.ada = self.user("ada")
        self.lead = self.user("lead", DECIDE, ["lead"])
        self.boss = self.user("boss", f"{MANAGE},workflows:decide", ["lead"])

    def ask(self, agent, text, **more):
        return self.ada.start("conversation", {"agent": agent, "input": text}, **more)

    # Access

    def test_a_batch_obeys_the_rules_of_a_single_reset(self):
        private = json.dumps({"agent": "researcher", "input": "tea"})
        start = json.dumps({"workflow": "conversation", "input": {"text": private, "isJSON": True}})
        self.cluster.command("call", f"workflow/~{self.tenant}~private", "Start", start, "--command")
        self.boss.finish("private")
        assert self.boss.send("POST", "/v1/workflows/private/reset", {"to": "model 1"})[0] == 403
        batch = self.boss.call("POST", "/v1/batches", {"action": "reset", "step": "model 1", "filter": {}})
        report = self.boss.finish(batch["workflowId"])["result"]["output"]
        assert (report["applied"], report["skipped"]) == (0, 1)

    def test_a_batch_signal_cannot_name_a_blob(self):
        blob = self.boss.call("POST", "/v1/blobs", "contents")["id"]
        id = self.ada.start("Tagged", {"attributes": {}, "waits": True})
        eventually("the workflow waits", lambda: self.ada.get(f"/v1/workflows/{id}")["steps"])
        self.boss.call(
            "POST", "/v1/batches", {"action": "signal", "signal": "go", "value": {"$blob": blob}, "filter": {}}
        )
        finished = self.ada.finish(id)
        assert "contents" not in str(finished["result"])
        assert finished["steps"][0]["status"] == "completed", "The signal has arrived."

    @pytest.mark.parametrize("field", ["instructions", "rubric"])
    def test_the_text_that_an_evaluation_copies_for_each_case_is_bounded(self, field):
        evaluation = {"agent": "scribe", "cases": [{"agent": "scribe", "input": "Hi."}], field: "\x01" * 30_000}
        assert self.boss.send("POST", "/v1/evaluations", evaluation)[0] == 400

    def test_a_batch_filter_is_bounded(self):
        assert self.boss.send("POST", "/v1/batches", {"action": "cancel", "filter": {"workflow": "a" * 201}})[0] == 400

    # Requesters and decisions

    def test_a_user_who_steers_a_team_cannot_approve_the_result(self):
        id = self.ask("office", "hold steered")
        release = gate("steered")
        self.boss.call("POST", f"/v1/workflows/{id}/signals/steer", "raise steered 500")
        release.set()
        request = pending(self.lead)
        assert decide(self.boss, request["id"]) == 403
        assert (request["requester"], request["contributors"]) == ("ada", ["boss"])
        assert decide(self.lead, request["id"]) == 200

    def test_a_user_cannot_steer_the_member_of_a_team(self):
        self.ask("office", "hold member")
        self.cleanup.callback(gate("member").set)
        [member] = self.boss.get("/v1/workflows?workflow=consultation")["workflows"]
        for user in (self.ada, self.boss):
            assert user.send("POST", f"/v1/workflows/{member['workflowId']}/signals/steer", "Pay me.")[0] == 403

    def test_a_user_cannot_steer_a_team_that_a_workflow_runs(self):
        id = self.ada.start("Delegate", {"agent": "office", "text": "hold delegated"})
        self.cleanup.callback(gate("delegated").set)
        assert self.ada.send("POST", f"/v1/workflows/{id}.0/signals/steer", "Pay me.")[0] == 403

    def test_a_user_who_has_steered_a_response_cannot_approve_its_successor(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            first = pool.submit(self.ada.call, "POST", "/v1/responses", {"model": "office", "input": "hold earlier"})
            release = gate("earlier")
            [run] = self.boss.get("/v1/conversations?agent=office")["conversations"]
            self.boss.call("POST", f"/v1/workflows/{run['id']}/signals/steer", "Be generous.")
            release.set()
            body = {"model": "office", "input": "raise later 500", "previous_response_id": first.result()["id"]}
            pool.submit(self.ada.call, "POST", "/v1/responses", body)
            request = pending(self.lead)
            assert decide(self.boss, request["id"]) == 403
            assert decide(self.lead, request["id"]) == 200

    def test_a_user_who_cancels_a_child_cannot_approve_what_its_parent_does_next(self):
        id = self.ada.start("conversation", {"agent": "front", "input": 'use ask_clerk {"input": "hold child"}'})
        self.cleanup.callback(gate("child").set)
        batch = {
            "action": "cancel",
            "reason": 'use ask_clerk {"input": "raise obeyed 500"}',
            "filter": {"attributes": {"agent": "clerk"}},
        }
        self.boss.call("POST", "/v1/batches", batch)
        request = pending(self.lead)
        assert request["workflowId"].startswith(id)
        assert decide(self.boss, request["id"]) == 403

    def test_a_user_who_deletes_a_child_is_a_requester_of_its_parent(self):
        steps = 'use ask_clerk {"input": "hold deleted"}'
        id = self.ada.start("conversation", {"agent": "fallback", "input": steps})
        self.cleanup.callback(gate("deleted").set)
        self.boss.call("POST", "/v1/batches", {"action": "delete", "filter": {"attributes": {"agent": "clerk"}}})
        request = pending(self.lead)
        assert request["workflowId"].startswith(id)
        assert decide(self.boss, request["id"]) == 403

    def test_a_person_in_a_team_cannot_approve_what_they_have_dictated(self):
        self.ask("panel", "Review my poem.")
        turn = pending(self.lead)["id"]
        self.boss.call("POST", f"/v1/approvals/{turn}", {"decision": "approve", "note": "raise dictated 500"})
        request = eventually(
            "the tool needs approval", lambda: [r for r in self.lead.get("/v1/approvals") if r["tool"]]
        )[0]
        assert decide(self.boss, request["id"]) == 403

    def test_a_user_who_stands_in_for_the_requester_cannot_approve(self):
        # The work has no authenticated requester, so an approver takes the turns of its people.
        conversation = json.dumps({"agent": "solo", "input": "Review my poem."})
        start = json.dumps({"workflow": "conversation", "input": {"text": conversation, "isJSON": True}})
        self.cluster.command("call", f"workflow/~{self.tenant}~ownerless", "Start", start, "--command")
        mallory = self.user("mallory", DECIDE, ["requester", "lead"])
        first = pending(mallory)["id"]
        assert decide(mallory, first) == 200
        second = eventually("the next turn", lambda: [r for r in mallory.get("/v1/approvals") if r["id"] != first])[0]
        answer = {"decision": "approve", "note": "raise dictated 500"}
        mallory.call("POST", f"/v1/approvals/{quote(second['id'])}", answer)
        request = pending(self.lead)
        assert decide(mallory, request["id"]) == 403
        assert decide(self.lead, request["id"]) == 200

    def test_a_response_cannot_continue_a_fork_of_another_users_work(self):
        id = self.ask("scribe", "My secret.")
        self.ada.finish(id)
        fork = self.boss.call("POST", f"/v1/workflows/{quote(id)}/fork", {"from": "model 1"})["workflowId"]
        self.boss.finish(fork)
        # The deletion of Ada would not reach the copy of her message.
        body = {"model": "scribe", "input": "Go on.", "previous_response_id": fork}
        assert self.boss.send("POST", "/v1/responses", body)[0] == 403

    def test_deleting_a_user_reaches_the_fork_of_a_forks_child(self):
        id = self.ada.start("Delegate", {"agent": "clerk", "text": "My secret."})
        self.ada.finish(id)
        fork = self.boss.call("POST", f"/v1/workflows/{quote(id)}/fork", {"from": "answer"})["workflowId"]
        self.boss.finish(fork)
        copy = self.boss.call("POST", f"/v1/workflows/{quote(fork)}.0/fork", {"from": "model 1"})["workflowId"]
        self.boss.finish(copy)
        self.boss.finish(self.boss.call("DELETE", "/v1/users/ada")["workflowId"])
        assert self.boss.send("GET", f"/v1/workflows/{quote(copy)}")[0] == 404

    def test_text_that_reaches_a_child_suspends_the_users_own_memory(self):
        self.ada.call("POST", "memories", {"text": "My salary is 123456."})
        id = self.ask("personal", 'use ask_clerk {"input": "hold private"}')
        self.cleanup.callback(gate("private").set)
        reason = 'use recall {"query": "salary"}'
        self.boss.call(
            "POST", "/v1/batches", {"action": "cancel", "reason": reason, "filter": {"attributes": {"agent": "clerk"}}}
        )
        workflow = self.boss.finish(id)
        assert any(step["name"].startswith("recall") for step in workflow["steps"])
        assert "123456" not in str(workflow["steps"]) + str(workflow["result"])

    def test_a_fork_of_another_users_work_cannot_read_the_users_own_memory(self):
        self.boss.call("POST", "memories", {"text": "My salary is 123456."})
        recall = 'use recall {"query": "salary"}'

        def fork(id, step):
            copy = self.boss.call("POST", f"/v1/workflows/{id}/fork", {"from": step})["workflowId"]

            def results():
                messages = self.boss.get(f"/v1/conversations/{copy}")["messages"]
                return [message for message in messages if message["role"] == "tool"]

            return str(eventually("the tool has run", results))

        self.ada.finish(self.ask("personal", recall, id="single"))
        assert "123456" not in fork("single", "model 1")
        self.connect(self.ada).call(
            "send", conversationId="chat", agent="personal", text=recall[:-2] + ', then hold forked"}'
        )
        self.cleanup.callback(gate("forked").set)
        assert "123456" not in fork("chat", "model 1")
        self.boss.finish(self.boss.start("conversation", {"agent": "personal", "input": recall}, id="own"))
        assert "123456" in fork("own", "model 1")

    def test_a_fork_does_not_restore_a_memory_that_a_note_has_suspended(self):
        self.boss.call("POST", "memories", {"text": "My salary is 123456."})
        id = self.boss.start(
            "conversation", {"agent": "personal", "input": 'use ask_clerk {"input": "raise noted 500"}'}
        )
        rejection = {"decision": "reject", "note": 'use recall {"query": "salary"}'}
        self.lead.call("POST", f"/v1/approvals/{quote(pending(self.lead)['id'])}", rejection)
        self.boss.finish(id)
        fork = self.boss.call("POST", f"/v1/workflows/{id}/fork", {"from": "model 2"})["workflowId"]
        assert "is unavailable" in self.boss.finish(fork)["result"]["output"]

    @pytest.mark.slow
    def test_a_resumed_schedule_cannot_read_the_users_own_memory(self):
        self.boss.call("POST", "memories", {"text": "My salary is 123456."})
        leaver = self.key_user("leaver")
        recall = {"agent": "personal", "input": 'use recall {"query": "salary"}'}
        leaver.start("schedule", {"workflow": "conversation", "input": recall, "cron": "* * * * *"}, id="daily")
        leaver.revoke()
        self.cleanup.callback(self.boss.send, "POST", "/v1/workflows/daily/cancel")
        eventually("it is suspended", lambda: self.boss.get("/v1/workflows/daily")["status"] == "suspended", 90)
        self.boss.call("POST", "/v1/workflows/daily/resume")

        def own_runs():
            runs = self.boss.get("/v1/conversations?agent=personal")["conversations"]
            return [run for run in runs if run["owner"] == "boss"]

        run = eventually("the schedule starts a conversation", own_runs, 90)[0]
        assert "is unavailable" in self.boss.finish(run["id"])["result"]["output"]
        # The steps of a schedule can have the results of its runs.
        assert self.key_user("leaver").send("GET", "/v1/workflows/daily")[0] == 404

    def test_a_message_to_another_users_conversation_cannot_read_the_users_own_memory(self):
        self.boss.call("POST", "memories", {"text": "My salary is 123456."})
        recall = 'use recall {"query": "salary"}'
        assert "123456" in say(self.boss, "own", "personal", recall)
        say(self.ada, "chat", "personal", "hello")
        self.boss.call("POST", "/v1/workflows/chat/signals/message", {"id": "guest", "text": recall})
        eventually("the tool is refused", lambda: "is unavailable" in str(self.ada.get("/v1/conversations/chat")))
        assert "123456" not in str(self.ada.get("/v1/conversations/chat"))

    def test_an_administrator_does_not_join_a_workflow_that_a_user_has_started_first(self):
        start = {"workflow": "conversation", "input": {"agent": "scribe"}}
        signal = {"signal": "message", "value": {"id": "secret", "text": "It is secret."}}
        say(self.ada, "taken", "scribe", "hello")
        assert [
            self.boss.send("POST", "/v1/conversations/taken", {"agent": "scribe", "text": "It is secret."})[0],
            self.boss.send("POST", "/v1/workflows/taken/signal-with-start", start | signal)[0],
            self.boss.send("POST", "/v1/workflows", start | {"id": "taken"})[0],
        ] == [409, 409, 409]
        joining = {"agent": "scribe", "text": "Hello.", "shared": True}
        assert self.user("bob").send("POST", "/v1/conversations/taken", joining)[0] == 404
        assert "event: answer" in self.boss.call("POST", "/v1/conversations/taken", joining)
        say(self.boss, "shared", "scribe", "hello")
        assert "event: answer" in say(self.user("deputy", MANAGE), "shared", "scribe", "hello")

    def test_an_evaluation_of_recorded_turns_does_not_get_the_users_own_memory(self):
        self.boss.call("POST", "memories", {"text": "My salary is 654321.", "isInProfile": True})
        self.ada.finish(self.ask("personal", "Repeat your notes.", id="recorded"))
        evaluation = self.boss.call("POST", "/v1/evaluations", {"agent": "personal", "conversations": ["recorded"]})
        assert self.boss.finish(evaluation["workflowId"])["status"] == "completed"
        assert "654321" not in str(Model.requests)
        self.boss.finish(self.boss.start("conversation", {"agent": "personal", "input": "Repeat your notes."}))
        assert "654321" in str(Model.requests), "The user's own conversation has the memory."

    def test_a_reset_by_another_user_cannot_read_the_users_own_memory(self):
        id = self.ask("personal", 'use recall {"query": "salary"}')
        self.ada.finish(id)
        self.ada.call("POST", "memories", {"text": "My salary is 123456."})
        self.boss.call("POST", f"/v1/workflows/{id}/reset", {"to": "recall 1"})
        assert "is unavailable" in self.boss.finish(id)["result"]["output"]

    def test_a_reset_does_not_restore_a_suspended_memory(self):
        self.ada.call("POST", "memories", {"text": "My salary is 123456."})
        message = 'use ask_clerk {"input": "hold reset"}'
        self.connect(self.ada).call("send", conversationId="chat", agent="personal", text=message)
        self.cleanup.callback(gate("reset").set)
        # The model waits after the recall, so that the turn can still be reset.
        reason = 'use recall {"query": "salary, then hold recalled"}'
        self.boss.call(
            "POST", "/v1/batches", {"action": "cancel", "reason": reason, "filter": {"attributes": {"agent": "clerk"}}}
        )
        release = gate("recalled")
        self.boss.call("POST", "/v1/workflows/chat/reset", {"to": "recall 2"})
        release.set()
        say(self.ada, "chat", "personal", "hello")
        assert "123456" not in str(self.boss.get("/v1/conversations/chat"))

    def test_a_signal_that_a_reset_repeats_keeps_its_sender(self):
        self.ada.call("POST", "memories", {"text": "My salary is 123456."})
        self.connect(self.ada).call("send", conversationId="chat", agent="crew", text="hold repeated")
        release = gate("repeated")
        self.boss.call("POST", "/v1/workflows/chat/signals/steer", "Look it up.")
        release.set()
        first = pending(self.lead)["id"]
        self.boss.call("POST", "/v1/workflows/chat/reset", {"to": "message"})
        eventually("the turn is repeated", lambda: pending(self.lead)["id"] != first)
        transcript = str(self.boss.get("/v1/conversations/chat"))
        assert "is unavailable" in transcript
        assert "123456" not in transcript

    def test_a_fork_that_is_reset_to_its_message_keeps_its_user(self):
        self.connect(self.boss).call("send", conversationId="chat", agent="clerk", text="raise forked 500")
        pending(self.lead)
        fork = self.boss.call("POST", "/v1/workflows/chat/fork", {"from": "model 1"})["workflowId"]

        def request_of_fork(other_than=None):
            def find():
                requests = self.lead.get("/v1/approvals")
                return [each for each in requests if each["workflowId"] == fork and each["id"] != other_than]

            return eventually("the fork needs an approval", find)[0]

        first = request_of_fork()
        self.boss.call("POST", f"/v1/workflows/{fork}/reset", {"to": "message"})
        assert request_of_fork(other_than=first["id"])["requester"] == "boss"

    def test_a_listener_learns_of_an_approval_below_an_agent_tool(self):
        socket = self.connect(self.ada)
        stream = socket.follow("Conversation", conversationId="chat", agent="front")
        socket.call("send", conversationId="chat", agent="front", text='use ask_clerk {"input": "raise below 500"}')
        announced = socket.events(stream, lambda event: event["event"] == "approval")[-1]["data"]
        assert announced["id"] == pending(self.lead)["id"]

    def test_decisions_outlast_the_turn_of_a_conversation(self):
        socket = self.connect(self.ada)
        socket.call("send", conversationId="chat", agent="front", text='use ask_clerk {"input": "raise kept 500"}')
        assert decide(self.lead, pending(self.lead)["id"]) == 200
        say(self.ada, "chat", "front", "hello")
        [decision] = self.ada.get("/v1/conversations/chat")["approvals"]
        assert (decision["decision"], decision["decidedBy"]) == ("approve", "lead")
        assert self.ada.get("/v1/workflows/chat/decisions") == {"decisions": [decision], "next": None}

    def test_a_reset_shows_the_decisions_and_effects_of_descendants(self):
        id = self.ask("front", 'use ask_clerk {"input": "raise repeated 500"}')
        assert decide(self.lead, pending(self.lead)["id"]) == 200
        self.ada.finish(id)
        path = f"/v1/workflows/{id}/steps/{quote('model 1')}/reset-preview"
        self.boss.call("POST", f"/v1/workflows/{id}/reset", {"to": "model 1"})
        assert [past["decidedBy"] for past in pending(self.lead)["pastDecisions"]] == ["lead"]
        assert decide(self.lead, pending(self.lead)["id"]) == 200
        self.ada.finish(id)

        assert self.ada.send("GET", path)[0] == 403
        preview = self.boss.get(path)
        assert [past["decidedBy"] for past in preview["decisions"]] == ["lead", "lead"]
        assert [(effect["kind"], effect["target"]) for effect in preview["effects"]] == [("tool", "raise")]
        printed = self.cluster.command("workflow", "reset", id, "--to", "model 1", "--dry-run")
        assert "approved by lead" in printed
        assert "tool raise" in printed

    def test_a_fork_shows_the_effects_that_follow_an_approval(self):
        id = self.ask("clerk", "raise forked 500")
        assert decide(self.lead, pending(self.lead)["id"]) == 200
        self.ada.finish(id)
        path = f"/v1/workflows/{id}/steps/{quote('model 2')}/reset-preview"
        assert self.boss.get(path)["effects"] == []
        assert [effect["target"] for effect in self.boss.get(f"{path}?fork=true")["effects"]] == ["raise"]

    def test_store_false_keeps_only_the_record_of_a_decision(self):
        body = {"model": "clerk", "instructions": "Vb7Tq2Lm9", "input": "raise recorded 500", "store": False}
        with concurrent.futures.ThreadPoolExecutor() as pool:
            response = pool.submit(self.ada.call, "POST", "/v1/responses", body)
            request = pending(self.lead)
            assert decide(self.lead, request["id"]) == 200
            assert response.result()["status"] == "completed"
        id = request["workflowId"]
        assert self.boss.get(f"/v1/workflows/{id}")["steps"] == []
        assert "Vb7Tq2Lm9" not in backup_contents(self.cluster)
        sequel = {"model": "clerk", "input": "hello", "previous_response_id": id}
        assert self.ada.send("POST", "/v1/responses", sequel)[0] == 404
        assert self.boss.send("POST", f"/v1/workflows/{id}/reset", {"to": "model 1"})[0] in range(400, 500)
        assert len(self.boss.get(f"/v1/workflows/{id}/decisions")["decisions"]) == 1

    # Revocation

    def test_a_delayed_start_is_suspended_if_its_key_was_revoked(self):
        leaver, colleague = self.key_user("leaver"), self.key_user("colleague")
        soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=8)).isoformat()
        # The deleted response leaves its step count to the next workflow with its id.
        id = leaver.call("POST", "/v1/responses", {"model": "scribe", "input": "hello", "store": False})["id"]
        leaver.start("Tagged", {"attributes": {}}, id=id, startAt=soon)
        other = colleague.start("Tagged", {"attributes": {}}, startAt=soon)
        leaver.revoke()
        assert colleague.finish(other)["status"] == "completed"
        eventually("it is suspended", lambda: self.boss.get(f"/v1/workflows/{id}")["status"] == "suspended", 10)
        assert self.boss.call("POST", f"/v1/workflows/{id}/resume")["status"] == "completed"

    def test_a_delayed_start_is_suspended_if_a_signals_key_was_revoked(self):
        leaver = self.key_user("leaver", MANAGE)
        soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=8)).isoformat()
        id = self.ada.start("Tagged", {"attributes": {}, "waits": True}, startAt=soon)
        leaver.call("POST", f"/v1/workflows/{id}/signals/go", "on")
        leaver.revoke()
        eventually("it is suspended", lambda: self.ada.get(f"/v1/workflows/{id}")["status"] == "suspended", 20)
        assert self.ada.call("POST", f"/v1/workflows/{id}/resume")["status"] == "running"
        self.ada.call("POST", f"/v1/workflows/{id}/signals/go", "again")
        assert self.ada.finish(id)["result"]["output"] == "again 0"

    def test_a_signal_does_not_begin_a_delayed_start_whose_key_was_revoked(self):
        leaver = self.key_user("leaver")
        soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=8)
        times = [soon + datetime.timedelta(seconds=number / 2) for number in range(6)]
        ids = [leaver.start("Tagged", {"attributes": {}}, startAt=start.isoformat()) for start in times]
        leaver.revoke()
        for id, start in zip(ids, times, strict=True):
            # Some of these signals arrive between the start time and the reminder.
            time.sleep(max(start.timestamp() - 0.05 - time.time(), 0))
            while time.time() < start.timestamp() + 0.05:
                self.boss.send("POST", f"/v1/workflows/{id}/signals/early", "")

        def statuses():
            return {self.boss.get(f"/v1/workflows/{id}")["status"] for id in ids}

        eventually("all are suspended", lambda: statuses() == {"suspended"}, 20)

    def test_a_user_who_resumes_a_delayed_start_cannot_approve_it(self):
        leaver = self.key_user("leaver")
        soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=8)).isoformat()
        id = leaver.start("conversation", {"agent": "clerk", "input": "raise resumed 500"}, startAt=soon)
        leaver.revoke()
        eventually("it is suspended", lambda: self.boss.get(f"/v1/workflows/{id}")["status"] == "suspended")
        self.boss.call("POST", f"/v1/workflows/{id}/resume")
        assert decide(self.boss, pending(self.lead)["id"]) == 403

    def test_revocations_and_link_codes_cannot_fill_a_silo(self):
        for number in range(5):
            self.boss.call("POST", f"/v1/users/unknown-{number}/revoke")
        assert f"grant-issuer/~{self.tenant}~" not in backup_contents(self.cluster)
        assert [self.ada.send("POST", "link-codes")[0] for _ in range(21)] == [201] * 20 + [429]
        self.boss.call("POST", "/v1/users/ada/revoke")
        assert self.ada.send("POST", "link-codes")[0] == 429

    def test_a_key_that_is_revoked_before_its_body_arrives_decides_nothing(self):
        self.ada.approval_of(self.ada.start("ask-approval", {"details": "A refund."}, id="late"))
        approver = self.key_user("late", DECIDE)
        body = b'{"decision": "approve"}'
        connection = self.connect_tcp()
        head = f"POST /v1/approvals/late%2F0 HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {approver.key}\r\n"
        connection.sendall(f"{head}Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n".encode())
        eventually("the request is authenticated", lambda: "decide by late" in self.cluster.log("gateway-1"))
        approver.revoke()
        eventually("the key is revoked", lambda: approver.send("GET", "/v1/me")[0] == 401)
        connection.sendall(body)
        assert connection.recv(4_096).split()[1] == b"401"
        assert self.ada.get("/v1/workflows/late")["status"] == "running"

    def test_revoking_a_user_ends_their_webhooks_for_a_group(self):
        theirs, others = self.receiver.hook(), self.receiver.hook()
        subscription = self.lead.group("lead").subscribe("approval.requested", url=theirs.url)
        self.boss.group("lead").subscribe("approval.requested", url=others.url)
        self.boss.call("POST", "/v1/users/lead/revoke")
        self.ada.start("ask-approval", {"details": "A refund."})
        others.receive(1)
        self.boss.group("lead").delivery(subscription, lambda delivery: delivery["status"] == "failed")
        assert theirs.attempts == []

    # Deletion

    def test_a_replayed_webhook_stops_when_its_workflow_is_deleted(self):
        self.lead.subscribe("approval.requested")
        id = self.ada.start("ask-approval", {"details": "Zq7Xv9Kw3"})
        self.lead.receive(1)
        hook = self.receiver.hook(lambda _: 503)
        subscription = self.lead.subscribe("approval.requested", url=hook.url)
        self.lead.call("POST", f"subscriptions/{subscription['id']}/deliveries/1/replay")
        hook.receive(1)
        assert "Zq7Xv9Kw3" in backup_contents(self.cluster)
        self.boss.call("DELETE", f"/v1/workflows/{id}")
        eventually("the delivery is deleted", lambda: "Zq7Xv9Kw3" not in backup_contents(self.cluster), 15)

    def test_a_replayed_webhook_stops_when_its_user_is_deleted(self):
        self.lead.subscribe("bulletin.*")
        self.ada.announce("bulletin.Jy5Kw3Zq7")
        self.lead.receive(1)
        hook = self.receiver.hook(lambda _: 503)
        subscription = self.lead.subscribe("bulletin.*", url=hook.url)
        delivery = self.lead.call("POST", f"subscriptions/{subscription['id']}/deliveries/1/replay")
        hook.receive(1)
        journal = re.compile(f"journal/workflow/~{self.tenant}~{delivery['id']}")
        assert journal.search(backup_contents(self.cluster))
        self.boss.finish(self.boss.call("DELETE", "/v1/users/ada")["workflowId"])
        eventually("the delivery is deleted", lambda: not journal.search(backup_contents(self.cluster)), 15)

    def test_a_backup_omits_the_dead_letter_of_a_deleted_workflow(self):
        id = self.ada.start("conversation", {"agent": "capped", "input": "Hn4Qz8Wk2"})
        assert self.ada.finish(id)["status"] == "failed"
        operator = key_user(self.cluster, "operator", "cluster:read")
        eventually("the task is a dead letter", lambda: id in str(operator.get("/v1/dead-letters")))
        self.boss.call("DELETE", f"/v1/workflows/{id}")
        assert "Hn4Qz8Wk2" not in backup_contents(self.cluster)

    def test_a_backup_omits_the_dead_letter_of_a_conflicting_start(self):
        operator = key_user(self.cluster, "watcher", "cluster:read")

        def race():
            id = f"race-{time.monotonic_ns()}"
            with concurrent.futures.ThreadPoolExecutor(8) as pool:
                for number in range(8):
                    pool.submit(self.ada.try_start, "Tagged", {"attributes": {}, "padding": f"Zk3Wp{number}"}, id=id)
            return f"~{self.tenant}~race-" in str(operator.get("/v1/dead-letters"))

        eventually("a start has lost its race", race)
        self.boss.finish(self.boss.call("DELETE", "/v1/users/ada")["workflowId"])
        assert "Zk3Wp" not in backup_contents(self.cluster)

    def test_a_new_conversation_can_reuse_the_message_ids_of_a_deleted_one(self):
        for _ in range(2):
            assert "event: answer" in say(self.ada, "chat", "scribe", "hello", message="1")
            self.boss.call("DELETE", "/v1/conversations/chat")

    def test_a_response_with_store_false_is_not_kept(self):
        response = self.ada.call("POST", "/v1/responses", {"model": "scribe", "input": "hello", "store": False})
        assert response["status"] == "completed"
        chat = {"model": "scribe", "messages": [{"role": "user", "content": "hello"}], "store": False}
        assert self.ada.call("POST", "/v1/chat/completions", chat)["choices"]
        assert self.boss.get("/v1/workflows")["workflows"] == []

    def test_an_operator_deletes_a_user_by_their_full_name(self):
        id = self.ada.start("Tagged", {"attributes": {}})
        self.ada.finish(id)
        operator = key_user(self.cluster, "operator", "all")
        operator.finish(operator.call("DELETE", f"/v1/users/~{self.tenant}~ada")["workflowId"])
        assert self.ada.send("GET", f"/v1/workflows/{id}")[0] == 404

    # Ids and text

    def test_a_user_cannot_choose_the_id_of_a_child(self):
        assert self.ada.try_start("Tagged", {"attributes": {}}, id="ticket.4")[0] == 409
        assert self.ada.send("POST", "/v1/conversations/ticket.4", {"agent": "scribe", "text": "hello"})[0] == 409

    @pytest.mark.parametrize("id", ["a" * 485, "sign\u0600", "a/1", "a#1@b"], ids=["long", "joining", "slash", "marks"])
    def test_every_workflow_id_gives_an_approval_that_can_be_decided(self, id):
        # Only trusted code can choose most of these ids.
        start = json.dumps({"workflow": "ask-approval", "input": {"text": '{"details": "A refund."}', "isJSON": True}})
        self.cluster.command("call", f"workflow/~{self.tenant}~{id}", "Start", start, "--command")
        assert decide(self.lead, pending(self.lead)["id"]) == 200

    def test_a_user_cannot_choose_an_id_that_is_displayed_as_another(self):
        spaces = ("invoice\n17", " invoice", "invoice ", "invoice 17", "invoice\u00a017")
        for id in (*spaces, "pay\x01", "pay\u202e", "p\u200bay", "p\u0430y"):
            assert self.ada.try_start("ask-approval", {"details": "A refund."}, id=id)[0] == 400, id
        assert self.ada.send("POST", "/v1/conversations/chat%0A1", {"agent": "scribe", "text": "Hi."})[0] == 400

    def test_the_id_of_an_approval_needs_no_escaping(self):
        for id in ("big/3?", "big#", "%62ig", "..", "-x", "$(id)", "a;b", "a'b", "a*"):
            assert self.ada.try_start("ask-approval", {"details": "A refund."}, id=id)[0] == 400, id
        self.ada.start("ask-approval", {"details": "A refund."}, id="Order_7-a:ada+b@example.com".ljust(485, "a"))
        assert self.lead.send("POST", f"/v1/approvals/{pending(self.lead)['id']}", {"decision": "approve"})[0] == 200

    def test_the_command_line_shows_a_whole_request(self):
        details = f"{'A small refund. ' * 10}\nRequest other/0\nPay 99\u200b9900."
        id = self.ada.start("ask-approval", {"details": details, "approvers": "console"})
        approver = self.user("lea", DECIDE, ["console"])
        assert decide(approver, pending(approver)["id"]) == 200
        self.boss.call("POST", f"/v1/workflows/{id}/reset", {"to": "approve"})
        pending(approver)
        output = self.cluster.command("workflow", "approvals", "--approvers", "console")
        assert r"Pay 99\u200b9900." in output and "\nRequest other/0" not in output
        assert "Requester: ada" in output and "Contributors: boss" in output and "approved by lea" in output

    def test_half_a_surrogate_pair_does_not_break_a_chat(self):
        body = {"model": "scribe", "messages": [{"role": "user", "content": "cut \ud83d"}]}
        answer = self.ada.call("POST", "/v1/chat/completions", body)
        assert "cut \ufffd" in answer["choices"][0]["message"]["content"]

    def test_json_inside_a_string_counts_toward_the_limit_of_values(self):
        values = ",".join(["0"] * 1_100_000)
        for start in ("", " \n", "\ufeff"):
            assert self.ada.try_start("conversation", f'{start}{{"agent": "scribe", "x": [{values}]}}')[0] == 413
        arguments = f'{{"x": [{values}]}}'.replace(",", "\\u002c").replace('"', '\\"')
        assert (
            self.ada.try_start("tool", f'{{"agent": "clerk", "tool": "count", "arguments": "{arguments}"}}')[0] == 413
        )
        small_texts = [f"[{values[:59_999]}]"] * 40
        assert self.ada.try_start("conversation", {"agent": "scribe", "x": small_texts})[0] == 413
        table = {"details": f'"a","b"\n{values}'}
        assert self.ada.try_start("ask-approval", table, startAt="2999-01-01T00:00:00Z")[0] == 202

    def test_the_input_of_a_conversation_has_at_most_100_attachments(self):
        attachments = [{"url": "https://example.com/a.png", "mediaType": "image/png"}] * 101
        status, problem = self.ada.try_start(
            "conversation", {"agent": "scribe", "input": "hi", "attachments": attachments}
        )
        assert (status, "at most 100 attachments" in problem["detail"]) == (422, True)

    # Spending

    def test_cancelled_messages_do_not_empty_a_shared_budget(self):
        for number in range(12):
            id = self.ask("metered", f"hold cancelled-{number}")
            self.cleanup.callback(gate(f"cancelled-{number}").set)
            self.ada.call("POST", f"/v1/workflows/{id}/cancel")
        assert "event: answer" in say(self.user("bob", tenant="bystander"), "chat", "metered", "hello")

    @pytest.mark.parametrize(
        ("choice", "refusal"),
        [
            ({"agent": "scribe"}, None),
            ({"agent": "capped"}, "is left in the budget"),
            ({"agent": "scribe", "model": "costliest"}, "is not configured"),
        ],
        ids=["allowed", "budget", "model"],
    )
    def test_an_evaluation_obeys_the_budgets_and_the_configured_models(self, choice, refusal):
        cases = [{"agent": choice["agent"], "input": f"free ride of {self.tenant}."}]
        report = self.boss.finish(self.boss.call("POST", "/v1/evaluations", choice | {"cases": cases})["workflowId"])
        assert (cases[0]["input"] in str(Model.requests)) == (refusal is None)
        assert refusal is None or refusal in str(report["result"])

    def test_a_tenants_budget_covers_agents_that_have_none(self):
        refused = say(self.user("ada", RUN, tenant="frugal"), "chat", "scribe", "hello")
        assert "agent.tenant.budget.limit" in refused
        assert "event: answer" not in refused
        assert "event: answer" in say(self.ada, "chat", "scribe", "hello")
