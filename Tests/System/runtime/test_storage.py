"""Tests state on disk, batch operations, deletion, backups and upgrades with real processes."""

import concurrent.futures
import contextlib
import itertools
import os
import random
import shutil
import signal
import threading
import time
import urllib.error
import urllib.request

import pytest
import scripted_model
from channels import READ, ChannelCase
from confluent_kafka import Producer
from running import DISCONNECTED, ROOT, eventually, fetch, free_ports, request, run

MANAGE = f"{READ},workflows:manage"

pytestmark = pytest.mark.cluster(model=scripted_model.Model, shared=False)


def each(function, items):
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        return list(pool.map(function, items))


def start(cluster, id, workflow="Tagged", **input):
    cluster.post("/v1/workflows", {"id": id, "workflow": workflow, "input": input})
    return id


def listed(cluster, query):
    def find():
        with contextlib.suppress(OSError):
            page = cluster.get(f"/v1/workflows?limit=1000&{query}")
            return not page.get("incomplete") and page

    return sorted(workflow["workflowId"] for workflow in eventually("the list is complete", find)["workflows"])


def restore(cluster, file):
    """Loads a backup into a cluster that has not run yet, and starts the cluster."""
    status, output = cluster.run("restore", file)
    assert status == 0, output
    cluster.start()


class TestDisk:
    @pytest.mark.cluster(settings={"silo.state.limit.bytes": 1 << 20})
    def test_state_beyond_the_cache_survives_damaged_stores(self, cluster):
        def store(number):
            attributes = {"group": str(number % 3), "parity": str(number % 2)}
            return start(cluster, f"w{number:03}", attributes=attributes, waits=True, padding=os.urandom(25_000).hex())

        ids = each(store, range(120))
        eventually("all have started", lambda: listed(cluster, "attributes=group:1,parity:0") == ids[4::6])
        stores = cluster.folder / "state" / "silo-1"

        def overwrite(path):
            with path.open("r+b") as file:
                for offset in range(100_000, path.stat().st_size - 4, 50_000):
                    file.seek(offset)
                    file.write(b"junk")

        cluster.restart()
        assert "Discarding the local store" not in cluster.logs()

        def damage():
            shutil.rmtree(stores / "0")
            os.truncate(stores / "1" / "state.sqlite", 200_000)
            overwrite(stores / "2" / "state.sqlite")

        cluster.restart(meanwhile=damage)
        assert "120 applied" in cluster.command(
            "workflow", "batch", "signal", "--signal", "go", "--value", "on", "--all"
        )
        assert {cluster.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in ids} == {"on 50000"}
        assert listed(cluster, "attributes=group:2&status=completed") == ids[2::3]
        assert "Discarding the local store" in cluster.logs()

    @pytest.mark.cluster(settings={"silo.disk.limit.bytes": 2 << 20})
    def test_deletion_works_on_a_full_silo(self, cluster):
        ids = [start(cluster, f"w{number}", attributes={}, waits=True, padding="x" * 100_000) for number in range(15)]
        eventually("all have started", lambda: len(listed(cluster, "")) == len(ids))

        def is_rejected():
            try:
                cluster.post(f"/v1/grains/blob/{time.monotonic_ns()}/Put", {"content": os.urandom(50_000).hex()})
            except urllib.error.HTTPError as error:
                with error:
                    return "silo.disk.limit.bytes" in error.read().decode()

        eventually("the silo is full", is_rejected)
        assert "A silo is full" in cluster.run("doctor")[1]
        assert "15 applied" in cluster.command("workflow", "batch", "delete", "--workflow", "Tagged")
        eventually("the silo accepts work", lambda: not is_rejected())

    def test_arguments_that_do_not_fit_delete_nothing(self, cluster):
        start(cluster, "w", attributes={"a": "2"}, waits=True)
        eventually("the workflow has started", lambda: listed(cluster, "attributes=a:2"))
        for arguments in (
            "delete conversation w",
            "delete tenant one --tenant other",
            "workflow batch delete --all --step x",
            "workflow batch delete --attribute a=1 --attribute a=2",
        ):
            assert cluster.run(*arguments.split())[0] != 0, arguments
        assert request(cluster.gateway, "DELETE", "/v1/conversations/w")[0] == 404
        assert request(cluster.gateway, "GET", "/v1/workflows?attributes=a:1,a:2")[0] == 400
        assert listed(cluster, "") == ["w"]

    @pytest.mark.cluster(settings={"silo.conversation.retention": "5s"})
    def test_idle_conversations_expire(self, cluster):
        cluster.post_events("/v1/conversations/chat", {"agent": "talker", "text": "Hello."})
        assert listed(cluster, "") == ["chat"]
        eventually("the conversation has expired", lambda: not listed(cluster, ""))


