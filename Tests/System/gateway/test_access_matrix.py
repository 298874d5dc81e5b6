"""Tests access and deletion on every operation of the OpenAPI document, so that new routes are covered too.

Ada sends a different marker through each operation that takes a body. Other callers then try every operation on
everything that she has. Finally, she and her tenant are deleted, and the test searches for her markers.
"""

import collections
import contextlib
import json
import random
import re
import string
import time

import pytest
import route_table
from backups import backup_contents
from channels import DECIDE, RUN, ChannelCase
from route_table import RECEIVER, TEXT, Kept
from running import eventually

EVERYTHING = f"{DECIDE},workflows:manage,grains:call"
AGENT_FILES = {
    "ann": "instructions: I am Ann.",
    "bob": "instructions: I am Bob.",
    "debate": "team: groupChat\nmembers: [ann, bob]\nuntil: {maxMessages: 2, timeout: 1h}",
    "corporate": "instructions: Help.\nmemory: tenant",
}
INTRUSION = "intrusion"

pytestmark = [pytest.mark.slow, pytest.mark.cluster(shared=False, silos=2, agent_files=AGENT_FILES)]


class Resident:
    """Ada, her markers, and the ids of everything that she has."""

    def __init__(self, case):
        self.case, self.gateway = case, case.cluster.gateway
        self.user = case.user("ada", EVERYTHING, ["lead"])
        self.operations = route_table.operations(self.gateway)
        self.placeholders = {RECEIVER: case.receiver.hook().url}
        # The way in which each marker has entered the cluster, and what becomes of it.
        self.markers = {}
        self.ids = set()

    def marker(self, entrance, kept=Kept.FOR_USER):
        # Compression leaves a text without repetitions intact.
        text = "zq" + "".join(random.sample(string.ascii_lowercase + string.digits, 14))
        self.markers[text] = (entrance, kept)
        return text

    def entrances(self, text, *kinds):
        """Returns how the markers in a text have entered the cluster. `kinds` limits the search."""
        return {
            entrance for marker, (entrance, kept) in self.markers.items() if kept in (kinds or Kept) and marker in text
        }

    def move_in(self):
        self.create_resources()
        for operation in self.operations:
            if operation.takes_body and not operation.is_for_operators:
                self.plant(operation)
        self.plant_through_other_channels()
        workflows = self.user.get("/v1/workflows?limit=1000")["workflows"]
        self.ids |= {each["workflowId"].removeprefix(f"~{self.case.tenant}~") for each in workflows}
        self.ids |= {each["id"].removeprefix(f"~{self.case.tenant}~") for each in self.user.get("/v1/approvals")}

    def create_resources(self):
        """Creates what the paths of the examples name."""
        user = self.user
        for id, attributes in [("signalled", {}), ("batched", {"batch": "yes"})]:
            user.start("Tagged", {"attributes": attributes, "waits": True}, id=id)
        for id in ("asks", "reset"):
            user.approval_of(user.start("ask-approval", {"details": self.marker(f"the workflow {id}")}, id=id))
        colleague = self.case.user("carol")
        colleague.approval_of(colleague.start("ask-approval", {"details": "A refund."}, id="colleague"))
        user.finish(
            user.call("POST", "/v1/knowledge/notes/documents", {"documents": [{"name": "a", "text": "b"}]})[
                "workflowId"
            ]
        )
        webhook = {"topics": ["*"], "url": self.placeholders[RECEIVER]}
        for placeholder, path, body in [
            ("$SUBSCRIPTION", "/v1/me/subscriptions", webhook),
            ("$GROUP_SUBSCRIPTION", "/v1/groups/lead/subscriptions", webhook),
            ("$MEMORY", "/v1/me/memories", {"text": "A fact."}),
            ("$TENANT_MEMORY", "/v1/tenant/memories", {"text": "A fact."}),
            ("$AGENT_MEMORY", "/v1/agents/clerk/memories", {"text": "A fact."}),
        ]:
            self.placeholders[placeholder] = user.call("POST", path, body)["id"]
            self.ids.add(self.placeholders[placeholder])

    def plant(self, operation):
        example = operation.example
        url = operation.url([self.placeholders.get(value, value) for value in example.path] + ["a"] * 3)
        data = route_table.encode(example.body, self.placeholders | {TEXT: self.marker(operation.id, example.kept)})
        response = route_table.send(self.gateway, self.user.key, operation.method, url, data)
        assert response.status < 300, f"Add a valid request for {operation.id} to EXAMPLES: {response.body}"
        assert '"error"' not in response.body or '"error":null' in response.body, f"{operation.id}: {response.body}"
        with contextlib.suppress(ValueError, KeyError, TypeError, AttributeError):
            self.ids.add(json.loads(response.body)["id"].removeprefix(f"~{self.case.tenant}~"))

    def plant_through_other_channels(self):
        def say(id, agent, text, **more):
            self.user.call("POST", f"/v1/conversations/{id}", {"agent": agent, "text": text, **more})

        say("remembers", "corporate", f'use remember {{"text": "{self.marker("a memory tool")}"}}')
        say("acts", "courier", f'use deliver {{"parcel": "a", "note": "{self.marker("a tool call")}"}}')
        self.user.finish(self.user.start("Inflate", {"text": self.marker("a large result"), "times": 40_000}))
        socket = self.case.connect(self.user)
        socket.call("send", conversationId="socket", agent="clerk", text=self.marker("a WebSocket message"))
        socket.call("start", workflow="ask-approval", input={"details": self.marker("a WebSocket start")})
        eventually("all work has ended or waits for a person", self.is_idle)

    def is_idle(self):
        busy = self.user.get("/v1/workflows?status=running&limit=1000")["workflows"]
        steps = [step for each in busy for step in self.user.get(f"/v1/workflows/{each['workflowId']}")["steps"]]
        return all(step["kind"] in ("approval", "signal") for step in steps if step["status"] == "waiting")

    def candidates(self, parameter, prefixes=("",)):
        """Returns the values to try for a parameter of a path."""
        known = {
            "agent": ["clerk"], "group": ["lead"], "user": ["ada", f"~{self.case.tenant}~ada"],
            "name": ["notes", "go", self.case.tenant], "path": ["note.md"], "step": ["approve", "0"],
            "type": ["visits"], "key": ["page", f"~{self.case.tenant}~page"], "method": ["Read"],
            "workflow": ["Limited"], "identity": ["discord:1"],
            "index": ["1"], "sequence": ["1"], "partition": ["0"], "offset": ["0"],
        }  # fmt: skip
        return known.get(parameter) or [prefix + id for prefix in prefixes for id in sorted(self.ids)]

    def call_everything(self, user, operations, prefixes=("",)):
        """Calls operations on everything that Ada has, and yields each operation with a URL and its response."""
        for operation in operations:
            data = route_table.encode(operation.example.body, self.placeholders | {TEXT: INTRUSION})
            for url in operation.urls(lambda name: self.candidates(name, prefixes)):
                # A workflow with the id of a blob would refer to that blob, and keep it after Ada's deletion.
                if operation.method == "GET" or "blob_" not in url:
                    yield operation, url, route_table.send(self.gateway, user.key, operation.method, url, data)

    def read_everything(self, user):
        """Returns the body of every successful request that changes nothing, by URL."""
        reads = [each for each in self.operations if each.method == "GET"]
        found = {url: response.body for _, url, response in self.call_everything(user, reads) if response.status == 200}
        searches = [("/v1/knowledge/notes/search", {"query": "note"}), ("/v1/grains/visits/page/Read", {})]
        return found | {url: json.dumps(user.send("POST", url, body)) for url, body in searches}


