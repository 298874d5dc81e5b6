"""Tests attachments and large values on clusters of real processes.

The blobs are kept in a directory. With the marker `s3`, the same tests keep them in SeaweedFS, whose `weed` program the
variable WEED names. `make test-s3` runs the tests in that way.
"""

import concurrent.futures
import hashlib
import json
import os
import pathlib
import random
import re
import threading
import uuid

import confluent_kafka
import pytest
import scripted_model
from cases import ClusterCase
from running import eventually, fetch, options
from s3_server import S3Server
from shared_kafka import client_settings

MEGABYTE = 1_000_000
S3 = pytest.param("s3", marks=pytest.mark.s3)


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


@pytest.fixture(scope="module", params=["directory", S3])
def store(request, tmp_path_factory):
    if request.param == "s3":
        with S3Server(os.environ.get("WEED", "weed")) as server:
            yield server
    else:
        yield Directories(tmp_path_factory.mktemp("blobs"))


def random_bytes(size):
    """Returns bytes that cannot be compressed. They are the same for the same size."""
    return random.Random(size).randbytes(size)


def checksum(data):
    return f"{len(data)} {hashlib.sha256(data).hexdigest()}"


class User:
    """A user of a tenant, with a new API key."""

    def __init__(self, cluster, tenant):
        self.cluster = cluster
        self.key = cluster.create_key(f"user-{uuid.uuid4()}", "workflows:run", "--tenant", tenant)["key"]

    def send(self, path, body=None, media_type="application/json"):
        """Sends a GET request, or a POST request if there is a body. Returns the status, the body and the headers."""
        headers = {"Authorization": f"Bearer {self.key}", "Content-Type": media_type}
        return fetch(self.cluster.gateway, "GET" if body is None else "POST", path, body, headers, timeout=120)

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


@pytest.mark.cluster(model=Model, environment={"OPENAI_MODEL": "script"}, settings={"gateway.auth.mode": "required"})
class BlobCase(ClusterCase):
    """Gives each class its own part of the store."""

    @property
    def prefix(self):
        return type(self).__name__

    @pytest.fixture
    def cluster_options(self, store):
        return {"settings": store.settings(self.prefix)}

    @pytest.fixture(autouse=True)
    def attach_user(self, attach_cluster, store):
        self.store = store
        self.user = User(self.cluster, "acme")

    def stored_sizes(self):
        """Returns the sizes of the tenant's objects, as the store itself reports them."""
        return self.store.sizes(f"{self.prefix}/acme")

    def in_background(self, function, *arguments, **more):
        pool = concurrent.futures.ThreadPoolExecutor(1)
        self.cleanup.callback(pool.shutdown, wait=False)
        return pool.submit(function, *arguments, **more)


