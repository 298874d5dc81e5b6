"""Tests attachments and large values on clusters of real processes.

The blobs are kept in a directory. If the variable WEED names SeaweedFS's `weed` program, they are kept in that S3
server instead. `make test-s3` runs the tests in that way.
"""

import concurrent.futures
import hashlib
import json
import os
import pathlib
import random
import re
import signal
import subprocess
import tempfile
import threading
import unittest
import urllib.error
import urllib.request
import uuid

import confluent_kafka
import scripted_model
from running import BINARY, ONE_OF_EACH, Cluster, eventually, options, run
from s3_server import S3Server
from shared_kafka import client_settings

MEGABYTE = 1_000_000
store = None


class Directories:
    """Blob stores in the subfolders of one folder. It has the same methods as `S3Server`."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)

    def settings(self, prefix):
        return {"blobs.url": self.folder / prefix}

    def sizes(self, prefix):
        try:
            return [path.stat().st_size for path in (self.folder / prefix).glob("*")]
        except FileNotFoundError:
            # A blob was deleted during the listing.
            return self.sizes(prefix)


class Model(scripted_model.Model):
    """A model that asks for the checksum of the blob that the last message mentions.

    The message `wait N` makes the tool wait N seconds. The message `hold` delays the response until `release` is set.
    """

    holding, release = threading.Event(), threading.Event()

    def script(self, messages):
        if messages[-1]["role"] == "tool":
            return [messages[-1]["content"]], None
        text = messages[-1]["content"]
        if text.startswith("hold"):
            Model.holding.set()
            Model.release.wait(120)
        arguments = {"blob": re.search(r"id (blob_[0-9a-f]{64})", text)[1]}
        if wait := re.match(r"wait (\d+)", text):
            arguments["seconds"] = int(wait[1])
        return [], {"name": "checksum", "arguments": json.dumps(arguments)}


def setUpModule():
    global store
    os.environ.update(OPENAI_BASE_URL=scripted_model.serve(Model) + "/v1", OPENAI_API_KEY="none", OPENAI_MODEL="script")
    if program := os.environ.get("WEED"):
        store = unittest.enterModuleContext(S3Server(program))
    else:
        store = Directories(unittest.enterModuleContext(tempfile.TemporaryDirectory()))


def random_bytes(size):
    """Returns bytes that cannot be compressed. They are the same for the same size."""
    return random.Random(size).randbytes(size)


def checksum(data):
    return f"{len(data)} {hashlib.sha256(data).hexdigest()}"


class User:
    """A user of a tenant, with a new API key."""

    def __init__(self, cluster, tenant):
        self.cluster = cluster
        arguments = ["--scopes", "workflows:run", "--tenant", tenant, "--data-dir", str(cluster.folder), "--json"]
        self.key = json.loads(cluster.command("keys", "create", f"user-{uuid.uuid4()}", *arguments))["key"]
        eventually("the gateway knows the key", lambda: self.send("/v1/models")[0] == 200)

    def send(self, path, body=None, media_type="application/json"):
        """Sends a GET request, or a POST request if there is a body. Returns the status, the body and the headers."""
        data = json.dumps(body).encode() if isinstance(body, dict) else body
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": media_type}
        try:
            response = urllib.request.urlopen(
                urllib.request.Request(self.cluster.gateway + path, data, headers), None, 120
            )
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read(), response.headers

    def call(self, path, body=None, media_type="application/json"):
        status, data, _ = self.send(path, body, media_type)
        assert status < 300, (status, data)
        return json.loads(data)

    def upload(self, data):
        return self.call("/v1/blobs", data, "application/octet-stream")["id"]

    def start(self, workflow, value):
        return self.call("/v1/workflows", {"workflow": workflow, "input": value})["workflowId"]

    def tell(self, conversation, text, blob, **more):
        """Sends an attachment to the archivist, and returns the status and the last event or the problem."""
        body = {"agent": "archivist", "text": text, "attachments": [blob], **more}
        status, data, _ = self.send(f"/v1/conversations/{conversation}", body)
        return status, json.loads(data.rsplit(b"data: ", 1)[-1])

    def workflow(self, id, wait="0s"):
        """Returns a workflow, or an empty dictionary while it does not exist or its silo is unavailable."""
        status, data, _ = self.send(f"/v1/workflows/{id}?wait={wait}")
        assert status in (200, 404, 503, 504), (status, data)
        return json.loads(data) if status == 200 else {}

    def output(self, id):
        def ended():
            workflow = self.workflow(id, wait="30s")
            return workflow.get("status") not in (None, "accepted", "running") and workflow

        workflow = eventually("the workflow has ended", ended, 180)
        assert workflow["status"] == "completed", (workflow["status"], workflow["error"])
        return workflow["result"]["output"]


class ClusterTestCase(unittest.TestCase):
    settings = {}

    @classmethod
    def setUpClass(cls):
        cls.prefix = cls.__name__
        cls.options = options(store.settings(cls.prefix) | {"silo.partitions": 4})
        cls.cluster = Cluster(*ONE_OF_EACH, *cls.options, *options(cls.settings | {"gateway.auth.mode": "required"}))
        cls.addClassCleanup(cls.cluster.stop)
        cls.user = User(cls.cluster, "acme")

    def stored_sizes(self):
        """Returns the sizes of the tenant's objects, as the store itself reports them."""
        return store.sizes(f"{self.prefix}/acme")

    def in_background(self, function, *arguments, **more):
        pool = concurrent.futures.ThreadPoolExecutor(1)
        self.addCleanup(pool.shutdown, wait=False)
        return pool.submit(function, *arguments, **more)