class MatrixCase(ChannelCase):
    @pytest.fixture(autouse=True)
    def move_in(self, attach_tenant):
        self.boss = self.user("boss", EVERYTHING)
        self.boss.subscribe("approval.*", "workflow.*")
        self.ada = Resident(self)
        self.ada.move_in()

    def leaks_to(self, user, prefixes=("",)):
        """Tries every operation as a user, and returns the entrances of the markers that each one has revealed."""
        leaks = collections.defaultdict(set)
        for operation, url, response in self.ada.call_everything(user, self.ada.operations, prefixes):
            assert response.status < 500, f"{operation.method} {url}: {response.body}"
            if entrances := self.ada.entrances(response.body):
                leaks[repr(operation)] |= entrances
        return leaks

    def remains(self, *kinds):
        """Returns the entrances of the markers that the API or a new backup still has."""
        responses = [self.ada.read_everything(user) for user in (self.ada.user, self.boss)]
        return self.ada.entrances(str(responses), *kinds) | self.ada.entrances(backup_contents(self.cluster), *kinds)

    def delete(self, path, *kinds, expected=frozenset()):
        """Deletes a user or a tenant, and returns the entrances of the markers that remain of the given kinds."""
        deletion = self.boss.finish(self.boss.call("DELETE", path)["workflowId"])
        assert deletion["status"] == "completed", deletion
        # Related data is removed in the background, and a knowledge search keeps its passages for 30 seconds.
        end = time.monotonic() + 60
        while (remains := self.remains(*kinds)) != expected and time.monotonic() < end:
            pass
        return remains


