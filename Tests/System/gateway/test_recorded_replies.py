"""Tests that the replies which make a tenant's commands idempotent cannot fill the memory of a silo."""

import pytest
from channels import READ, RUN, ChannelCase


@pytest.mark.cluster(shared=False, partitions=2, settings={"quota.tenant.reply.bytes": 40_000})
class TestRecordedReplies(ChannelCase):
    def add(self, user, key):
        headers = {"Idempotency-Key": key} if key else None
        return user.send("POST", "/v1/grains/visits/page/Add", {"text": key or "none"}, headers)

    def test_a_tenant_cannot_fill_a_silo_with_idempotency_keys(self):
        mallory = self.user("mallory", f"{RUN},grains:call")
        keys = [f"key-{number}" for number in range(150)]
        statuses = [self.add(mallory, key)[0] for key in keys]
        assert statuses[0] == 200 and statuses[-1] == 429
        assert "quota.tenant.reply.bytes" in str(self.add(mallory, "another")[1])

        # A retry gets its reply, a refused command has no effect, and everything else still works.
        assert self.add(mallory, keys[0])[0] == 200
        assert mallory.call("POST", "/v1/grains/visits/page/Read", {}) == keys[: statuses.count(200)]
        assert self.add(mallory, None)[0] == 200
        assert "event: answer" in mallory.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
        assert self.add(self.user("ada", "grains:call", tenant="other"), "key")[0] == 200

    def test_a_flood_of_commands_cannot_prevent_the_deletion_of_its_user(self):
        mallory = self.user("mallory", "grains:call")
        boss = self.user("boss", f"{READ},workflows:manage")
        assert any(self.add(mallory, None)[0] == 503 for _ in range(300))
        assert boss.send("DELETE", "/v1/users/mallory")[0] == 202
