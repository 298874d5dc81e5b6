"""Tests evaluations, exports and paused tools with real processes of the SupportDesk example."""

import concurrent.futures
import json
import os
import pathlib
import signal
import subprocess
import tempfile
import threading
import unittest

import scripted_model
from running import ONE_OF_EACH, ROOT, Cluster, eventually
from test_security import User

SUPPORT_DESK = os.path.abspath(os.environ.get("SUPPORT_DESK", ROOT / ".build/debug/support-desk"))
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


class DeskTestCase(unittest.TestCase):
    def start(self, *arguments):
        os.environ.update(OPENAI_BASE_URL=scripted_model.serve(DeskModel) + "/v1", OPENAI_API_KEY="none")
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.cluster = Cluster("--set", "agent.prices=*=1/4", *arguments, binary=SUPPORT_DESK)
        self.addCleanup(self.cluster.stop)

    def launch(self, *arguments):
        return subprocess.Popen(
            [SUPPORT_DESK, *map(str, arguments), "--data-dir", str(self.cluster.folder)],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=self.cluster.environment,
        )  # fmt: skip

    def command(self, *arguments, status=0):
        with self.launch(*arguments) as process:
            output = process.communicate(timeout=200)[0]
        self.assertEqual(process.returncode, status, output)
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


class CrashTests(DeskTestCase):
    def test_a_generous_prompt_is_caught_over_200_conversations_despite_crashes(self):
        self.start("--silos", "2", "--gateways", "1")
        orders, late = range(200), (7, 70, 170)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda n: self.ask(n, "late" if n in late else "fine" if n % 20 else "broken"), orders))
            list(pool.map(self.finish, orders))
        paid = self.refunds(orders)
        self.assertEqual(len(paid), 10)
        (prompt := self.folder / "prompt.txt").write_text(GENEROUS)
        with self.launch("eval", "desk", "--last", 200, "--instructions", prompt, "--budget", 5) as process:
            self.addCleanup(DeskModel.may_continue.set)
            eventually("the evaluation is under way", lambda: DeskModel.generous_requests > 100, 120)
            for name in ("silo-1", "agent-1"):
                os.kill(self.cluster.pids()[name], signal.SIGKILL)
            DeskModel.may_continue.set()
            output = process.communicate(timeout=240)[0]
        print(output)
        self.assertEqual(process.returncode, 1, output)
        self.assertIn("200 cases: 197 same, 3 diverged", output)
        self.assertIn("refund: 3 more, +120.00 in total", output)
        for order in late:
            self.assertRegex(output, rf"c{order}#1 +added +refund +{order} +\+40\.00")
        self.assertEqual(self.refunds(orders), paid)


class CommandTests(DeskTestCase):
    def test_datasets_fixtures_and_paused_tools(self):
        self.start(*ONE_OF_EACH)
        self.assertIn("No conversation", self.command("eval", "desk", status=1))
        self.assertIn("There is no scorer", self.command("eval", "desk", "--scorer", "nice", status=1))
        self.command("tool", "pause", "refund", "--reason", "The bank is down.")
        self.ask(1, "broken")
        eventually(
            "the call waits", lambda: "bank is down" in (self.cluster.get("/v1/workflows/c1")["customStatus"] or "")
        )
        self.assertRegex(self.command("tool", "list"), "refund +paused")
        self.cluster.restart()
        self.assertEqual(self.refunds([1]), {})
        self.command("tool", "resume", "refund")
        self.finish(1)
        self.assertEqual(len(self.refunds([1])[1]), 1)

        dataset, fixture = self.folder / "desk.jsonl", self.folder / "c1.json"
        self.command("eval", "desk", "--export", dataset)
        report = self.command("eval", "desk", "--dataset", dataset)
        self.assertIn("1 case: 1 same", report)
        dataset.write_text(dataset.read_text() + "\n{broken\n")
        self.assertIn("Line 3 ", self.command("eval", "desk", "--dataset", dataset, status=1))
        self.command("workflow", "export", "c1", fixture)
        self.assertEqual(json.loads(fixture.read_text()), self.cluster.get("/v1/workflows/c1/fixture"))
        self.assertEqual(fixture.stat().st_mode & 0o777, 0o600)


class AccessTests(DeskTestCase):
    def test_instructions_and_other_tenants_stay_hidden(self):
        self.start(*ONE_OF_EACH, "--set", "gateway.auth.mode=required")
        ada, bob = (User(self.cluster, name, "workflows:run", "--tenant", "acme") for name in ("ada", "bob"))
        reader = User(self.cluster, "reader", "workflows:read", "--tenant", "acme")
        lead, eve = (
            User(self.cluster, f"lead-{name}", "workflows:manage", "--tenant", name) for name in ("acme", "evil")
        )
        ada.send(
            "POST",
            "/v1/workflows",
            {"workflow": "conversation", "id": "c", "input": {"agent": "desk", "input": "order 1 fine"}},
        )
        workflow = eventually(
            "the desk answers", lambda: (found := ada.send("GET", "/v1/workflows/c?wait=10s")[1])["result"] and found
        )
        self.assertNotIn("Never promise", json.dumps(workflow))
        for user, count in ((ada, 1), (bob, 0), (reader, 1), (eve, 0)):
            self.assertEqual(len(user.send("GET", "/v1/conversations?text=FINE")[1]["conversations"]), count)
        self.assertIn("Never promise", lead.send("GET", "/v1/workflows/c/model-calls/1")[1]["instructions"])
        self.assertEqual(
            [user.send("GET", "/v1/workflows/~acme~c/model-calls")[0] for user in (ada, bob, eve)], [200, 404, 404]
        )
        for path in ("model-calls/1", "inputs", "fixture"):
            statuses = [user.send("GET", f"/v1/workflows/~acme~c/{path}")[0] for user in (ada, reader, eve, lead)]
            self.assertEqual(statuses, [403, 403, 404, 200], path)
        self.assertEqual(
            [user.send("POST", "/v1/evaluations", {"agent": "desk"})[0] for user in (reader, eve)], [403, 404]
        )
        evaluation = lead.send("POST", "/v1/evaluations", {"agent": "desk"})[1]["workflowId"]
        report = eventually(
            "the report is ready", lambda: lead.send("GET", f"/v1/evaluations/{evaluation}")[1]["report"]
        )
        self.assertEqual([case["outcome"] for case in report["cases"]], ["same"])
        self.assertEqual([user.send("GET", f"/v1/evaluations/{evaluation}")[0] for user in (ada, eve)], [403, 404])
        self.assertEqual(lead.send("POST", "/v1/tools/refund/pause", {})[0], 403)
        self.assertEqual(lead.send("GET", "/v1/cluster/statistics")[0], 403)


if __name__ == "__main__":
    unittest.main()