class TestAccessMatrix(MatrixCase):
    def test_routes_obey_access_and_deletion(self):
        ada = self.ada
        before = ada.read_everything(ada.user)
        self.check_that_the_search_finds_the_markers(before)

        # Within a tenant, the id of a blob is the permission to read it.
        assert self.leaks_to(self.user("bob", RUN)) == {"GET /v1/blobs/{id}": {"upload"}}
        outsider = self.user("ada", EVERYTHING, ["lead"], tenant="other")
        assert self.leaks_to(outsider, prefixes=("", f"~{self.tenant}~")) == {}
        self.check_sockets([self.user("bob", RUN), outsider])
        self.check_administrator()
        self.check_revoked_key()

        after = ada.read_everything(ada.user)
        for url, body in before.items():
            assert ada.entrances(after.get(url, "")) >= ada.entrances(body), f"Another caller has changed {url}."
            if re.search("/v1/(workflows|conversations)/", url) and ada.entrances(body):
                assert after[url] == body, f"Another caller has changed {url}."

        assert self.delete("/v1/users/ada", Kept.NOWHERE, Kept.BRIEFLY, Kept.PRIVATELY, Kept.FOR_USER) == set()
        assert self.remains(Kept.FOR_TENANT) == {"decide", "knowledge.add"}
        assert self.delete(f"/v1/tenants/{self.tenant}", Kept.FOR_TENANT) == set()

    def check_that_the_search_finds_the_markers(self, responses):
        markers = self.ada.markers.values()
        brief = {entrance for entrance, kept in markers if kept == Kept.BRIEFLY}
        lasting = {entrance for entrance, kept in markers if kept != Kept.NOWHERE} - brief
        assert self.ada.entrances(backup_contents(self.cluster)) - brief == lasting
        assert self.ada.entrances(str(responses)) >= lasting

    def check_sockets(self, strangers):
        for stranger in strangers:
            socket = self.connect(stranger)
            for id in self.ada.ids:
                for kind, member in [("Workflow", "workflowId"), ("Conversation", "conversationId")]:
                    assert socket.refusal(f"follow{kind}", **{member: f"~{self.tenant}~{id}"}) or not self.exists(id), (
                        id
                    )

    def exists(self, id):
        """Returns whether Ada has a workflow. A stranger's request may have created one with an unused id."""
        status, workflow = self.boss.send("GET", f"/v1/workflows/{id}")
        return status == 200 and workflow["owner"] == "ada"

    def check_administrator(self):
        assert self.ada.entrances(str(self.ada.read_everything(self.boss)), Kept.PRIVATELY) == set()
        # A tenant's credential cannot have the scopes of an operator, whatever its token says.
        pretender = self.user("boss", f"{EVERYTHING},cluster:read,cluster:operate")
        for user in (self.boss, pretender):
            operations = [each for each in self.ada.operations if each.is_for_operators]
            assert {response.status for _, _, response in self.ada.call_everything(user, operations)} <= {401, 403}

    def check_revoked_key(self):
        revoked = self.key_user("ada", EVERYTHING)
        revoked.revoke()
        eventually("the key is revoked", lambda: revoked.send("GET", "/v1/me")[0] == 401)
        for operation in self.ada.operations:
            url = operation.urls(self.ada.candidates)[0]
            assert route_table.send(self.cluster.gateway, revoked.key, operation.method, url).status == 401, operation


@pytest.mark.cluster(settings={"extension.faulty.enabled": "true"})
class TestTheMatrixFindsMistakes(MatrixCase):
    def test_a_leaking_route_and_an_undeletable_copy_are_reported(self):
        self.ada.operations = [each for each in self.ada.operations if each.path.startswith("/faulty")]
        assert self.leaks_to(self.user("bob", RUN)).keys() == {"GET /faulty/outputs/{id}"}
        [hoarder] = [each.id for each in self.ada.operations if each.takes_body]
        assert self.delete("/v1/users/ada", Kept.FOR_USER, expected={hoarder}) == {hoarder}


@pytest.mark.local_broker("searches the broker's files")
@pytest.mark.long
@pytest.mark.cluster(settings={"data.purge.time": "5m"})
class TestPurge(MatrixCase):
    def entrances_by_folder(self):
        """Returns the entrances of the markers in the files of the broker, the local stores and the blob store."""
        found = collections.defaultdict(set)
        for path in self.cluster.folder.rglob("*"):
            with contextlib.suppress(OSError):
                if "logs" not in path.parts:
                    kinds = [kind for kind in Kept if kind != Kept.BY_APPLICATION]
                    if entrances := self.ada.entrances(path.read_bytes().decode("latin-1"), *kinds):
                        found[path.relative_to(self.cluster.folder).parts[0]] |= entrances
        return found

    def test_deleted_data_leaves_every_topic_store_and_blob(self):
        eventually(
            "the markers are everywhere", lambda: self.entrances_by_folder().keys() == {"broker", "state", "blobs"}
        )
        end = time.monotonic() + 300
        self.delete(f"/v1/tenants/{self.tenant}", Kept.FOR_TENANT)
        while self.entrances_by_folder() and time.monotonic() < end:
            # Each search reads all files.
            time.sleep(5)
        assert self.entrances_by_folder() == {}
