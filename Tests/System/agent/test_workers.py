"""Tests workers with real processes: scaling, draining, crashes, cancellation, flow control and external topics."""

import collections
import concurrent.futures
import json
import random
import re
import select
import signal
import subprocess
import sys
import threading
import time

import confluent_kafka
import confluent_kafka.admin
import pytest
import scripted_model
from cases import ClusterCase
from running import ROOT, eventually, request
from shared_kafka import client_settings


class Server(scripted_model.Model):
    """Holds the prompts that begin with "hold" until they are released, and limits those that begin with "limit"."""

    asked = collections.Counter()
    released = threading.Event()
    # The time at which the client closed the connection, by prompt.
    closed = {}
    capacity = threading.Semaphore(8)

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        prompt = body["messages"][-1]["content"]
        Server.asked[prompt] += 1
        while prompt.startswith("hold") and not Server.released.is_set():
            if select.select([self.connection], [], [], 0.05)[0]:
                Server.closed[prompt] = time.monotonic()
                self.close_connection = True
                return
        if prompt.startswith("limit"):
            if not Server.capacity.acquire(blocking=False):
                self.send_response(429)
                self.send_header("Content-Length", "0")
                self.end_headers()
                return
            time.sleep(0.2)
            Server.capacity.release()
        self.answer(body, ["done"], None)


