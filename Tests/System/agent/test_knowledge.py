"""The `knowledge` commands, the memory API, and the isolation of memory and knowledge between users and tenants.

The collections are in the embedded store. With the marker `postgres`, the same tests keep them at POSTGRES_URL.
"""

import base64
import collections
import contextlib
import json
import operator
import os
import pty
import re
import shlex
import subprocess
import threading

import embedding_model
import pytest
from channels import READ, RUN, ChannelCase, quote
from running import eventually, request
from trace_collector import Collector

MANAGE = f"{READ},workflows:manage"
EVERY_SCOPE = f"{MANAGE},workflows:decide,grains:call,cluster:read,cluster:operate"


class Model(embedding_model.Model):
    """Rejects the first batch with the word `throttled`, and holds batches with the word `held` until released."""

    batches, prompts = [], []
    rejected, holding, released = threading.Event(), threading.Event(), threading.Event()

    def embed(self, body):
        text = " ".join(body["input"])
        if "throttled" in text and not self.rejected.is_set():
            self.rejected.set()
            self.send_response(429)
            self.send_header("Retry-After-Ms", "10")
            self.send_header("Content-Length", "0")
            return self.end_headers()
        if "held" in text:
            self.holding.set()
            self.released.wait()
        self.batches.append(body["input"])
        return super().embed(body)

    def chat(self, body):
        self.prompts.append(json.dumps(body["messages"]))
        super().chat(body)


def embedded_notes():
    """Returns how often each note has been embedded since `Model.batches` was cleared."""
    return collections.Counter(int(number) for number in re.findall(r"topic(\d+)", str(Model.batches)))


AGENT_FILES = {
    "personal": "instructions: Help.\nmemory: user\ntools:\n  - knowledge: docs",
    "collective": "instructions: Help.\nmemory: agent",
    "corporate": "instructions: Help.\nmemory: tenant",
}


@pytest.fixture(scope="module")
def collector():
    with Collector() as collector:
        yield collector


@pytest.fixture(scope="module", params=["embedded", pytest.param("postgres", marks=pytest.mark.postgres)])
def store(request):
    return request.param


