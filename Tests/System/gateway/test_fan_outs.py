"""Tests that a tenant's fan-outs take a bounded part of a silo's memory, and that they still complete."""

import psutil
import pytest
from channels import ChannelCase
from running import eventually


@pytest.mark.cluster(shared=False, settings={"quota.tenant.cached.steps": 2_000, "quota.tenant.tasks": 100})
class TestFanOuts(ChannelCase):
    def test_many_fan_outs_take_little_memory_and_survive_a_crash(self):
        mallory, ada = self.user("mallory"), self.user("ada", tenant="other")
        silo = psutil.Process(self.cluster.pids()["silo-1"])
        before = silo.memory_info().rss
        ids = [mallory.start("FanOut", {"count": 1_000}) for _ in range(40)]

        def have_steps():
            assert "event: answer" in ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "Hi."})
            return sum(bool(mallory.get(f"/v1/workflows/{id}")["steps"]) for id in ids) >= 10

        eventually("the fan-outs have begun", have_steps, 300)
        assert silo.memory_info().rss - before < 300 << 20
        for id in ids[2:]:
            mallory.call("POST", f"/v1/workflows/{id}/cancel", {})
        self.cluster.replace("silo-1")
        eventually("the silo serves again", lambda: mallory.send("GET", f"/v1/workflows/{ids[0]}")[0] == 200)
        for id in ids[:2]:
            assert mallory.finish(id)["result"]["output"] == sum(range(1, 1_001))
