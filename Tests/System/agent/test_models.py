"""Tests agents against a model server that is overloaded, fails, is slow, sends invalid data, or disconnects."""

import collections
import concurrent.futures
import email.utils
import http.client
import json
import threading
import time

import psutil
import pytest
import scripted_model
from cases import ClusterCase
from running import eventually

# The delay in seconds for the prompt "quick". It is long enough that two slow cores are not the bottleneck for eight
# workers.
QUICK_PAUSE = 0.8


def late(seconds):
    return email.utils.formatdate(time.time() + seconds, usegmt=True)


class Server(scripted_model.Model):
    """Injects the fault that a prompt's first word names into the first request. Retries succeed."""

    # For each prompt, the arrival time of every request and the number of tool calls made before it.
    asked = collections.defaultdict(list)
    # Ends the requests whose prompt begins with "sleep".
    awake = threading.Event()
    faults = {
        "seconds": (429, lambda: {"Retry-After": "2"}),
        "date": (429, lambda: {"Retry-After": late(3)}),
        "milliseconds": (429, lambda: {"Retry-After-Ms": "1500"}),
        "busy": (429, dict),
        "broken": (500, dict),
        "away": (503, dict),
    }

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            self.respond(body)
        except OSError:
            # The worker that sent the request was killed.
            self.close_connection = True

    def respond(self, body):
        question = next(message["content"] for message in body["messages"] if message["role"] == "user")
        calls = sum(message["role"] == "tool" for message in body["messages"])
        Server.asked[question].append((time.time(), calls))
        word, isFirst = question.split()[0], len(Server.asked[question]) == 1
        if word == "quick":
            time.sleep(QUICK_PAUSE)
        if word == "sleep":
            Server.awake.wait()
        if word in ("tools", "endless"):
            time.sleep(0.1)
            tool = {"name": "count", "arguments": json.dumps({"counter": f"c{calls}"})}
            if word == "endless" or calls < 10:
                return self.answer(body, [], tool)
            return self.answer(body, ["done"], None)
        if word == "unknown" and calls == 0:
            return self.answer(body, [], {"name": "fly", "arguments": "{}"})
        if word == "senseless" and calls == 0:
            return self.answer(body, [], {"name": "count", "arguments": '{"counter": '})
        if not isFirst or word not in {*self.faults, "cut", "empty", "nonsense", "nothing"}:
            return self.answer(body, ["well"], None)
        if word in self.faults:
            status, headers = self.faults[word]
            self.send_response(status)
            for name, value in headers().items():
                self.send_header(name, value)
            self.send_header("Content-Length", "0")
            return self.end_headers()
        self.close_connection = True
        if word == "nothing":
            return None
        text = {"cut": b'{"choices": [', "empty": b"", "nonsense": b"<html>"}[word]
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text) + (100 if word == "cut" else 0)))
        self.end_headers()
        return self.wfile.write(text)


