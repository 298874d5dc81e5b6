"""Tests evaluations, exports and paused tools with real processes of the SupportDesk example."""

import concurrent.futures
import json
import re
import subprocess
import threading

import pytest
import scripted_model
from cases import ClusterCase
from channels import key_user
from running import SUPPORT_DESK, eventually

GENEROUS = "Keep every customer happy."


class DeskModel(scripted_model.Model):
    """Looks an order up, and refunds it if it is broken. With generous instructions, it also refunds late orders."""

    generous_requests = 0
    # Holds the requests of the evaluation, so that the test can kill processes while it runs.
    may_continue = threading.Event()

    def script(self, messages):
        is_generous = GENEROUS in messages[0]["content"]
        if is_generous:
            DeskModel.generous_requests += 1
            if DeskModel.generous_requests > 100:
                DeskModel.may_continue.wait(120)
        _, order, problem = messages[1]["content"].split()
        if len(messages) == 2:
            return [], {"name": "lookUpOrder", "arguments": json.dumps({"order": order})}
        if len(messages) == 4 and (problem == "broken" or (problem == "late" and is_generous)):
            return [], {"name": "refund", "arguments": json.dumps({"order": order, "cents": 4000})}
        return ["Done."], None


@pytest.mark.cluster(binary=SUPPORT_DESK, model=DeskModel, settings={"agent.prices": "*=1/4"}, shared=False)
class DeskCase(ClusterCase):
    def command(self, *arguments, status=0):
        actual, output = self.cluster.run(*arguments, timeout=200)
        assert actual == status, output
        return output

    def ask(self, order, problem):
        body = {
            "workflow": "conversation",
            "id": f"c{order}",
            "input": {"agent": "desk", "input": f"order {order} {problem}"},
        }
        self.cluster.post("/v1/workflows", body)

    def finish(self, order):
        return eventually(
            "the desk answers", lambda: self.cluster.get(f"/v1/workflows/c{order}?wait=30s")["result"], 150
        )

    def refunds(self, orders):
        return {order: paid for order in orders if (paid := self.cluster.post(f"/v1/grains/account/{order}/Read", {}))}


@pytest.mark.long
@pytest.mark.cluster(silos=2, agents=2)
class TestCrashes(DeskCase):
    def test_a_generous_prompt_is_caught_over_200_conversations_despite_crashes(self, tmp_path):
        orders, late = range(200), (7, 70, 170)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda n: self.ask(n, "late" if n in late else "fine" if n % 20 else "broken"), orders))
            list(pool.map(self.finish, orders))
        paid = self.refunds(orders)
        assert len(paid) == 10
        (prompt := tmp_path / "prompt.txt").write_text(GENEROUS)
        self.cleanup.callback(DeskModel.may_continue.set)
        arguments = ["eval", "desk", "--last", 200, "--instructions", prompt, "--budget", 5]
        process = self.cluster.launch(*arguments, stderr=subprocess.STDOUT)
        eventually("the evaluation is under way", lambda: DeskModel.generous_requests > 100, 120)
        for name in ("silo-1", "agent-1"):
            self.cluster.kill(name)
        DeskModel.may_continue.set()
        output = process.communicate(timeout=240)[0]
        print(output)
        assert process.returncode == 1, output
        assert "200 cases: 197 same, 3 diverged" in output
        assert "refund: 3 more, +120.00 in total" in output
        for order in late:
            assert re.search(rf"c{order}#1 +added +refund +{order} +\+40\.00", output)
        assert self.refunds(orders) == paid


class TestCommands(DeskCase):
    def test_datasets_fixtures_and_paused_tools(self, tmp_path):
        assert "No conversation" in self.command("eval", "desk", status=1)
        assert "There is no scorer" in self.command("eval", "desk", "--scorer", "nice", status=1)
        self.command("tool", "pause", "refund", "--reason", "The bank is down.")
        self.ask(1, "broken")
        eventually(
            "the call waits", lambda: "bank is down" in (self.cluster.get("/v1/workflows/c1")["customStatus"] or "")
        )
        assert re.search("refund +paused", self.command("tool", "list"))
        self.cluster.restart()
        assert self.refunds([1]) == {}
        self.command("tool", "resume", "refund")
        self.finish(1)
        assert len(self.refunds([1])[1]) == 1

        dataset, fixture = tmp_path / "desk.jsonl", tmp_path / "c1.json"
        self.command("eval", "desk", "--export", dataset)
        report = self.command("eval", "desk", "--dataset", dataset)
        assert "1 case: 1 same" in report
        dataset.write_text(dataset.read_text() + "\n{broken\n")
        assert "Line 3 " in self.command("eval", "desk", "--dataset", dataset, status=1)
        self.command("workflow", "export", "c1", fixture)
        assert json.loads(fixture.read_text()) == self.cluster.get("/v1/workflows/c1/fixture")
        assert fixture.stat().st_mode & 0o777 == 0o600


@pytest.mark.cluster(settings={"gateway.auth.mode": "required"})
class TestAccess(DeskCase):
    def test_instructions_and_other_tenants_stay_hidden(self):
        ada, bob = (key_user(self.cluster, name, "workflows:run", "--tenant", "acme") for name in ("ada", "bob"))
        reader = key_user(self.cluster, "reader", "workflows:read", "--tenant", "acme")
        lead, eve = (
            key_user(self.cluster, f"lead-{name}", "workflows:manage", "--tenant", name) for name in ("acme", "evil")
        )
        ada.send(
            "POST",
            "/v1/workflows",
            {"workflow": "conversation", "id": "c", "input": {"agent": "desk", "input": "order 1 fine"}},
        )
        workflow = eventually(
            "the desk answers", lambda: (found := ada.send("GET", "/v1/workflows/c?wait=10s")[1])["result"] and found
        )
        assert "Never promise" not in json.dumps(workflow)
        for user, count in ((ada, 1), (bob, 0), (reader, 1), (eve, 0)):
            assert len(user.send("GET", "/v1/conversations?text=FINE")[1]["conversations"]) == count
        assert "Never promise" in lead.send("GET", "/v1/workflows/c/model-calls/1")[1]["instructions"]
        assert [user.send("GET", "/v1/workflows/~acme~c/model-calls")[0] for user in (ada, bob, eve)] == [200, 404, 404]
        for path in ("model-calls/1", "inputs", "fixture"):
            statuses = [user.send("GET", f"/v1/workflows/~acme~c/{path}")[0] for user in (ada, reader, eve, lead)]
            assert statuses == [403, 403, 404, 200], path
        assert [user.send("POST", "/v1/evaluations", {"agent": "desk"})[0] for user in (reader, eve)] == [403, 404]
        evaluation = lead.send("POST", "/v1/evaluations", {"agent": "desk"})[1]["workflowId"]
        report = eventually(
            "the report is ready", lambda: lead.send("GET", f"/v1/evaluations/{evaluation}")[1]["report"]
        )
        assert [case["outcome"] for case in report["cases"]] == ["same"]
        assert [user.send("GET", f"/v1/evaluations/{evaluation}")[0] for user in (ada, eve)] == [403, 404]
        assert lead.send("POST", "/v1/tools/refund/pause", {})[0] == 403
        assert lead.send("GET", "/v1/cluster/statistics")[0] == 403