class BlobTests(ClusterTestCase):
    def kill_silo_and_worker(self):
        """Kills the only silo and the only worker. `up` then restarts them."""
        pids = self.cluster.pids()
        for name in ("silo-1", "agent-1"):
            os.kill(pids[name], signal.SIGKILL)

    def assert_records_are_small(self):
        """Reads all records in the cluster's topics, including those of aborted transactions."""
        consumer = confluent_kafka.Consumer(
            {
                **client_settings(self.cluster.places["kafka"]),
                "group.id": "sizes",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_uncommitted",
            }
        )
        self.addCleanup(consumer.close)
        listed = consumer.list_topics(timeout=30).topics
        topics = {name: topic for name, topic in listed.items() if name.startswith(self.cluster.prefix)}
        unread = {(name, partition) for name, topic in topics.items() for partition in topic.partitions}
        consumer.assign([confluent_kafka.TopicPartition(*place, confluent_kafka.OFFSET_BEGINNING) for place in unread])
        sizes = []
        while unread:
            record = consumer.poll(30)
            self.assertIsNotNone(record, f"Timed out reading {unread}.")
            if record.error():
                self.assertEqual(record.error().code(), confluent_kafka.KafkaError._PARTITION_EOF, record.error())
                unread.discard((record.topic(), record.partition()))
            else:
                parts = [record.key(), record.value(), *(part for header in record.headers() or [] for part in header)]
                sizes.append((sum(len(part or b"") for part in parts), record.topic()))
        self.assertGreater(len(sizes), 10)
        self.assertLessEqual(max(sizes)[0], MEGABYTE, max(sizes))

    def test_upload_and_download(self):
        data = random_bytes(3 * MEGABYTE)
        status, body, headers = self.user.send("/v1/blobs?name=page.html", data, "text/html; charset=utf-8")
        blob = json.loads(body)
        self.assertEqual(
            (status, blob["size"], blob["name"], blob["mediaType"]), (201, len(data), "page.html", "text/html")
        )
        status, body, headers = self.user.send(headers["Location"])
        self.assertEqual((status, checksum(body)), (200, checksum(data)))
        self.assertEqual((headers["Content-Type"], headers["Content-Disposition"]), ("text/html", "attachment"))
        self.assertEqual(self.user.call("/v1/blobs?name=page.html", data, "text/html")["id"], blob["id"])
        self.assertEqual(self.stored_sizes().count(len(data)), 1)
        self.assertEqual(self.user.send(f"/v1/blobs/{self.user.upload(b'')}")[:2], (200, b""))
        for missing in ("blob_" + "0" * 64, "..%2Fstore-id"):
            self.assertEqual(self.user.send(f"/v1/blobs/{missing}")[0], 404, missing)

    def test_tenants_cannot_read_each_others_blobs(self):
        data, stranger = b"The plans of Acme.", User(self.cluster, "globex")
        blob = self.user.upload(data)
        self.assertEqual(self.user.tell("own", "Check this.", blob)[1]["text"], checksum(data))
        self.assertEqual(stranger.send(f"/v1/blobs/{blob}")[0], 404)
        self.assertIn(stranger.send(f"/v1/blobs/~acme~{blob}")[0], (400, 403, 404))
        self.assertEqual(stranger.tell("attached", "Check this.", blob)[0], 404)
        # The model passes the id to the tool, which must not find the blob either.
        question = {"agent": "archivist", "input": f"Check the file with the id {blob}."}
        self.assertIn("There is no blob", stranger.output(stranger.start("conversation", question)))
        # An input that looks like a reference to the blob is an ordinary value.
        forged = json.dumps({"$blob": blob, "bytes": len(data)}, separators=(",", ":"))
        self.assertEqual(stranger.output(stranger.start("Inflate", {"text": forged, "times": 1})), forged)

    def test_large_attachment_reaches_the_tool_despite_crashes(self):
        data = random_bytes(20 * MEGABYTE)
        answer = self.in_background(self.user.tell, "crash", "wait 3", self.user.upload(data))

        def is_calling():
            steps = self.user.workflow("crash").get("steps", [])
            return any("checksum" in step["name"] and step["status"] != "completed" for step in steps)

        eventually("the tool is called", is_calling)
        self.assertFalse(answer.done())
        self.kill_silo_and_worker()
        status, event = answer.result(180)
        self.assertEqual((status, event.get("text")), (200, checksum(data)), event)
        self.assert_records_are_small()

    def test_large_input_and_result_survive_crashes(self):
        text = random_bytes(2_500_000).hex()
        workflow = self.user.start("Inflate", {"text": text, "times": 4})
        # The first activity has stored its result, which the second activity has yet to read.
        eventually("the result is stored", lambda: any(size > 4 * len(text) for size in self.stored_sizes()), 120)
        self.kill_silo_and_worker()
        self.assertEqual(checksum(self.user.output(workflow).encode()), checksum(text.encode() * 4))
        self.assert_records_are_small()

    def test_values_near_the_record_limit(self):
        """Each quote doubles in size whenever its text is encoded as JSON."""
        texts = ["x" * count for count in (250_000, 490_000, 690_000, 899_000)]
        for text in texts + ['"' * count for count in (110_000, 170_000, 340_000)]:
            with self.subTest(character=text[0], count=len(text)):
                result = self.user.output(self.user.start("Inflate", {"text": text, "times": 1}))
                self.assertEqual(checksum(result.encode()), checksum(text.encode()))
        self.assert_records_are_small()


