"""Tests that a tenant cannot make the history of one workflow grow without a limit."""

import datetime

import pytest
from channels import READ, ChannelCase
from running import eventually


@pytest.mark.cluster(settings={"quota.tenant.grain.bytes": 3_000_000})
class TestLongHistories(ChannelCase):
    def repeat_until_refused(self, user, path, body):
        """Sends a request that adds 500 kB to a history until it fails, and returns the problem."""
        for _ in range(20):
            status, answer = user.send("POST", path, body)
            if status == 429:
                return answer
            assert status < 300, answer
        raise AssertionError("The history has no limit.")

    def test_resets_cannot_lengthen_a_history_without_end(self):
        boss = self.user("boss", f"{READ},workflows:manage")
        id = boss.start("Tagged", {"attributes": {}, "waits": True, "padding": "a" * 500_000})
        eventually("the workflow waits", lambda: boss.get(f"/v1/workflows/{id}")["steps"])
        problem = self.repeat_until_refused(boss, f"/v1/workflows/{id}/reset", {"to": "go"})
        assert "quota.tenant.grain.bytes" in str(problem)
        boss.call("POST", f"/v1/workflows/{id}/cancel", {})
        assert boss.finish(id)["status"] == "cancelled"
        boss.call("DELETE", f"/v1/workflows/{id}")

    def test_unread_signals_cannot_keep_an_endless_history(self):
        mallory = self.user("mallory")
        id = mallory.start("conversation", {"agent": "clerk"})
        eventually("the conversation waits", lambda: mallory.get(f"/v1/workflows/{id}")["steps"])
        for _ in range(3):
            mallory.call("POST", f"/v1/workflows/{id}/signals/unread", {"padding": "a" * 400_000})
        invalid = {"text": 1, "padding": "a" * 500_000}
        problem = self.repeat_until_refused(mallory, f"/v1/workflows/{id}/signals/message", invalid)
        assert "quota.tenant.grain.bytes" in str(problem)


@pytest.mark.cluster(shared=False, settings={"quota.tenant.grain.bytes": 10_000})
class TestSuspendedHistory(ChannelCase):
    def start_with_revoked_signal(self, ada):
        """Returns the id of a delayed start that waits for its quota, and has the signal of a revoked key."""
        leaver = self.key_user("leaver", f"{READ},workflows:manage")
        soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=5)).isoformat()
        id = ada.start("Tagged", {"attributes": {}, "waits": True}, startAt=soon)
        leaver.call("POST", f"/v1/workflows/{id}/signals/go", "a" * 30_000)
        eventually("it is suspended", lambda: ada.get(f"/v1/workflows/{id}")["status"] == "suspended")
        leaver.revoke()
        return id

    def test_cancelling_a_start_that_waits_for_its_quota_does_not_begin_it(self):
        ada = self.user("ada")
        id = self.start_with_revoked_signal(ada)
        ada.call("POST", f"/v1/workflows/{id}/cancel", {})
        workflow = ada.finish(id)
        assert (workflow["status"], workflow["steps"]) == ("cancelled", [])

    def test_a_start_that_waited_for_its_quota_discards_the_signals_of_revoked_keys(self):
        ada = self.user("ada")
        id = self.start_with_revoked_signal(ada)
        self.cluster.settings["quota.tenant.grain.bytes"] = 1_000_000
        self.cluster.restart()
        self.await_gateways()
        assert ada.call("POST", f"/v1/workflows/{id}/resume")["status"] == "running"
        ada.call("POST", f"/v1/workflows/{id}/signals/go", "again")
        assert ada.finish(id)["result"]["output"] == "again 0"
