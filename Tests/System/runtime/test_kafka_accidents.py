"""After Kafka data loss or misconfiguration, the cluster rejects work and reports recovery steps that succeed."""

import json
import os
import signal
import time
import uuid

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)
from running import DISCONNECTED, eventually, fetch, free_ports

PARTITIONS = 2
STARTS, CHANGELOG = "workflow-start-events", "orchestra.state"


def free_addresses(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


def request(address, path, body=None):
    """Returns the status, or 0 if there is no response, and the body as text."""
    try:
        response = fetch(f"http://{address}", "GET" if body is None else "POST", path, body, timeout=15)
    except DISCONNECTED:
        return 0, ""
    return response.status, response.body.decode()


def results(futures):
    return {key: future.result(30) for key, future in futures.items()}


@pytest.mark.local_broker("controls the broker's process and damages its data")
@pytest.mark.long
@pytest.mark.slow
class TestKafkaAccidents:
    """Each test has its own broker, silo and gateway. Workflows are scheduled for later, so they need no worker."""

    @pytest.fixture(autouse=True)
    def start_nodes(self, clusters):
        self.processes = {}
        self.kafka, registry, self.seed, self.gateway, self.silo = free_addresses(5)
        environment = {
            "ORCHESTRA_KAFKA_BOOTSTRAP_SERVERS": self.kafka,
            "ORCHESTRA_REGISTRY_URL": f"http://{registry}",
            "ORCHESTRA_BROKER_TRANSACTIONAL_ID_EXPIRATION": "3s",
        }
        self.cluster = clusters.create(partitions=PARTITIONS, environment=environment)
        self.spawn("broker", "broker", "--listen", self.kafka, "--registry-listen", registry)
        self.wait(lambda: request(registry, "/subjects")[0] == 200)
        self.admin = AdminClient({"bootstrap.servers": self.kafka, "log_level": 0})
        self.start()

    # Processes

    def spawn(self, name, *arguments):
        self.processes[name] = self.cluster.spawn(name, *arguments, folder=self.cluster.folder / name)

    def spawn_silo(self, name, listen, admin):
        self.spawn(name, "silo", "--node-id", name, "--listen", listen, "--admin-listen", admin, "--seed", self.seed)

    def spawn_nodes(self):
        self.spawn_silo("silo", self.seed, self.silo)
        self.spawn("gateway", "gateway", "--listen", self.gateway, "--seed", self.seed)

    def start(self):
        self.spawn_nodes()
        self.expect_ready()

    def stop(self):
        for name in ("gateway", "silo"):
            self.processes[name].terminate()
            self.processes[name].wait(30)

    def restart_after_exit(self):
        """Running nodes exit when a loss is accepted, so that their supervisor restarts them."""
        for name in ("gateway", "silo"):
            assert self.processes[name].wait(30) == 1
        self.start()

    def command(self, *arguments):
        return self.cluster.execute(*arguments, folder=self.cluster.folder / "tools")

    # Expectations

    def wait(self, condition):
        eventually("the cluster has the expected state", condition)

    def expect_ready(self):
        self.wait(lambda: all(request(node, "/health/ready")[0] == 200 for node in (self.silo, self.gateway)))

    def expect_refusal(self, advice, nodes=None):
        """Asserts that the readiness check and `doctor` report the advice, and that the gateway rejects work."""
        for node in nodes or (self.silo, self.gateway):
            self.wait(lambda node=node: (reply := request(node, "/health/ready"))[0] == 503 and advice in reply[1])
        assert request(self.gateway, "/v1/workflows", {"workflow": "summarize", "input": "x"})[0] == 503
        doctor = self.command("doctor")
        assert doctor.returncode == 1
        assert advice in doctor.stdout

    def expect_refusal_to_start(self, advice):
        self.spawn_nodes()
        assert self.processes["silo"].wait(30) == 2
        assert advice in self.cluster.log("silo")
        self.expect_refusal(advice, [self.gateway])
        self.stop()

    def recover(self, *arguments):
        result = self.command("recover", *arguments)
        assert result.returncode == 0, result.stdout + result.stderr

    def schedule(self, count, text="x"):
        later = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 3600))
        ids = [uuid.uuid4().hex for _ in range(count)]
        for name in ids:
            body = {"workflow": "summarize", "input": text, "id": name, "startAt": later}
            assert request(self.gateway, "/v1/workflows", body)[0] == 202
        return ids

    def statuses(self, ids):
        replies = [request(self.gateway, f"/v1/workflows/{name}") for name in ids]
        return {json.loads(body)["status"] if status == 200 else status for status, body in replies}

    # Accidents

    def delete(self, topic):
        results(self.admin.delete_topics([topic]))

    def configure(self, topic, name, value):
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        results(self.admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))

    def ends(self, topic):
        partitions = {TopicPartition(topic, number): OffsetSpec.latest() for number in range(PARTITIONS)}
        ends = results(self.admin.list_offsets(partitions))
        return [TopicPartition(topic, place.partition, end.offset) for place, end in ends.items()]

    def delete_records(self, topic):
        results(self.admin.delete_records(self.ends(topic)))

    def produce_garbage(self, topic, count):
        producer = Producer({"bootstrap.servers": self.kafka})
        for number in range(count * PARTITIONS):
            producer.produce(topic, b"garbage", partition=number % PARTITIONS)
        assert producer.flush(10) == 0

    def dead_letters(self):
        return sum(end.offset for end in self.ends("orchestra.dead-letters"))

    # Tests

    def test_a_start_topic_that_is_recreated_while_the_cluster_runs(self):
        before = self.schedule(10)
        self.delete(STARTS)
        self.expect_refusal(f"recover --accept-loss {STARTS}")
        results(self.admin.create_topics([NewTopic(STARTS, PARTITIONS, 1)]))
        self.expect_refusal("was deleted and created again")
        self.recover("--accept-loss", STARTS)
        self.restart_after_exit()
        assert self.statuses(before + self.schedule(4)) == {"scheduled"}

    def test_a_recreated_topic_that_grew_past_the_old_offsets_is_read_once_from_its_beginning(self):
        self.schedule(6)
        self.stop()
        self.delete(STARTS)
        results(self.admin.create_topics([NewTopic(STARTS, PARTITIONS, 1)]))
        self.produce_garbage(STARTS, 8)
        self.expect_refusal_to_start(f"recover --accept-loss {STARTS}")
        self.recover("--accept-loss", STARTS)
        self.start()
        self.wait(lambda: len(json.loads(request(self.gateway, "/v1/dead-letters")[1])) == 8 * PARTITIONS)
        self.stop()
        letters = self.dead_letters()
        self.recover("--accept-loss", STARTS)
        self.start()
        assert self.statuses(self.schedule(8)) == {"scheduled"}
        assert self.dead_letters() == letters

    def test_a_deleted_changelog_does_not_replay_its_inputs(self):
        lost = self.schedule(6)
        self.stop()
        self.delete(CHANGELOG)
        self.expect_refusal_to_start(f"recover --accept-loss {CHANGELOG}")
        self.recover("--accept-loss", CHANGELOG)
        self.start()
        assert self.statuses(self.schedule(4)) == {"scheduled"}
        assert self.statuses(lost) == {404}

    def test_a_changelog_with_retention(self):
        kept = self.schedule(6)
        self.configure(CHANGELOG, "cleanup.policy", "delete")
        self.expect_refusal("cleanup.policy=compact")
        self.configure(CHANGELOG, "cleanup.policy", "compact")
        self.expect_ready()
        assert self.statuses(kept) == {"scheduled"}
        self.configure(CHANGELOG, "cleanup.policy", "delete")
        self.delete_records(CHANGELOG)
        self.configure(CHANGELOG, "cleanup.policy", "compact")
        self.expect_refusal(f"recover --accept-loss {CHANGELOG}")
        self.recover("--accept-loss", CHANGELOG)
        self.restart_after_exit()
        assert self.statuses(kept) == {404}

    def test_added_partitions(self):
        kept = self.schedule(6)
        self.stop()
        results(self.admin.create_partitions([NewPartitions(name, 3) for name in (STARTS, CHANGELOG, "agent-tasks")]))
        self.expect_refusal_to_start(f"keep silo.partitions={PARTITIONS}")
        assert self.command("recover", "--accept-loss", STARTS).returncode != 0
        self.delete(STARTS)
        self.recover("--accept-loss", STARTS)
        self.start()
        assert self.statuses(kept + self.schedule(4)) == {"scheduled"}
        assert self.command("doctor").returncode == 0

    def test_a_replaced_registry(self):
        kept = self.schedule(6)
        self.stop()
        [registry] = free_addresses(1)
        self.cluster.environment["ORCHESTRA_REGISTRY_URL"] = f"http://{registry}"
        self.spawn("registry", "broker", "--no-kafka", "--registry-listen", registry)
        self.wait(lambda: request(registry, "/subjects")[0] == 200)
        self.expect_refusal_to_start("recover --restore-schemas")
        assert json.loads(request(registry, "/subjects")[1]) == []
        self.recover("--restore-schemas")
        self.start()
        assert self.statuses(kept + self.schedule(4)) == {"scheduled"}
        # The registry is replaced again while the cluster runs, and another schema takes the first id.
        self.processes["registry"].kill()
        self.processes["registry"].wait()
        self.spawn("shifted", "broker", "--no-kafka", "--registry-listen", registry)
        self.wait(lambda: request(registry, "/subjects/other/versions", {"schema": '"long"'})[0] == 200)
        self.expect_refusal("recover --restore-schemas")
        assert self.command("recover", "--restore-schemas").returncode != 0

    def test_stopped_partitions_are_reported(self):
        self.schedule(10)
        self.stop()
        self.produce_garbage(STARTS, 1)
        self.delete_records(STARTS)
        self.spawn_nodes()
        self.expect_refusal("silo.input.gaps=accept")
        self.stop()
        self.cluster.environment["ORCHESTRA_SILO_INPUT_GAPS"] = "accept"
        self.start()
        self.wait(lambda: self.command("doctor").returncode == 0)

    def test_normal_retention_and_a_lost_manifest_are_not_damage(self):
        kept = self.schedule(6)
        self.delete_records(STARTS)
        self.delete("orchestra.manifest")
        self.wait(lambda: "orchestra.manifest" in self.admin.list_topics(timeout=10).topics)
        self.processes["silo"].kill()
        self.stop()
        self.start()
        assert self.statuses(kept) == {"scheduled"}
        assert self.command("doctor").returncode == 0

    def test_a_start_that_is_too_large_for_the_changelog_fails_its_workflow(self):
        self.configure(CHANGELOG, "max.message.bytes", "20000")
        ids = self.schedule(1, os.urandom(50_000).hex())
        self.wait(lambda: self.statuses(ids) == {"failed"})
        assert "max.message.bytes" in request(self.gateway, f"/v1/workflows/{ids[0]}")[1]
        assert self.statuses(self.schedule(4)) == {"scheduled"}

    def test_a_fenced_silo_commits_nothing_after_its_transactional_id_expires(self):
        listen, other = free_addresses(2)
        self.spawn_silo("other", listen, other)
        self.wait(lambda: request(other, "/health/ready")[0] == 200)
        totals = {key: [] for key in range(6)}

        def add_to_each():
            for key, replies in totals.items():
                self.wait(lambda key=key, replies=replies: add(key, replies))

        def add(key, replies):
            status, body = request(self.gateway, f"/v1/grains/counter/k{key}/Add", {"amount": 1})
            if status == 200:
                replies.append(int(body))
            return status == 200

        add_to_each()
        self.processes["other"].send_signal(signal.SIGSTOP)
        try:
            add_to_each()
            # The paused silo has now been fenced. Kafka does not notify a client when its transactional ID expires.
            time.sleep(5)
        finally:
            self.processes["other"].send_signal(signal.SIGCONT)
        for _ in range(15):
            add_to_each()
            time.sleep(0.3)
        for replies in totals.values():
            assert replies == sorted(set(replies))
        assert "INVALID_PRODUCER_ID_MAPPING" in self.cluster.log("other")