@pytest.mark.slow
@pytest.mark.cluster(agents=2, model=Server)
class TestModels(ClusterCase):
    def begin(self, question):
        body = {"workflow": "conversation", "input": {"agent": "clerk", "input": question}}
        return self.cluster.post("/v1/workflows", body)["workflowId"]

    def end(self, workflow):
        return self.cluster.finish(workflow, seconds=300)

    def ask(self, question):
        return self.end(self.begin(question))

    def test_recovers_from_model_faults(self, subtests):
        words = [*Server.faults, "cut", "empty", "nonsense", "nothing", "unknown", "senseless"]
        with concurrent.futures.ThreadPoolExecutor(len(words)) as pool:
            for word, found in zip(words, pool.map(self.ask, words), strict=True):
                with subtests.test(word):
                    assert (found["error"], found["status"]) == (None, "completed")
                    assert found["result"]["output"] == "well"
                    assert len(Server.asked[word]) == 2
        for word, seconds in {"seconds": 2, "date": 2, "milliseconds": 1.5}.items():
            (first, _), (second, _) = Server.asked[word]
            assert second - first > seconds - 0.1, word

    def test_endless_tool_loop_fails(self):
        found = self.ask("endless")
        assert found["status"] == "failed"
        assert len(Server.asked["endless"]) <= 12

    def used(self, name):
        """Returns a process's CPU time in seconds and its resident memory in MB."""
        process = psutil.Process(self.cluster.pids()[name])
        times = process.cpu_times()
        return times.user + times.system, process.memory_info().rss / 1e6

    def test_a_thousand_concurrent_conversations(self):
        words = ["say", "broken", "cut", "milliseconds", "unknown", "nothing", "nonsense"]
        questions = [f"{words[number % len(words)]} {number}" for number in range(1_000)]
        with concurrent.futures.ThreadPoolExecutor(50) as pool:
            started = time.time()
            workflows = list(pool.map(self.begin, questions))
            found = list(pool.map(self.end, workflows))
        took, memory = time.time() - started, max(self.used(f"agent-{number}")[1] for number in (1, 2))
        print(f"\n  1,000 conversations in {took:.0f} s, a worker uses {memory:.0f} MB", flush=True)
        assert {workflow["error"] for workflow in found} == {None}
        assert memory < 500

    def test_waiting_for_the_model_uses_little_cpu(self):
        self.cleanup.callback(Server.awake.set)
        questions = [f"sleep {number}" for number in range(16)]
        workflows = [self.begin(question) for question in questions]
        eventually("all requests wait for the model", lambda: all(Server.asked[question] for question in questions))
        names = [name for name in self.cluster.pids() if name != "broker"]
        before = sum(self.used(name)[0] for name in names)
        time.sleep(10)
        share = (sum(self.used(name)[0] for name in names) - before) / 10
        print(f"\n  {len(names)} processes use {share:.2f} of a core while waiting for the model", flush=True)
        assert share < 0.3
        Server.awake.set()
        for workflow in workflows:
            assert self.end(workflow)["status"] == "completed"

    def test_another_worker_resumes_after_a_crash(self):
        """Another worker resumes within 15 seconds and does not request any journaled response again."""
        workflow = self.begin("tools")
        # The conversation lasts about a second, so this wait needs a shorter interval than that of `eventually`.
        while len(Server.asked["tools"]) < 5:
            time.sleep(0.01)
        steps = self.cluster.get(f"/v1/workflows/{workflow}")["steps"]
        worker = next(step["worker"] for step in reversed(steps) if step.get("worker"))
        self.cluster.kill(worker)
        assert self.end(workflow)["status"] == "completed"
        asked = Server.asked["tools"]
        pause = max(later - earlier for (earlier, _), (later, _) in zip(asked, asked[1:], strict=False))
        again = len(asked) - len({calls for _, calls in asked})
        print(f"\n  {worker} was killed: resumed after {pause:.1f} s, repeated requests: {again}", flush=True)
        assert pause < 15
        assert again <= 1


@pytest.mark.timing
def test_throughput_scales_with_workers(clusters):
    def rate(workers):
        cluster = clusters.start(agents=workers, partitions=16, model=Server, settings={"agent.concurrency": 1})
        try:
            end, ended = time.monotonic() + 16, []

            def go_on(_):
                # Reuse one connection. Accepting a connection costs the gateway more than handling a request.
                gateway = http.client.HTTPConnection(cluster.gateway.removeprefix("http://"), timeout=70)
                question = json.dumps({"workflow": "conversation", "input": {"agent": "clerk", "input": "quick"}})
                while time.monotonic() < end:
                    gateway.request("POST", "/v1/workflows", question, {"Content-Type": "application/json"})
                    found = json.load(gateway.getresponse())
                    while found["status"] in ("accepted", "running"):
                        gateway.request("GET", f"/v1/workflows/{found['workflowId']}?wait=30s")
                        found = json.load(gateway.getresponse())
                    assert found["status"] == "completed"
                    ended.append(time.monotonic())
                gateway.close()

            # Load is uneven across partitions, so use enough clients to keep every worker busy.
            with concurrent.futures.ThreadPoolExecutor(12 * workers) as pool:
                list(pool.map(go_on, range(12 * workers)))
            measured = sorted(at for at in ended if end - 10 < at < end)
            return (len(measured) - 1) / (measured[-1] - measured[0])
        finally:
            cluster.kill_all()

    # Try up to three times, because other programs may be using the CPU during a measurement.
    for _ in range(3):
        one, eight = rate(1), rate(8)
        print(f"\n  {one:.1f} responses per second with one worker, {eight:.1f} with eight", flush=True)
        if eight / one > 7:
            return
    pytest.fail("Eight workers did not exceed seven times the throughput of one worker.")