class MaintenanceTests(ClusterTestCase):
    settings = {"silo.workflow.retention": "2s", "blobs.grace.period": "3s"}

    def doctor(self, *more):
        # Without a model, doctor has no round trip to make.
        return run("doctor", "--data-dir", str(self.cluster.folder), *self.options, "--set", "agent.model=local", *more)

    def test_blobs_are_deleted_after_their_last_reference(self):
        self.addCleanup(Model.release.set)
        data = random_bytes(1_000)
        blob = self.user.upload(data)
        question = {"agent": "archivist", "input": f"hold the file with the id {blob}"}
        conversation = self.user.start("conversation", question)
        self.assertTrue(Model.holding.wait(40))
        unused = self.user.upload(random_bytes(2_000))
        self.assertIn(2_000, self.stored_sizes())
        self.assertEqual(
            len(self.user.output(self.user.start("Inflate", {"text": "ab", "times": MEGABYTE}))), 2_000_000
        )
        # The oldest blob outlives the newer ones, because a running workflow refers to it.
        eventually("only the blob in use is left", lambda: self.stored_sizes() == [len(data)])
        self.assertEqual(self.user.send(f"/v1/blobs/{unused}")[0], 404)
        Model.release.set()
        self.assertEqual(self.user.output(conversation), checksum(data))
        eventually("the store is empty", lambda: not self.stored_sizes())
        self.assertEqual(self.user.send(f"/v1/blobs/{blob}")[0], 404)

    def test_doctor_fails_if_a_node_has_another_store(self):
        def report(text):
            status, output = self.doctor()
            return text in output and (status, output)

        status, output = eventually("all nodes have reported", lambda: report("All 3 running nodes share"))
        self.assertEqual(status, 0, output)
        places = self.cluster.places
        arguments = ["--seed", places["silos"][0], "--kafka", places["kafka"], "--registry", places["registry"]]
        arguments += options(store.settings("elsewhere") | {"silo.partitions": 4, "gateway.listen": "127.0.0.1:0"})
        node = subprocess.Popen(
            [BINARY, "gateway", "--node-id", "stray", "--data-dir", str(self.cluster.folder), *arguments],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env=self.cluster.environment,
        )
        self.addCleanup(node.wait)
        self.addCleanup(node.kill)
        status, output = eventually("the new node has reported", lambda: report("stray"))
        self.assertEqual(status, 1, output)
        self.assertRegex(output, r"(?m)^error +The nodes use 2 different blob stores: .*stray \(\S*elsewhere")

    @unittest.skipUnless(os.environ.get("WEED"), "This test needs an S3 server.")
    def test_doctor_reports_a_wrong_secret_key(self):
        wrong = store.settings(self.prefix) | {"blobs.s3.secret.key": "wrong-8d21c6f0"}
        status, output = run(
            "doctor", "--data-dir", str(self.cluster.folder), *options(wrong | {"agent.model": "local"})
        )
        self.assertEqual(status, 1, output)
        self.assertRegex(output, r"(?m)^error .*blob store.*SignatureDoesNotMatch")
        self.assertNotIn("wrong-8d21c6f0", output)


if __name__ == "__main__":
    unittest.main()