@pytest.mark.slow
class TestBlobs(BlobCase):
    def kill_silo_and_worker(self):
        """Kills the only silo and the only worker. `up` then restarts them."""
        for name in ("silo-1", "agent-1"):
            self.cluster.kill(name)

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
        self.cleanup.callback(consumer.close)
        listed = consumer.list_topics(timeout=30).topics
        topics = {name: topic for name, topic in listed.items() if name.startswith(self.cluster.prefix)}
        unread = {(name, partition) for name, topic in topics.items() for partition in topic.partitions}
        consumer.assign([confluent_kafka.TopicPartition(*place, confluent_kafka.OFFSET_BEGINNING) for place in unread])
        sizes = []
        while unread:
            record = consumer.poll(30)
            assert record is not None, f"Timed out reading {unread}."
            if record.error():
                assert record.error().code() == confluent_kafka.KafkaError._PARTITION_EOF, record.error()
                unread.discard((record.topic(), record.partition()))
            else:
                parts = [record.key(), record.value(), *(part for header in record.headers() or [] for part in header)]
                sizes.append((sum(len(part or b"") for part in parts), record.topic()))
        assert len(sizes) > 10
        assert max(sizes)[0] <= MEGABYTE, max(sizes)

    def test_upload_and_download(self):
        data = random_bytes(3 * MEGABYTE)
        status, body, headers = self.user.send("/v1/blobs?name=page.html", data, "text/html; charset=utf-8")
        blob = json.loads(body)
        assert (status, blob["size"], blob["name"], blob["mediaType"]) == (201, len(data), "page.html", "text/html")
        status, body, headers = self.user.send(headers["Location"])
        assert (status, checksum(body)) == (200, checksum(data))
        assert (headers["Content-Type"], headers["Content-Disposition"]) == ("text/html", "attachment")
        assert self.user.call("/v1/blobs?name=page.html", data, "text/html")["id"] == blob["id"]
        assert self.stored_sizes().count(len(data)) == 1
        assert self.user.send(f"/v1/blobs/{self.user.upload(b'')}")[:2] == (200, b"")
        for missing in ("blob_" + "0" * 64, "..%2Fstore-id"):
            assert self.user.send(f"/v1/blobs/{missing}")[0] == 404, missing

    def test_tenants_cannot_read_each_others_blobs(self):
        data, stranger = b"The plans of Acme.", User(self.cluster, "globex")
        blob = self.user.upload(data)
        assert self.user.tell("own", "Check this.", blob)[1]["text"] == checksum(data)
        assert stranger.send(f"/v1/blobs/{blob}")[0] == 404
        assert stranger.send(f"/v1/blobs/~acme~{blob}")[0] in (400, 403, 404)
        assert stranger.tell("attached", "Check this.", blob)[0] == 404
        # The model passes the id to the tool, which must not find the blob either.
        question = {"agent": "archivist", "input": f"Check the file with the id {blob}."}
        assert "There is no blob" in stranger.output(stranger.start("conversation", question))
        # An input that looks like a reference to the blob is an ordinary value.
        forged = json.dumps({"$blob": blob, "bytes": len(data)}, separators=(",", ":"))
        assert stranger.output(stranger.start("Inflate", {"text": forged, "times": 1})) == forged

    def test_large_attachment_reaches_the_tool_despite_crashes(self):
        data = random_bytes(20 * MEGABYTE)
        answer = self.in_background(self.user.tell, "crash", "wait 3", self.user.upload(data))

        def is_calling():
            steps = self.user.workflow("crash").get("steps", [])
            return any("checksum" in step["name"] and step["status"] != "completed" for step in steps)

        eventually("the tool is called", is_calling)
        assert not answer.done()
        self.kill_silo_and_worker()
        status, event = answer.result(180)
        assert (status, event.get("text")) == (200, checksum(data)), event
        self.assert_records_are_small()

    def test_large_input_and_result_survive_crashes(self):
        text = random_bytes(2_500_000).hex()
        workflow = self.user.start("Inflate", {"text": text, "times": 4})
        # The first activity has stored its result, which the second activity has yet to read.
        eventually("the result is stored", lambda: any(size > 4 * len(text) for size in self.stored_sizes()), 120)
        self.kill_silo_and_worker()
        assert checksum(self.user.output(workflow).encode()) == checksum(text.encode() * 4)
        self.assert_records_are_small()

    def test_values_near_the_record_limit(self, subtests):
        """Each quote doubles in size whenever its text is encoded as JSON."""
        texts = ["x" * count for count in (250_000, 490_000, 690_000, 899_000)]
        for text in texts + ['"' * count for count in (110_000, 170_000, 340_000)]:
            with subtests.test(character=text[0], count=len(text)):
                result = self.user.output(self.user.start("Inflate", {"text": text, "times": 1}))
                assert checksum(result.encode()) == checksum(text.encode())
        self.assert_records_are_small()


@pytest.mark.cluster(settings={"silo.workflow.retention": "2s", "blobs.grace.period": "3s"})
class TestMaintenance(BlobCase):
    def doctor(self, settings):
        # Without a model, doctor has no round trip to make.
        return self.cluster.run("doctor", *options(settings | {"agent.model": "local"}))

    def test_blobs_are_deleted_after_their_last_reference(self):
        self.cleanup.callback(Model.release.set)
        data = random_bytes(1_000)
        blob = self.user.upload(data)
        question = {"agent": "archivist", "input": f"hold the file with the id {blob}"}
        conversation = self.user.start("conversation", question)
        assert Model.holding.wait(40)
        unused = self.user.upload(random_bytes(2_000))
        assert 2_000 in self.stored_sizes()
        assert len(self.user.output(self.user.start("Inflate", {"text": "ab", "times": MEGABYTE}))) == 2_000_000
        # The oldest blob outlives the newer ones, because a running workflow refers to it.
        eventually("only the blob in use is left", lambda: self.stored_sizes() == [len(data)])
        assert self.user.send(f"/v1/blobs/{unused}")[0] == 404
        Model.release.set()
        assert self.user.output(conversation) == checksum(data)
        eventually("the store is empty", lambda: not self.stored_sizes())
        assert self.user.send(f"/v1/blobs/{blob}")[0] == 404

    def test_doctor_fails_if_a_node_has_another_store(self):
        def report(text):
            status, output = self.doctor(self.store.settings(self.prefix))
            return text in output and (status, output)

        status, output = eventually("all nodes have reported", lambda: report("All 3 running nodes share"))
        assert status == 0, output
        settings = self.store.settings("elsewhere") | {"gateway.listen": "127.0.0.1:0"}
        self.cluster.add_node("stray", "gateway", *options(settings))
        status, output = eventually("the new node has reported", lambda: report("stray"))
        assert status == 1, output
        assert re.search(r"(?m)^error +The nodes use 2 different blob stores: .*stray \(\S*elsewhere", output)

    @pytest.mark.parametrize("store", [S3], indirect=True)
    def test_doctor_reports_a_wrong_secret_key(self):
        wrong = self.store.settings(self.prefix) | {"blobs.s3.secret.key": "wrong-8d21c6f0"}
        status, output = self.doctor(wrong)
        assert status == 1, output
        assert re.search(r"(?m)^error .*blob store.*SignatureDoesNotMatch", output)
        assert "wrong-8d21c6f0" not in output