@pytest.mark.local_broker("searches the broker's files")
@pytest.mark.long
@pytest.mark.slow
@pytest.mark.cluster(
    silos=2,
    settings={"data.purge.time": "5m"},
    agent_files={"personal": "instructions: Help.\nmemory: user", "corporate": "instructions: Help.\nmemory: tenant"},
    shared=True,
)
class TestDeletion(ChannelCase):
    def places_of(self, marker):
        """Returns the files of the broker, the local stores and the blob store that contain a text."""
        found = set()
        for path in self.cluster.folder.rglob("*"):
            with contextlib.suppress(OSError):
                if "logs" not in path.parts and marker.encode() in path.read_bytes():
                    found.add(str(path.relative_to(self.cluster.folder)))
        return found

    def talk(self, user, name, marker):
        def say(id, agent, text):
            user.call("POST", f"/v1/conversations/{name}-{id}", {"agent": agent, "text": text})

        say("own", "personal", f'use remember {{"text": "{marker}", "profile": true}}')
        say("own", "personal", 'use recall {"query": "anything"}')
        say("shared", "corporate", f'use remember {{"text": "{marker}"}}')
        say("effect", "clerk", f"raise c{name} 5")
        user.finish(user.start("Tagged", {"attributes": {"note": marker}, "padding": marker + "x" * 800_000}))
        user.approval_of(user.start("ask-approval", {"details": marker}))

    def test_a_deleted_users_text_leaves_every_file(self):
        ada, bob, boss = self.user("ada"), self.user("bob"), self.user("boss", MANAGE)
        lead, hook = self.user("lead", f"{READ},workflows:decide", ["lead"]), self.receiver.hook()
        lead.subscribe("approval.*", url=hook.url)
        boss.subscribe("deletion.user")
        secret, kept = (f"marker{os.urandom(8).hex()}" for _ in range(2))
        self.talk(ada, "ada", secret)
        self.talk(bob, "bob", kept)
        hook.receive(2)
        eventually(
            "the text is everywhere",
            lambda: {p.split("/")[0] for p in self.places_of(secret)} == {"broker", "state", "blobs"},
        )

        assert bob.send("DELETE", "/v1/users/ada")[0] == 403
        deleted_at = time.monotonic()
        assert boss.finish(boss.call("DELETE", "/v1/users/ada")["workflowId"])["status"] == "completed"
        assert boss.get("/v1/workflows?owner=ada")["workflows"] == []
        assert boss.send("GET", "/v1/conversations/ada-own")[0] == 404
        assert [memory["text"] for memory in boss.get("/v1/tenant/memories")["memories"]] == [kept]
        assert ada.get("memories")["memories"] == []
        assert boss.receive(1)[0]["data"] == {"tenant": self.tenant, "user": "ada"}
        eventually("the inbox no longer has the text", lambda: secret not in str(lead.inbox()), 5)
        while (places := self.places_of(secret)) and time.monotonic() < deleted_at + 300:
            time.sleep(5)
        assert places == set()
        print(f"The text was gone after {time.monotonic() - deleted_at:.0f} s.")
        # The other user shows that the search can find a text, and that the cluster still has its data.
        assert {place.split("/")[0] for place in self.places_of(kept)} == {"broker", "state", "blobs"}
        assert kept in str(lead.inbox())
        assert kept in str(bob.get("/v1/conversations/bob-own"))

    def test_deletion_needs_the_scope_and_the_tenant(self):
        ada, boss, stranger = self.user("ada"), self.user("boss", MANAGE), self.user("boss", MANAGE, tenant="other")
        id = ada.start("Tagged", {"attributes": {"a": "b"}, "waits": True})
        eventually("the workflow has its attribute", lambda: boss.get("/v1/workflows?attributes=a:b")["workflows"])
        assert ada.send("DELETE", f"/v1/workflows/{id}")[0] == 403
        assert stranger.send("DELETE", f"/v1/workflows/{id}")[0] == 404
        assert stranger.send("DELETE", f"/v1/tenants/{self.tenant}")[0] == 404
        stranger.finish(stranger.call("DELETE", "/v1/users/ada")["workflowId"])
        batch = {"action": "delete", "filter": {"attributes": {"a": "b"}}}
        assert (
            stranger.finish(stranger.call("POST", "/v1/batches", batch)["workflowId"])["result"]["output"]["applied"]
            == 0
        )
        assert boss.call("POST", "/v1/batches", batch | {"dryRun": True}) == {"matched": 1}
        for typo in ({"state": "failed"}, {"status": ""}, {"status": ","}, {"owner": None}, {"attributes": {}}):
            assert boss.send("POST", "/v1/batches", batch | {"filter": typo})[0] == 400, typo
        assert boss.send("DELETE", f"/v1/workflows/{id}")[0] == 204
        assert ada.send("GET", f"/v1/workflows/{id}")[0] == 404
        id = ada.start("Tagged", {"attributes": {}})
        ada.finish(id)
        boss.finish(boss.call("DELETE", f"/v1/tenants/{self.tenant}")["workflowId"])
        assert ada.send("GET", f"/v1/workflows/{id}")[0] == 404