@pytest.mark.cluster(model=Server, environment={"OPENAI_MODEL": "script"}, partitions=2)
class WorkerCase(ClusterCase):
    @pytest.fixture(autouse=True)
    def create_event_file(self, attach_cluster, tmp_path):
        # The activity writes only to a file with this extension.
        self.file = tmp_path / "job.events"
        self.file.touch()
        Server.released.clear()
        yield
        Server.released.set()

    def start(self, workflow, given):
        return self.cluster.post("/v1/workflows", {"workflow": workflow, "input": given})["workflowId"]

    def job(self, kind, seconds):
        return {"kind": kind, "seconds": seconds, "file": str(self.file)}

    def events(self, kind):
        return [line.split()[1:] for line in self.file.read_text().splitlines() if line.startswith(kind)]

    def end(self, name):
        return self.cluster.finish(name, seconds=300)

    def output(self, name):
        workflow = self.end(name)
        assert workflow["status"] == "completed", workflow
        return workflow["result"]["output"]

    def ask(self, prompt):
        return self.start("conversation", {"agent": "clerk", "input": prompt})

    def members(self):
        return self.cluster.get("/v1/cluster/members")["members"]

    def status(self, name):
        return next((member["status"] for member in self.members() if member["id"] == name), None)

    def metric(self, member, pattern):
        admin = re.findall(r"admin=(http://\S+)", self.cluster.log(member))[-1]
        return float(re.search(rf"^{pattern}\S* (\S+)$", request(admin, "GET", "/metrics").body, re.MULTILINE)[1])

    def workers(self):
        return self.cluster.get("/v1/agents")["pools"][0]["workers"]

    def add_worker(self, name):
        process = self.cluster.add_node(name, "agent", "--listen-node", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0")
        eventually(f"{name} has joined", lambda: name in self.workers())
        return process


@pytest.mark.long
@pytest.mark.slow
class TestScaling(WorkerCase):
    def test_adding_and_stopping_workers_repeats_no_model_call(self):
        prompts = [f"hold {number}" for number in range(20)]
        names = [self.ask(prompt) for prompt in prompts]
        eventually("the first calls are in flight", lambda: all(Server.asked[prompt] for prompt in prompts))
        added = [self.add_worker(f"extra-{number}") for number in range(3)]

        def used_workers():
            jobs = [self.start("RunJob", self.job("sleep", 0)) for _ in range(12)]
            return {self.end(name)["steps"][0]["worker"] for name in jobs}

        eventually("four workers share a topic that had two partitions", lambda: len(used_workers()) == 4)
        # A worker that was declared dead returns with a new generation, and its leases must be valid again.
        added[0].send_signal(signal.SIGSTOP)
        eventually("the paused worker is dead", lambda: self.status("extra-0") == "dead")
        added[0].send_signal(signal.SIGCONT)
        eventually("it is back", lambda: self.status("extra-0") == "alive" and len(used_workers()) == 4)
        prompts += [f"hold {number}" for number in range(20, 40)]
        names += [self.ask(prompt) for prompt in prompts[20:]]
        eventually("all calls are in flight", lambda: all(Server.asked[prompt] for prompt in prompts))
        for process in added:
            process.terminate()
        eventually("the draining workers have left the group", lambda: len(self.workers()) == 1, seconds=8)
        eventually("the first worker has taken over", lambda: used_workers() == {"agent-1"})
        Server.released.set()
        assert [self.output(name) for name in names] == ["done"] * 40
        assert [process.wait(30) for process in added] == [0, 0, 0]
        assert {Server.asked[prompt] for prompt in prompts} == {1}

    def test_cancellation_closes_the_connection_to_the_model(self):
        name = self.ask("hold until cancelled")
        eventually("the call is in flight", lambda: Server.asked["hold until cancelled"])
        self.cluster.post(f"/v1/workflows/{name}/cancel", {})
        cancelled = time.monotonic()
        closed = eventually("the connection is closed", lambda: Server.closed.get("hold until cancelled"))
        assert closed - cancelled < 1

    def test_cancellation_reaches_an_activity(self):
        name = self.start("RunJob", self.job("sleep", 200))
        eventually("the activity runs", lambda: self.events("start"))
        self.cluster.post(f"/v1/workflows/{name}/cancel", {})
        eventually("the activity has ended", lambda: self.events("end"), seconds=5)

    def test_concurrency_adapts_to_rate_limits(self):
        limit = 'orchestra_agent_concurrency_limit{[^}]*agent="clerk"'
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            names = list(pool.map(self.ask, [f"limit {number}" for number in range(150)]))
        eventually("the limit has dropped", lambda: self.metric("agent-1", limit) <= 32)
        assert [self.output(name) for name in names] == ["done"] * 150
        lowest = self.metric("agent-1", limit)
        eventually("it recovers", lambda: self.output(self.ask("hi")) and self.metric("agent-1", limit) > lowest + 5)
        assert self.metric("agent-1", 'orchestra_agent_queue_time_seconds_count{[^}]*agent="clerk"') > 150
        assert self.metric("agent-1", "orchestra_agent_backlog_tasks") == 0

    def test_only_a_task_that_blocks_a_shared_thread_is_reported(self):
        self.output(self.start("RunJob", self.job("thread", 2)))
        assert not re.search("blocking its thread.*job", self.cluster.log("agent-1"))
        self.output(self.start("RunJob", self.job("block", 2)))
        assert re.search("blocking its thread.*job", self.cluster.log("agent-1"))


@pytest.mark.cluster(shared=False)
class TestDoctor(WorkerCase):
    def test_doctor_explains_idle_workers(self):
        # These members simulate workers that may not add partitions.
        settings = client_settings(self.cluster.places["kafka"])
        topic = f"{self.cluster.prefix}agent-tasks.gpu"
        admin = confluent_kafka.admin.AdminClient(settings)
        admin.create_topics([confluent_kafka.admin.NewTopic(topic, 2, 1)])[topic].result()
        member = (
            "import confluent_kafka, json, sys\n"
            "consumer = confluent_kafka.Consumer(json.loads(sys.argv[1]))\n"
            f"consumer.subscribe(['{topic}'])\n"
            "while True: consumer.poll(1)"
        )
        for number in range(3):
            identity = {"group.id": f"{self.cluster.prefix}agents.gpu", "client.id": f"gpu-{number}"}
            process = subprocess.Popen([sys.executable, "-c", member, json.dumps(settings | identity)])
            self.cleanup.callback(process.wait)
            self.cleanup.callback(process.kill)
        advice = f"--alter --topic {topic} --partitions 3"
        eventually("doctor gives the command", lambda: advice in " ".join(self.cluster.run("doctor")[1].split()))


@pytest.mark.cluster(agents=2, shared=False)
class TestGrowth(WorkerCase):
    def test_new_partitions_are_assigned_if_the_leader_crashes_before_it_sees_them(self):
        admin = confluent_kafka.admin.AdminClient(client_settings(self.cluster.places["kafka"]))
        topic, workers = f"{self.cluster.prefix}agent-tasks", f"{self.cluster.prefix}agents.default"

        def assigned():
            group = admin.describe_consumer_groups([workers])[workers].result()
            return [len(member.assignment.topic_partitions) for member in group.members if member.assignment]

        eventually("each worker has a partition", lambda: assigned() == [1, 1])
        self.cluster.kill("agent-1")
        self.cluster.kill("agent-2")
        admin.create_partitions([confluent_kafka.admin.NewPartitions(topic, 4)])[topic].result()
        eventually("the new partitions are assigned", lambda: assigned() == [2, 2])
        for name in [self.start("RunJob", self.job("sleep", 0)) for _ in range(8)]:
            self.output(name)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.cluster(silos=2, partitions=4)
class TestCrashes(WorkerCase):
    def test_a_poison_task_fails_and_the_others_complete(self):
        slow = [self.start("RunJob", self.job("sleep", 2)) for _ in range(100)]
        poison = self.start("RunJob", self.job("trap", 0.2))
        failed = self.end(poison)
        assert failed["status"] == "failed", failed
        assert re.search(f'{poison}.*"job" has crashed its worker 5 times', failed["error"])
        assert failed["steps"][0]["attempts"] == 5
        for name in slow:
            self.output(name)
        assert [attempt for name, attempt in self.events("start") if name == poison] == list("12345")
        letters = self.cluster.get("/v1/dead-letters")
        assert [letter["code"] for letter in letters if letter["key"] == poison] == ["poisonMessage"]

    def test_a_series_of_poison_tasks_spares_long_tasks(self):
        long = [self.start("RunJob", self.job("sleep", 1_000)) for _ in range(3)]
        for _ in range(2):
            assert self.end(self.start("RunJob", self.job("trap", 0.2)))["status"] == "failed"
        for name in long:
            workflow = self.cluster.get(f"/v1/workflows/{name}")
            assert workflow["status"] == "running", (workflow["error"], self.events("start"))
            self.cluster.post(f"/v1/workflows/{name}/cancel", {})

    def test_an_activity_resumes_from_its_checkpoint(self):
        name = self.start("RunJob", self.job("pages", 0.3))

        def progress():
            steps = self.cluster.get(f"/v1/workflows/{name}").get("steps")
            return steps and steps[0].get("progress", "") >= "3"

        eventually("three pages are done", progress)
        self.cluster.kill("agent-1")
        assert self.output(name) == 2
        pages = [int(page) for _, page in self.events("page")]
        assert sorted(set(pages)) == list(range(10))
        assert len(pages) <= 11

    def test_concurrency_limit_holds_through_crashes(self):
        generator = random.Random(33)
        names = collections.defaultdict(list)
        for number in range(90):
            job = self.job("fail" if number % 10 == 0 else "sleep", 0.5)
            names[f"c{number % 3}"].append(self.start("Limited", {"customer": f"c{number % 3}", "job": job}))
        queue = self.cluster.get("/v1/queues/Limited/c0")
        assert len(queue["running"]) == 3
        assert len(queue["waiting"]) == queue["waitingCount"]
        for name in queue["running"][:1] + queue["waiting"][-2:]:
            self.cluster.post(f"/v1/workflows/{name}/cancel", {})
        for victim in ("silo-1", "agent-1", "silo-2", "silo-1"):
            count = len(self.events("start")) + generator.randint(3, 12)
            eventually("more jobs have started", lambda count=count: len(self.events("start")) >= min(count, 80), 120)
            self.cluster.replace(victim)
        for customer, ids in names.items():
            changes = []
            for workflow in map(self.end, ids):
                # A step is scheduled after the permit is granted, and ends before it is released.
                for step in workflow["steps"][1:]:
                    changes += [(step["queuedAt"], 1), (step["finishedAt"] or workflow["times"]["finishedAt"], -1)]
            running = [sum(change for _, change in sorted(changes)[: end + 1]) for end in range(len(changes))]
            assert max(running) == 3, customer
        eventually("all permits are released", lambda: self.cluster.get("/v1/queues") == {"queues": [], "next": None})


@pytest.mark.slow
@pytest.mark.cluster(
    agents=2, partitions=4, settings={"agent.mcp.python": f"{sys.executable} {ROOT}/Examples/Python/word_tools.py"}
)
class TestIntegration(WorkerCase):
    def test_a_python_tool_runs_as_an_activity(self):
        output = self.output(self.start("CallTool", {"text": "Grains keep state"}))
        assert output == {"words": 3, "longest": "Grains"}
        failed = self.end(self.start("CallTool", {"text": " "}))
        assert failed["errorCode"] == "activityFailed", failed

    @pytest.mark.local_broker("creates topics without a prefix, which all clusters would read")
    def test_external_topics(self):
        settings = client_settings(self.cluster.places["kafka"])
        admin = confluent_kafka.admin.AdminClient(settings)
        # The local broker creates the other topic, shop.visits, when the producer first writes to it.
        admin.create_topics([confluent_kafka.admin.NewTopic("helpdesk.tickets", 7, 1)])["helpdesk.tickets"].result()
        producer = confluent_kafka.Producer(settings)
        for number in range(30):
            key = None if number % 2 else bytes([255, number])
            producer.produce("helpdesk.tickets", json.dumps({"number": number, "unknown": 1}), key)
        for value in (b"\xff not JSON", b'{"number": "seven"}', None):
            producer.produce("helpdesk.tickets", value, b"bad")
        producer.produce("shop.visits", "intrusion", b"~acme~ada")
        for number in range(300):
            producer.produce("shop.visits", str(number), b"ada")
        producer.flush()
        eventually("visits arrive", lambda: self.cluster.post("/v1/grains/visits/ada/Read", {}))
        self.cluster.kill("agent-1")
        self.cluster.kill("agent-2")
        expected = [str(number) for number in range(300)]
        eventually("all visits have arrived", lambda: "299" in self.cluster.post("/v1/grains/visits/ada/Read", {}), 90)
        assert self.cluster.post("/v1/grains/visits/ada/Read", {}) == expected

        consumer = confluent_kafka.Consumer(settings | {"group.id": "test", "auto.offset.reset": "earliest"})
        self.cleanup.callback(consumer.close)
        consumer.subscribe(["helpdesk.verdicts"])
        verdicts = []
        eventually("30 verdicts", lambda: verdicts.extend(consumer.consume(100, 0.5)) or len(verdicts) >= 30, 90)
        assert sorted(json.loads(record.value())["number"] for record in verdicts) == list(range(30))

        def rejected():
            letters = [letter for letter in self.cluster.get("/v1/dead-letters") if letter["key"] == "bad"]
            return len({letter["reason"] for letter in letters}) == 3

        eventually("the invalid records are dead letters", rejected)
        producer.produce("shop.visits", "poison", b"trap")
        producer.flush()

        def rejected_keys():
            return {letter["key"] for letter in self.cluster.get("/v1/dead-letters")}

        eventually("the poison record is a dead letter", lambda: rejected_keys() >= {"bad", "~acme~ada", "trap"}, 150)

    def test_queries_and_signal_with_start_over_http(self):
        body = {"workflow": "Limited", "input": {"customer": "c", "job": self.job("sleep", 0)}, "signal": "s"}
        assert self.cluster.post("/v1/workflows/mine/signal-with-start", body)["workflowId"] == "mine"
        start, _ = self.output("mine")
        assert self.cluster.get("/v1/workflows/mine/queries/start") == start
