"""Tests that a user gains nothing from ids that can be computed, or from a scope that the user once had."""

import hashlib

import pytest
from channels import READ, ChannelCase, quote
from running import request

MANAGE = f"{READ},workflows:manage"
AGENT_FILES = {
    "personal-review": "team: sequential\nmembers: [scribe, {person: me}]",
    "personal": "instructions: You remember.\nmemory: user",
    "scribe": "instructions: You write.",
    "office": "team: sequential\nmembers: [scribe, clerk]",
}
START = {"workflow": "Tagged", "input": {"attributes": {}}}


@pytest.mark.cluster(agent_files=AGENT_FILES)
class TestDerivedAccess(ChannelCase):
    def test_a_user_cannot_take_or_probe_another_users_idempotency_key(self):
        ada, eve, boss = self.user("ada"), self.user("eve"), self.user("boss", MANAGE)
        headers = {"Idempotency-Key": "order-17"}
        id = ada.call("POST", "/v1/workflows", START, headers=headers)["workflowId"]
        ada.finish(id)

        def attempts():
            responses = [
                eve.send("POST", "/v1/workflows", START | {"id": id}),
                eve.send("POST", f"/v1/workflows/{quote(id)}/signal-with-start", START | {"signal": "go", "value": 1}),
                eve.send("POST", f"/v1/conversations/{quote(id)}", {"agent": "scribe", "text": "hello"}),
            ]
            return [(status, problem.get("detail")) for status, problem in responses]

        while_used = attempts()
        assert [status for status, _ in while_used] == [409, 409, 409]
        boss.call("DELETE", f"/v1/workflows/{quote(id)}")
        assert attempts() == while_used
        assert ada.call("POST", "/v1/workflows", START, headers=headers)["workflowId"] == id

    def test_the_children_of_a_workflow_do_not_reveal_its_idempotency_key(self):
        ada, eve = self.user("ada"), self.user("eve")
        start = {"workflow": "Delegate", "input": {"agent": "office", "text": "Hello."}}
        id = ada.call("POST", "/v1/workflows", start, headers={"Idempotency-Key": "order-18"})["workflowId"]
        ada.finish(id)
        assert ada.get(f"/v1/workflows/{quote(id)}.0")
        paths = [f"/v1/workflows/{quote(id)}.{step}/signal-with-start" for step in (0, 9)]
        assert [eve.send("POST", path, START | {"signal": "go", "value": 1})[0] for path in paths] == [409, 409]

    def test_an_approver_does_not_learn_the_decisions_of_other_groups(self):
        ada = self.user("ada")
        lea, eve = self.user("lea", "workflows:decide", ["lead"]), self.user("eve", "workflows:decide", ["other"])
        approval = ada.approval_of(ada.start("ask-approval", {"details": "A refund.", "approvers": "lead"}))

        def approve(user):
            return user.send("POST", f"/v1/approvals/{quote(approval)}", {"decision": "approve"})

        assert "lead" not in approve(eve)[1]["detail"]
        assert approve(lea)[0] == 200
        assert "approved by lea" in approve(lea)[1]["detail"]
        assert "approved" not in approve(eve)[1]["detail"]

    def test_a_fork_of_a_namesakes_work_cannot_read_the_users_own_memory(self):
        token, key = self.user("boss", READ), self.key_user("boss", MANAGE)
        key.call("POST", "memories", {"text": "My salary is 123456."})
        id = token.start("conversation", {"agent": "personal", "input": 'use recall {"query": "salary"}'})
        token.finish(id)
        fork = key.call("POST", f"/v1/workflows/{quote(id)}/fork", {"from": "model 1"})["workflowId"]
        key.finish(fork)
        transcript = str(token.get(f"/v1/conversations/{quote(fork)}"))
        assert "123456" not in transcript
        assert "is unavailable" in transcript

    def test_an_approver_does_not_learn_another_users_confirmation(self):
        ada, anyone = self.user("ada"), self.key_user("anyone", "workflows:decide")
        id = ada.start("conversation", {"agent": "personal-review", "input": "Hello."})
        path = f"/v1/approvals/{quote(ada.approval_of(id))}"
        ada.call("POST", path, {"decision": "approve"})
        assert "approved" not in anyone.send("POST", path, {"decision": "approve"})[1]["detail"]

    def test_a_user_cannot_compute_the_id_of_an_upload(self):
        ada, contents = self.user("ada"), "The salary is 38 EUR."

        def upload():
            headers = {"Authorization": f"Bearer {ada.key}", "Content-Type": "text/plain"}
            return request(self.cluster.gateway, "POST", "/v1/blobs", contents, headers)[1]["id"]

        public_salt = f"token:{self.tenant}/ada\ntext/plain\n"
        guess = "blob_" + hashlib.sha256(f"{len(public_salt)}:{public_salt}{contents}".encode()).hexdigest()
        assert upload() == upload(), "A retry gets the same id."
        assert self.user("eve").send("GET", f"/v1/blobs/{guess}")[0] == 404

    def test_an_evaluation_needs_a_scope_even_for_its_owner(self):
        ada, boss = self.user("ada"), self.user("boss", MANAGE)
        ada.finish(ada.start("conversation", {"agent": "scribe", "input": "It is secret."}, id="diary"))
        id = boss.call("POST", "/v1/evaluations", {"agent": "scribe", "conversations": ["diary"]})["workflowId"]
        assert "It is secret." in str(boss.finish(id))
        demoted = self.user("boss")
        assert demoted.send("GET", f"/v1/workflows/{quote(id)}")[0] == 404
        assert "It is secret." not in str(demoted.get("/v1/workflows"))