@pytest.mark.local_broker("restores into a data directory")
@pytest.mark.slow
class TestBackup:
    accounts = [f"a{number}" for number in range(40)]

    def transfer_until(self, stop, cluster, payers):
        while not stop.is_set():
            transfer = {"amount": random.randint(1, 10**6), "route": random.choices(self.accounts, k=19)}
            with contextlib.suppress(OSError):
                cluster.post(f"/v1/grains/account/{next(payers)}/Transfer", transfer)
                start(cluster, f"fan-{time.monotonic_ns()}", "FanOut", count=3)

    def balances(self, cluster):
        def read(account):
            with contextlib.suppress(urllib.error.HTTPError):
                return cluster.post(f"/v1/grains/account/{account}/Read", {})

        return [balance or 0 for balance in each(read, self.accounts)]

    def add_once(self, cluster):
        response = fetch(
            cluster.gateway, "POST", "/v1/grains/counter/c/Add", {"amount": 5}, {"Idempotency-Key": "once"}
        )
        return response.body.strip()

    def shift_schema_ids(self, cluster):
        """Registers another schema first, so that every schema gets a new id."""
        registry = f"127.0.0.1:{free_ports(1)[0]}"
        listen = ["--listen", "127.0.0.1:0", "--registry-listen", registry, "--admin-listen", "127.0.0.1:0"]
        broker = cluster.spawn("shifting-broker", "broker", *listen)

        def register():
            with contextlib.suppress(*DISCONNECTED):
                body = {"schema": '"int"'}
                return fetch(f"http://{registry}", "POST", "/subjects/other/versions", body, timeout=5).status == 200

        eventually("the registry has a schema", register)
        broker.send_signal(signal.SIGINT)
        broker.wait(60)

    def test_backup_under_load_is_restored_into_more_partitions(self, clusters, tmp_path):
        old = clusters.start(silos=3, partitions=16, model=scripted_model.Model)
        waiting = [start(old, f"w{number}", attributes={"kind": "waiting"}, waits=True) for number in range(20)]
        start(old, "large", attributes={}, waits=True, padding="x" * 900_000)
        assert self.add_once(old) == b"5"
        producer = Producer({"bootstrap.servers": old.places["kafka"]})
        producer.produce("workflow-start-events", b"This is no record.", b"junk")
        producer.flush()
        eventually("the junk is a dead letter", lambda: old.get("/v1/dead-letters"))
        stop, files = threading.Event(), [tmp_path / f"{number}.backup" for number in range(2)]
        # The accounts pay in turn, so that few transfers change every balance.
        payers = itertools.cycle(self.accounts)
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            senders = [pool.submit(self.transfer_until, stop, old, payers) for _ in range(4)]
            try:
                eventually("transfers are under way", lambda: all(self.balances(old)), 120)
                assert "1 blobs from 16 partitions" in old.command("backup", str(files[0]))
                old.kill("silo-2")
                old.command("backup", str(files[1]))
            finally:
                stop.set()
            for sender in senders:
                sender.result()
        old.kill_all()
        for file, partitions in zip(files, (64, 3), strict=True):
            new = clusters.create(partitions=partitions, model=scripted_model.Model)
            self.shift_schema_ids(new)
            restore(new, file)
            eventually(
                "the transfers add up", lambda new=new: any(found := self.balances(new)) and sum(found) == 0, 120
            )
            eventually(
                "the other workflows have ended", lambda new=new: not listed(new, "workflow=FanOut&status=running"), 120
            )
            assert listed(new, "workflow=FanOut&status=failed,suspended") == []
            assert sum(self.balances(new)) == 0
            assert self.add_once(new) == b"5"
            assert listed(new, "attributes=kind:waiting") == sorted(waiting)
            new.command("workflow", "batch", "signal", "--signal", "go", "--value", "on", "--workflow", "Tagged")
            assert {new.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in waiting} == {"on 0"}
            assert new.get("/v1/workflows/large?wait=30s")["result"]["output"] == "on 900000"
            # The replay must send the junk again, and not the record that now has its offset.
            [letter] = new.get("/v1/dead-letters")
            new.post(f"/v1/dead-letters/{letter['partition']}/{letter['offset']}/replay", {})
            letters = eventually("it fails again", lambda new=new: (found := new.get("/v1/dead-letters"))[1:] and found)
            assert [letter["key"] for letter in letters] == ["junk"] * 2
            status, output = run("restore", str(file), "--data-dir", str(new.folder))
            assert status != 0 and "already has records" in output, output
            new.kill_all()

    def test_a_damaged_backup_is_rejected_before_anything_is_written(self, cluster, tmp_path):
        file = tmp_path / "good.backup"
        cluster.get(f"/v1/workflows/{start(cluster, 'w', attributes={})}?wait=30s")
        (tmp_path / "good.backup.partial").write_text("unrelated")
        # A stopped local cluster can be backed up too.
        cluster.restart(meanwhile=lambda: cluster.command("backup", str(file)))
        assert "is intact" in run("restore", str(file), "--check")[1]
        assert file.stat().st_mode & 0o777 == 0o600
        assert [path.read_text() for path in tmp_path.glob("*.partial")] == ["unrelated"]
        good = file.read_bytes()
        flipped = [
            good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in (0, 20, 24, len(good) // 2, len(good) - 1)
        ]
        for contents in [b"", good[:-1], good[: len(good) // 2], good + b"x", *flipped]:
            (tmp_path / "bad.backup").write_bytes(contents)
            status, output = run("restore", str(tmp_path / "bad.backup"), "--data-dir", str(tmp_path / "new"))
            assert status == 1 and ("is damaged" in output or "is not a backup" in output), output
            assert not (tmp_path / "new").exists()


@pytest.mark.local_broker("starts nodes of its own")
class TestUpgrade:
    def launch(self, cluster, version, name):
        """Starts a silo that poses as a release with another compatibility version."""
        listen = ["--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0"]
        return cluster.add_node(name, "silo", *listen, environment={"PRETEND_VERSION": str(version)})

    def assert_refuses(self, cluster, *, version, name, reason):
        status = self.launch(cluster, version, name).wait(60)
        assert status != 0 and reason in cluster.log(name), cluster.log(name)

    def test_adjacent_versions_run_together_and_others_refuse(self, cluster):
        ids = [start(cluster, f"w{number}", attributes={}, waits=True) for number in range(20)]
        self.assert_refuses(cluster, version=5, name="skipper", reason="format 4 first")
        newer = self.launch(cluster, 4, "newer")
        eventually("the newer silo serves", lambda: "newer" in str(cluster.get("/v1/cluster/placement")))
        cluster.command("workflow", "batch", "signal", "--signal", "go", "--value", "on", "--all")
        assert {cluster.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in ids} == {"on 0"}
        self.assert_refuses(cluster, version=5, name="early", reason="silo-1 still runs")
        assert "early" not in str(cluster.get("/v1/cluster/placement"))
        # A rollback by one version reads what the newer one wrote.
        newer.terminate()
        newer.wait(60)
        cluster.restart()
        assert listed(cluster, "workflow=Tagged&status=completed") == sorted(ids)


@pytest.mark.local_broker("restores into a data directory")
class TestRecordedBackups:
    """Continues the work in a backup that an earlier build wrote, so that no stored format changes unnoticed."""

    folder = ROOT / "Tests/System/backups"
    options = {"model": scripted_model.Model, "agent_files": {"personal": "instructions: Help.\nmemory: user"}}

    def say(self, cluster, id, agent, text):
        return str(cluster.post_events(f"/v1/conversations/{id}", {"agent": agent, "text": text})[-1])

    def record(self, cluster, file):
        start(cluster, "waiting", attributes={"kind": "waiting"}, waits=True, padding="x" * 900_000)
        cluster.post("/v1/grains/account/ada/Transfer", {"amount": 7, "route": ["bob"]})
        self.say(cluster, "chat", "personal", 'use remember {"text": "The code word is oboe."}')
        self.say(cluster, "paid", "clerk", "raise paid 5")
        cluster.command("backup", str(file))

    def test_backup_of_a_development_version_is_refused(self, tmp_path):
        file = self.folder / "refused/format-1.backup"
        status, output = run("restore", str(file), "--data-dir", str(tmp_path))
        assert status != 0 and "data format 1" in output, output

    def test_recorded_work_continues(self, clusters):
        if name := os.environ.get("RECORD_BACKUP"):
            self.record(clusters.start(**self.options), self.folder / f"{name}.backup")
        files = sorted(self.folder.glob("*.backup"))
        assert files
        for file in files:
            cluster = clusters.create(**self.options)
            restore(cluster, file)
            assert listed(cluster, "attributes=kind:waiting") == ["waiting"]
            cluster.command("workflow", "signal", "waiting", "go", "on")
            assert cluster.get("/v1/workflows/waiting?wait=30s")["result"]["output"] == "on 900000"
            eventually("bob has the money", lambda c=cluster: c.post("/v1/grains/account/bob/Read", {}) == 7)
            assert "oboe" in self.say(cluster, "chat", "personal", 'use recall {"query": "code word"}')
            self.say(cluster, "again", "clerk", "raise paid 5")
            assert cluster.post("/v1/grains/counter/paid/Read", {}) == 5