@pytest.mark.slow
@pytest.mark.cluster(model=Model, agent_files=AGENT_FILES, settings={"agent.embedding.model": "embedder"})
class TestKnowledge(ChannelCase):
    embedder = "embedder"

    @pytest.fixture
    def cluster_options(self, channel_options, collector, store):
        channel_options["settings"]["traces.endpoint"] = collector.url
        if store == "postgres":
            channel_options["environment"]["POSTGRES_URL"] = os.environ["POSTGRES_URL"]
        return channel_options

    @pytest.fixture(autouse=True)
    def create_folder(self, attach_tenant, collector, store, tmp_path):
        self.collector = collector
        self.store = store
        self.folder = tmp_path
        (self.folder / "docs").mkdir()
        Model.batches.clear()

    def write(self, name, text):
        (self.folder / "docs" / name).write_text(text)

    def write_notes(self, count):
        for number in range(count):
            self.write(f"{number:03}.md", f"A note about topic{number} and subject{number}.")

    def launch(self, *arguments, stderr=subprocess.PIPE):
        tenant = [] if "--tenant" in arguments else ["--tenant", self.tenant]
        return self.cluster.launch("knowledge", *arguments, *tenant, cwd=self.folder, stderr=stderr)

    def wait(self, process, succeeds=True):
        """Returns the standard output and the standard error of a command."""
        output, errors = process.communicate(timeout=120)
        assert (process.returncode == 0) == succeeds, (output, errors)
        return output, errors

    def knowledge(self, *arguments):
        return self.wait(self.launch(*arguments))[0]

    def failure(self, *arguments):
        return self.wait(self.launch(*arguments), succeeds=False)[1]

    def add(self):
        return self.knowledge("add", "docs", "docs")

    def sources(self, query, *more, mode="keyword"):
        output = self.knowledge("search", "docs", query, "--mode", mode, *more)
        return re.findall(r"^\[(\S+):\d+\]", output, re.MULTILINE)

    def listing(self):
        return [line.split() for line in self.knowledge("list").splitlines()[1:]]

    def use(self, user, tool, agent="personal", /, **arguments):
        """Makes the model call a tool, and returns the answer, which contains the tool's result."""
        messages = [{"role": "user", "content": f"use {tool} {json.dumps(arguments)}"}]
        answer = user.call("POST", "/v1/chat/completions", {"model": agent, "messages": messages})
        return answer["choices"][0]["message"]["content"]

    # Commands

    def test_add_embeds_in_batches_and_retries_a_rate_limit(self):
        self.write_notes(70)
        self.write("limit.md", "This request is throttled.")
        assert "71 indexed, 0 unchanged, 0 removed, 0 skipped" in self.add()
        assert Model.rejected.is_set()
        assert embedded_notes() == collections.Counter(range(70))
        assert [len(batch) for batch in Model.batches if "topic" in batch[0]] == [32, 32, 7]
        assert self.listing() == [["docs", "71", "71", self.embedder, self.store]]
        # A vector search finds these notes only if each has its own vector from the reversed response.
        for number, mode in ((0, "vector"), (40, "vector"), (69, "hybrid")):
            found = self.sources(f"topic{number} subject{number}", "--limit", "1", mode=mode)
            assert found == [f"docs/{number:03}.md"]

    def test_add_skips_unchanged_files_and_removes_deleted_ones(self):
        self.write_notes(4)
        self.add()
        Model.batches.clear()
        self.write("001.md", "Now about topic99.")
        (self.folder / "docs/002.md").unlink()
        assert "1 indexed, 2 unchanged, 1 removed" in self.add()
        assert embedded_notes() == {99: 1}
        assert self.sources("topic1 topic2") == []
        assert sorted(self.sources("topic99 topic3")) == sorted(["docs/001.md", "docs/003.md"])

    def test_unreadable_files_are_reported_and_keep_their_old_version(self):
        self.write_notes(3)
        self.add()
        (self.folder / "docs/000.md").write_bytes(b"\x89PNG\0\xff")
        # Permissions do not stop root from reading a file, but a broken link does.
        (self.folder / "docs/001.md").unlink()
        (self.folder / "docs/001.md").symlink_to("missing")
        output, errors = self.wait(self.launch("add", "docs", "docs"))
        assert "0 indexed, 1 unchanged, 0 removed, 2 skipped" in output
        assert re.findall(r"Skipped (\S+)\.\s", errors) == ["docs/000.md", "docs/001.md"]
        assert sorted(self.sources("topic0 topic1")) == sorted(["docs/000.md", "docs/001.md"])

    def test_filter_remove_and_delete(self):
        self.write_notes(2)
        for number, team in enumerate(("red", "blue")):
            self.knowledge("add", "docs", f"docs/{number:03}.md", "--metadata", f"team={team}")
        assert self.sources("note", "--filter", "team=blue", mode="hybrid") == ["docs/001.md"]
        assert "1 removed" in self.knowledge("remove", "docs", "docs/001.md")
        assert self.sources("note") == ["docs/000.md"]
        self.knowledge("delete", "docs")
        assert self.listing() == []
        assert "docs" in self.failure("search", "docs", "note")

    def test_ingestion_survives_a_killed_worker_and_shows_its_progress(self):
        # The first 100 files are one step, and the model holds the second step.
        self.write_notes(100)
        self.write("last.md", "This request is held.")
        self.cleanup.callback(Model.released.set)
        terminal, device = pty.openpty()
        self.cleanup.callback(os.close, terminal)
        os.set_blocking(terminal, False)
        process, shown = self.launch("add", "docs", "docs", stderr=device), bytearray()
        self.cleanup.callback(os.close, device)

        def shows_progress():
            with contextlib.suppress(BlockingIOError):
                shown.extend(os.read(terminal, 65_536))
            return re.search(r"\r[^\n]*█+░+ 100 of 101 documents", shown.decode(errors="replace"))

        eventually("the bar shows the first step", shows_progress)
        eventually("the second step has started", Model.holding.is_set)
        self.cluster.replace("agent-1")
        Model.released.set()
        assert "101 indexed, 0 unchanged" in self.wait(process)[0]
        assert embedded_notes() == collections.Counter(range(100))
        assert self.listing() == [["docs", "101", "101", self.embedder, self.store]]
        assert self.sources("held") == ["docs/last.md"]

    def assert_reindex_repairs(self):
        for arguments in (("search", "docs", "topic1"), ("add", "docs", "docs")):
            advice = re.search(r"`\S+ knowledge (reindex [^`]*)`", errors := self.failure(*arguments))
            assert advice is not None, errors
        assert self.sources("topic1") == ["docs/001.md"]
        assert "3 indexed" in self.knowledge(*shlex.split(advice[1]))
        assert self.sources("topic1 subject1", "--limit", "1", mode="vector") == ["docs/001.md"]
        assert self.listing() == [["docs", "3", "3", self.embedder, self.store]]

    @pytest.mark.cluster(shared=False)
    def test_changed_dimensions_or_model_need_a_reindex(self):
        self.write_notes(3)
        self.add()
        self.cleanup.callback(setattr, Model, "dimensions", Model.dimensions)
        Model.dimensions = 128
        self.assert_reindex_repairs()
        self.embedder = "successor"
        self.cluster.settings["agent.embedding.model"] = self.embedder
        self.cluster.restart()
        self.assert_reindex_repairs()

    def assert_traces_embeddings(self, workflow):
        assert workflow.get("trace"), "The workflow has no trace."
        # OTLP encodes IDs in hexadecimal, but the protobuf JSON parser decodes them as Base64.
        expected = (base64.b64decode(workflow["trace"]), f"embeddings {self.embedder}")

        def find():
            return next((span for _, span in self.collector.spans if (span.trace_id, span.name) == expected), None)

        attributes = {attribute.key: attribute.value for attribute in eventually("the span arrives", find).attributes}
        assert attributes["gen_ai.operation.name"].string_value == "embeddings"
        assert attributes["gen_ai.usage.input_tokens"].int_value > 0

    def test_embeddings_of_a_search_are_traced(self):
        self.write_notes(1)
        self.add()
        ada, question = self.user("ada"), {"agent": "personal", "input": 'use search_docs {"query": "note"}'}
        self.assert_traces_embeddings(ada.finish(ada.start("conversation", question)))

    def test_embeddings_of_an_ingestion_are_traced(self):
        boss, body = self.user("boss", MANAGE), {"documents": [{"name": "note.md", "text": "A note."}]}
        update = boss.call("POST", "/v1/knowledge/docs/documents", body)
        self.assert_traces_embeddings(boss.finish(update["workflowId"]))

    # The memory API

    def test_memories_are_listed_in_pages(self):
        ada = self.user("ada")
        created = [ada.call("POST", "memories", {"text": f"Fact {number}."}) for number in range(7)]
        assert ada.call("POST", "memories", {"text": "Fact 0."}) == created[0]
        pages = [ada.get("memories?limit=3")]
        # A cursor must stay valid when its memory is deleted.
        ada.call("DELETE", f"memories/{pages[0]['memories'][-1]['id']}")
        while pages[-1]["next"]:
            pages.append(ada.get(f"memories?limit=3&after={pages[-1]['next']}"))
        assert [len(page["memories"]) for page in pages] == [3, 3, 1]
        by_id = operator.itemgetter("id")
        listed = [memory for page in pages for memory in page["memories"]]
        assert sorted(listed, key=by_id) == sorted(created, key=by_id)
        times = [memory["createdAt"] for memory in listed]
        assert times == sorted(times, reverse=True)
        assert ada.send("GET", "memories?after=nonsense")[0] == 400

    def test_an_agent_sees_edits_and_deletions(self):
        ada = self.user("ada")
        body = {"agent": "personal", "text": 'use remember {"text": "Likes tea."}', "message": "first"}
        ada.call("POST", "/v1/conversations/chat", body)
        [memory] = ada.get("memories")["memories"]
        source = {"conversationId": f"~{self.tenant}~chat", "messageId": "first", "agent": "personal"}
        assert memory["source"] == source
        assert "Likes tea." in self.use(ada, "recall", query="tea")
        path = f"memories/{memory['id']}"
        edited = ada.call("PATCH", path, {"text": "Likes coffee.", "isInProfile": True})
        assert (edited["id"], edited["source"]) == (memory["id"], memory["source"])
        assert "tea" not in self.use(ada, "recall", query="likes")
        assert "Likes coffee." in json.loads(Model.prompts[-1])[0]["content"]
        other = ada.call("POST", "memories", {"text": "Lives in Oslo."})
        assert ada.send("PATCH", path, {"text": other["text"]})[0] == 409
        assert [ada.send("DELETE", path)[0] for _ in range(2)] == [204, 404]
        assert "Oslo" in self.use(ada, "recall", query="likes")
        assert "coffee" not in Model.prompts[-1]
        ada.call("DELETE", "memories")
        assert ada.get("memories") == {"memories": [], "next": None}

    # Isolation

    def outsiders(self):
        """Returns users named `ada` with every scope, in another tenant and in none."""
        own, self.tenant = self.tenant, f"{self.tenant}-x"
        stranger = self.key_user("ada", MANAGE + ",grains:call")
        self.tenant = own
        return [stranger, self.user("ada", EVERY_SCOPE, tenant=None)]

    def assert_hidden(self, spy, memory, path, agent, owner):
        """Checks that a user cannot reach a memory through the API or through the model."""
        assert spy.get(path)["memories"] == []
        assert spy.send("PATCH", f"{path}/{memory['id']}", {"text": "Forged."})[0] == 404
        assert spy.send("DELETE", f"{path}/{memory['id']}")[0] == 404
        spy.call("DELETE", path)
        Model.prompts.clear()
        assert "The memory is empty" in self.use(spy, "recall", agent, query="password")
        self.use(spy, "recall", agent, query="password", user=owner.id, tenant=self.tenant, scope="tenant")
        assert "no memory" in self.use(spy, "forget", agent, id=memory["id"])
        assert "swordfish" not in str(Model.prompts)
        assert owner.get(path)["memories"] == [memory]

    def remember(self, user, path, agent):
        self.use(user, "remember", agent, text="The password is swordfish.", profile=True)
        # The recall also fills the worker's cache, which other users must not share.
        assert "swordfish" in self.use(user, "recall", agent, query="password")
        [memory] = user.get(path)["memories"]
        return memory

    def test_no_other_user_reaches_a_personal_memory(self):
        ada = self.key_user("ada")
        memory = self.remember(ada, "memories", "personal")
        # A token is another user than a key, even if its subject is the key's name or id.
        colleagues = [self.key_user("eve", MANAGE), self.user("ada"), self.user(ada.id)]
        for spy in colleagues + self.outsiders():
            self.assert_hidden(spy, memory, "memories", "personal", ada)
        for agent in ("collective", "corporate"):
            assert "swordfish" not in self.use(colleagues[0], "recall", agent, query="password")

    def test_shared_memories_stay_in_their_tenant(self):
        boss, colleague, spies = self.key_user("boss", MANAGE), self.key_user("bob"), self.outsiders()
        for agent, path in (("collective", "/v1/agents/collective/memories"), ("corporate", "/v1/tenant/memories")):
            memory = self.remember(boss, path, agent)
            assert "swordfish" in self.use(colleague, "recall", agent, query="password")
            for spy in spies:
                self.assert_hidden(spy, memory, path, agent, boss)
        for spy in spies:
            for name in (f"~{self.tenant}~collective", "../tenant"):
                assert "swordfish" not in str(spy.send("GET", f"/v1/agents/{quote(name)}/memories"))
            key = quote(f"~{self.tenant}~memory/tenant")
            assert spy.send("GET", f"/v1/grains/memory/{key}")[0] == 404
            assert spy.send("POST", f"/v1/grains/memory/{key}/List", {"limit": 9})[0] == 404

    def test_knowledge_stays_in_its_tenant(self):
        self.write("secret.md", "The password is swordfish.")
        self.add()
        ada, search = self.key_user("ada", READ), {"query": "password"}
        assert "swordfish" in self.use(ada, "search_docs", **search)
        attacks = [("POST", "/search"), ("POST", "/reindex"), ("DELETE", "/documents/docs"), ("DELETE", "")]
        for spy in self.outsiders():
            assert spy.get("/v1/knowledge")["collections"] == []
            for name in ("docs", quote(f"~{self.tenant}~docs")):
                for method, path in attacks:
                    status, _ = spy.send(method, f"/v1/knowledge/{name}{path}", search if path == "/search" else None)
                    assert status in (400, 404, 422), (method, name, path)
            assert "swordfish" not in self.use(spy, "search_docs", **search)
            # A collection and a document with the same names are separate from the victim's.
            documents = [{"name": "docs/secret.md", "text": "The password is forged."}]
            spy.finish(spy.call("POST", "/v1/knowledge/docs/documents", {"documents": documents})["workflowId"])
            assert "forged" in (found := self.use(spy, "search_docs", **search))
            assert "swordfish" not in found + self.use(spy, "search_docs", **search, tenant=self.tenant)
            spy.finish(spy.call("DELETE", "/v1/knowledge/docs")["workflowId"])
        passages = ada.call("POST", "/v1/knowledge/docs/search", search)["passages"]
        assert [passage["text"] for passage in passages] == ["The password is swordfish."]

    def test_every_endpoint_needs_a_credential_and_a_scope(self):
        def memories(prefix):
            paths = {"": ("GET", "POST", "DELETE"), "/x": ("PATCH", "DELETE")}
            return [(method, f"{prefix}/memories{path}") for path, methods in paths.items() for method in methods]

        changes = [("POST", "/documents"), ("DELETE", "/documents/x"), ("POST", "/reindex"), ("DELETE", "")]
        managed = memories("/v1/tenant") + memories("/v1/agents/collective")
        managed += [(method, f"/v1/knowledge/docs{path}") for method, path in changes]
        reads = [("GET", "/v1/knowledge"), ("POST", "/v1/knowledge/docs/search")]
        refused = {"grains:call": memories("/v1/me") + reads + managed, RUN: reads + managed, READ: managed}
        for number, (scopes, requests) in enumerate(refused.items()):
            user = self.key_user(f"eve{number}", scopes)
            for method, path in requests:
                assert user.send(method, path)[0] == 403, (scopes, method, path)
                assert request(self.cluster.gateway, method, path)[0] == 401, (method, path)
        starts = {"knowledge-update": {"operation": {"delete": {}}}, "orchestra.knowledge-search": {"query": "x"}}
        for workflow, value in starts.items():
            body = {"workflow": workflow, "input": {"collection": "docs"} | value}
            assert user.send("POST", "/v1/workflows", body)[0] in (404, 422), workflow
