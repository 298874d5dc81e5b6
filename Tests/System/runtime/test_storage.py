"""Tests state on disk, batch operations, deletion, backups and upgrades with real processes."""

import concurrent.futures
import contextlib
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.request

import scripted_model
from channels import READ, ChannelCase, request
from confluent_kafka import Producer
from running import BINARY, ONE_OF_EACH, Cluster, eventually, options, run
from shared_kafka import needs_local_broker

MANAGE = f"{READ},workflows:manage"


def setUpModule():
    os.environ.update(OPENAI_BASE_URL=scripted_model.serve() + "/v1", OPENAI_API_KEY="none")


def each(function, items):
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        return list(pool.map(function, items))


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def start(cluster, id, workflow="Tagged", **input):
    cluster.post("/v1/workflows", {"id": id, "workflow": workflow, "input": input})
    return id


def listed(cluster, query):
    def find():
        with contextlib.suppress(OSError):
            page = cluster.get(f"/v1/workflows?limit=1000&{query}")
            return not page.get("incomplete") and page

    return sorted(workflow["workflowId"] for workflow in eventually("the list is complete", find)["workflows"])


def command(cluster, *arguments):
    return cluster.command(*arguments, "--data-dir", str(cluster.folder))


def logs(cluster):
    return "".join(path.read_text(errors="replace") for path in (cluster.folder / "logs").iterdir())


class StorageCase(unittest.TestCase):
    def cluster(self, settings, sizes=ONE_OF_EACH, **more):
        cluster = Cluster(*sizes, *options({"silo.partitions": 4} | settings), **more)
        self.addCleanup(cluster.stop)
        return cluster


class DiskTests(StorageCase):
    def test_state_beyond_the_cache_survives_damaged_stores(self):
        cluster = self.cluster({"silo.state.limit.bytes": 1 << 20})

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
        self.assertNotIn("Discarding the local store", logs(cluster))

        def damage():
            shutil.rmtree(stores / "0")
            os.truncate(stores / "1" / "state.sqlite", 200_000)
            overwrite(stores / "2" / "state.sqlite")

        cluster.restart(meanwhile=damage)
        self.assertIn(
            "120 applied", command(cluster, "workflow", "batch", "signal", "--signal", "go", "--value", "on", "--all")
        )
        self.assertEqual({cluster.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in ids}, {"on 50000"})
        self.assertEqual(listed(cluster, "attributes=group:2&status=completed"), ids[2::3])
        self.assertIn("Discarding the local store", logs(cluster))

    def test_deletion_works_on_a_full_silo(self):
        cluster = self.cluster({"silo.disk.limit.bytes": 2 << 20})
        ids = [start(cluster, f"w{number}", attributes={}, waits=True, padding="x" * 100_000) for number in range(15)]
        eventually("all have started", lambda: len(listed(cluster, "")) == len(ids))

        def is_rejected():
            try:
                cluster.post(f"/v1/grains/blob/{time.monotonic_ns()}/Put", {"content": os.urandom(50_000).hex()})
            except urllib.error.HTTPError as error:
                with error:
                    return "silo.disk.limit.bytes" in error.read().decode()

        eventually("the silo is full", is_rejected)
        self.assertIn("A silo is full", run("doctor", "--data-dir", str(cluster.folder))[1])
        self.assertIn("15 applied", command(cluster, "workflow", "batch", "delete", "--workflow", "Tagged"))
        eventually("the silo accepts work", lambda: not is_rejected())

    def test_arguments_that_do_not_fit_delete_nothing(self):
        cluster = self.cluster({})
        start(cluster, "w", attributes={"a": "2"}, waits=True)
        eventually("the workflow has started", lambda: listed(cluster, "attributes=a:2"))
        for arguments in (
            "delete conversation w",
            "delete tenant one --tenant other",
            "workflow batch delete --all --step x",
            "workflow batch delete --attribute a=1 --attribute a=2",
        ):
            self.assertNotEqual(run(*arguments.split(), "--data-dir", str(cluster.folder))[0], 0, arguments)
        self.assertEqual(request(cluster.gateway, "DELETE", "/v1/conversations/w")[0], 404)
        self.assertEqual(request(cluster.gateway, "GET", "/v1/workflows?attributes=a:1,a:2")[0], 400)
        self.assertEqual(listed(cluster, ""), ["w"])

    def test_idle_conversations_expire(self):
        cluster = self.cluster({"silo.conversation.retention": "10s"})
        cluster.post_events("/v1/conversations/chat", {"agent": "talker", "text": "Hello."})
        self.assertEqual(listed(cluster, ""), ["chat"])
        eventually("the conversation has expired", lambda: not listed(cluster, ""))


@needs_local_broker("searches the broker's files")
class DeletionTests(ChannelCase):
    silos = 2
    settings = {"data.purge.time": "5m"}
    agent_files = {"personal": "instructions: Help.\nmemory: user", "corporate": "instructions: Help.\nmemory: tenant"}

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

        self.assertEqual(bob.send("DELETE", "/v1/users/ada")[0], 403)
        deleted_at = time.monotonic()
        self.assertEqual(boss.finish(boss.call("DELETE", "/v1/users/ada")["workflowId"])["status"], "completed")
        self.assertEqual(boss.get("/v1/workflows?owner=ada")["workflows"], [])
        self.assertEqual(boss.send("GET", "/v1/conversations/ada-own")[0], 404)
        self.assertEqual([memory["text"] for memory in boss.get("/v1/tenant/memories")["memories"]], [kept])
        self.assertEqual(ada.get("memories")["memories"], [])
        self.assertEqual(boss.receive(1)[0]["data"], {"tenant": self.tenant, "user": "ada"})
        eventually("the inbox no longer has the text", lambda: secret not in str(lead.inbox()), 5)
        while (places := self.places_of(secret)) and time.monotonic() < deleted_at + 300:
            time.sleep(5)
        self.assertEqual(places, set())
        print(f"The text was gone after {time.monotonic() - deleted_at:.0f} s.")
        # The other user shows that the search can find a text, and that the cluster still has its data.
        self.assertEqual({place.split("/")[0] for place in self.places_of(kept)}, {"broker", "state", "blobs"})
        self.assertIn(kept, str(lead.inbox()))
        self.assertIn(kept, str(bob.get("/v1/conversations/bob-own")))

    def test_deletion_needs_the_scope_and_the_tenant(self):
        ada, boss, stranger = self.user("ada"), self.user("boss", MANAGE), self.user("boss", MANAGE, tenant="other")
        id = ada.start("Tagged", {"attributes": {"a": "b"}, "waits": True})
        eventually("the workflow has its attribute", lambda: boss.get("/v1/workflows?attributes=a:b")["workflows"])
        self.assertEqual(ada.send("DELETE", f"/v1/workflows/{id}")[0], 403)
        self.assertEqual(stranger.send("DELETE", f"/v1/workflows/{id}")[0], 404)
        self.assertEqual(stranger.send("DELETE", f"/v1/tenants/{self.tenant}")[0], 404)
        stranger.finish(stranger.call("DELETE", "/v1/users/ada")["workflowId"])
        batch = {"action": "delete", "filter": {"attributes": {"a": "b"}}}
        self.assertEqual(
            stranger.finish(stranger.call("POST", "/v1/batches", batch)["workflowId"])["result"]["output"]["applied"], 0
        )
        self.assertEqual(boss.call("POST", "/v1/batches", batch | {"dryRun": True}), {"matched": 1})
        for typo in ({"state": "failed"}, {"status": ""}, {"status": ","}, {"owner": None}, {"attributes": {}}):
            self.assertEqual(boss.send("POST", "/v1/batches", batch | {"filter": typo})[0], 400, typo)
        self.assertEqual(boss.send("DELETE", f"/v1/workflows/{id}")[0], 204)
        self.assertEqual(ada.send("GET", f"/v1/workflows/{id}")[0], 404)
        id = ada.start("Tagged", {"attributes": {}})
        ada.finish(id)
        boss.finish(boss.call("DELETE", f"/v1/tenants/{self.tenant}")["workflowId"])
        self.assertEqual(ada.send("GET", f"/v1/workflows/{id}")[0], 404)


@needs_local_broker("restores into a data directory")
class BackupTests(StorageCase):
    accounts = [f"a{number}" for number in range(40)]

    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def transfer_until(self, stop, cluster):
        while not stop.is_set():
            route = random.choices(self.accounts, k=20)
            with contextlib.suppress(OSError):
                cluster.post(
                    f"/v1/grains/account/{route[0]}/Transfer", {"amount": random.randint(1, 10**6), "route": route[1:]}
                )
                start(cluster, f"fan-{time.monotonic_ns()}", "FanOut", count=3)

    def balances(self, cluster):
        def read(account):
            with contextlib.suppress(urllib.error.HTTPError):
                return cluster.post(f"/v1/grains/account/{account}/Read", {})

        return [balance or 0 for balance in each(read, self.accounts)]

    def add_once(self, cluster):
        headers = {"Content-Type": "application/json", "Idempotency-Key": "once"}
        call = urllib.request.Request(f"{cluster.gateway}/v1/grains/counter/c/Add", b'{"amount": 5}', headers)
        with urllib.request.urlopen(call, timeout=60) as answer:
            return answer.read().strip()

    def restore(self, file, settings):
        folder = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-system-"))
        self.shift_schema_ids(folder)
        status, output = run("restore", str(file), "--data-dir", str(folder), *options(settings))
        self.assertEqual(status, 0, output)
        return self.cluster(settings, folder=folder)

    def shift_schema_ids(self, folder):
        """Registers another schema first, so that every schema gets a new id."""
        with subprocess.Popen(
            [BINARY, "broker", "--data-dir", folder, "--log-level", "info", "--listen", "127.0.0.1:0",
             "--registry-listen", f"127.0.0.1:{(port := free_port())}", "--admin-listen", "127.0.0.1:0"],
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        ) as broker:  # fmt: skip
            call = urllib.request.Request(
                f"http://127.0.0.1:{port}/subjects/other/versions",
                b'{"schema": "\\"int\\""}',
                {"Content-Type": "application/json"},
            )

            def register():
                with contextlib.suppress(OSError), urllib.request.urlopen(call, timeout=5):
                    return True

            try:
                eventually("the registry has a schema", register)
            finally:
                broker.send_signal(signal.SIGINT)

    def test_backup_under_load_is_restored_into_more_partitions(self):
        old = self.cluster({"silo.partitions": 16}, ("--silos", "3", "--agents", "1", "--gateways", "1"))
        waiting = [start(old, f"w{number}", attributes={"kind": "waiting"}, waits=True) for number in range(20)]
        start(old, "large", attributes={}, waits=True, padding="x" * 900_000)
        self.assertEqual(self.add_once(old), b"5")
        producer = Producer({"bootstrap.servers": old.places["kafka"]})
        producer.produce("workflow-start-events", b"This is no record.", b"junk")
        producer.flush()
        eventually("the junk is a dead letter", lambda: old.get("/v1/dead-letters"))
        stop, files = threading.Event(), [self.folder / f"{number}.backup" for number in range(2)]
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            senders = [pool.submit(self.transfer_until, stop, old) for _ in range(4)]
            try:
                eventually("transfers are under way", lambda: all(self.balances(old)))
                self.assertIn("1 blobs from 16 partitions", command(old, "backup", str(files[0])))
                os.kill(old.pids()["silo-2"], signal.SIGKILL)
                command(old, "backup", str(files[1]))
            finally:
                stop.set()
            for sender in senders:
                sender.result()
        for file, partitions in zip(files, (64, 3), strict=True):
            new = self.restore(file, {"silo.partitions": partitions})
            eventually(
                "the transfers add up", lambda new=new: any(found := self.balances(new)) and sum(found) == 0, 120
            )
            eventually(
                "the other workflows have ended", lambda new=new: not listed(new, "workflow=FanOut&status=running"), 120
            )
            self.assertEqual(listed(new, "workflow=FanOut&status=failed,suspended"), [])
            self.assertEqual(sum(self.balances(new)), 0)
            self.assertEqual(self.add_once(new), b"5")
            self.assertEqual(listed(new, "attributes=kind:waiting"), sorted(waiting))
            command(new, "workflow", "batch", "signal", "--signal", "go", "--value", "on", "--workflow", "Tagged")
            self.assertEqual({new.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in waiting}, {"on 0"})
            self.assertEqual(new.get("/v1/workflows/large?wait=30s")["result"]["output"], "on 900000")
            # The replay must send the junk again, and not the record that now has its offset.
            [letter] = new.get("/v1/dead-letters")
            new.post(f"/v1/dead-letters/{letter['partition']}/{letter['offset']}/replay", {})
            letters = eventually("it fails again", lambda new=new: (found := new.get("/v1/dead-letters"))[1:] and found)
            self.assertEqual([letter["key"] for letter in letters], ["junk"] * 2)
            status, output = run("restore", str(file), "--data-dir", str(new.folder))
            self.assertTrue(status != 0 and "already has records" in output, output)

    def test_a_damaged_backup_is_rejected_before_anything_is_written(self):
        cluster, file = self.cluster({}), self.folder / "good.backup"
        cluster.get(f"/v1/workflows/{start(cluster, 'w', attributes={})}?wait=30s")
        (self.folder / "good.backup.partial").write_text("unrelated")
        # A stopped local cluster can be backed up too.
        cluster.restart(meanwhile=lambda: command(cluster, "backup", str(file)))
        self.assertIn("is intact", run("restore", str(file), "--check")[1])
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        self.assertEqual([path.read_text() for path in self.folder.glob("*.partial")], ["unrelated"])
        good = file.read_bytes()
        flipped = [
            good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in (0, 20, 24, len(good) // 2, len(good) - 1)
        ]
        for contents in [b"", good[:-1], good[: len(good) // 2], good + b"x", *flipped]:
            (self.folder / "bad.backup").write_bytes(contents)
            status, output = run("restore", str(self.folder / "bad.backup"), "--data-dir", str(self.folder / "new"))
            self.assertTrue(status == 1 and ("is damaged" in output or "is not a backup" in output), output)
            self.assertFalse((self.folder / "new").exists())


@needs_local_broker("starts nodes of its own")
class UpgradeTests(StorageCase):
    def launch(self, cluster, version, name):
        """Starts a silo that poses as a release with another compatibility version."""
        process = subprocess.Popen(
            [BINARY, "silo", "--node-id", name, "--data-dir", cluster.folder, "--kafka", cluster.places["kafka"],
             "--registry", cluster.places["registry"], "--seed", cluster.places["silos"][0], "--listen", "127.0.0.1:0",
             "--admin-listen", "127.0.0.1:0", "--set", "silo.partitions=4"],
            env=os.environ | {"PRETEND_VERSION": str(version)},
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def assert_refuses(self, process, reason):
        output = process.communicate(timeout=60)[0]
        self.assertTrue(process.returncode != 0 and reason in output, output)

    def test_adjacent_versions_run_together_and_others_refuse(self):
        cluster = self.cluster({})
        ids = [start(cluster, f"w{number}", attributes={}, waits=True) for number in range(20)]
        self.assert_refuses(self.launch(cluster, 3, "skipper"), "format 2 first")
        newer = self.launch(cluster, 2, "newer")
        eventually("the newer silo serves", lambda: "newer" in str(cluster.get("/v1/cluster/placement")))
        command(cluster, "workflow", "batch", "signal", "--signal", "go", "--value", "on", "--all")
        self.assertEqual({cluster.get(f"/v1/workflows/{id}?wait=30s")["result"]["output"] for id in ids}, {"on 0"})
        self.assert_refuses(self.launch(cluster, 3, "early"), "silo-1 still runs")
        self.assertNotIn("early", str(cluster.get("/v1/cluster/placement")))
        # A rollback by one version reads what the newer one wrote.
        newer.terminate()
        newer.communicate(timeout=60)
        cluster.restart()
        self.assertEqual(listed(cluster, "workflow=Tagged&status=completed"), sorted(ids))


@needs_local_broker("restores into a data directory")
class FixtureTests(StorageCase):
    """Continues the work in a backup that an earlier build wrote, so that no stored format changes unnoticed."""

    folder = pathlib.Path(__file__).parent / "backups"

    def setUp(self):
        self.cwd = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.cwd / "agents").mkdir()
        (self.cwd / "agents" / "personal.yaml").write_text("name: personal\ninstructions: Help.\nmemory: user\n")

    def say(self, cluster, id, agent, text):
        return str(cluster.post_events(f"/v1/conversations/{id}", {"agent": agent, "text": text})[-1])

    def record(self, file):
        cluster = self.cluster({}, cwd=self.cwd)
        start(cluster, "waiting", attributes={"kind": "waiting"}, waits=True, padding="x" * 900_000)
        cluster.post("/v1/grains/account/ada/Transfer", {"amount": 7, "route": ["bob"]})
        self.say(cluster, "chat", "personal", 'use remember {"text": "The code word is oboe."}')
        self.say(cluster, "paid", "clerk", "raise paid 5")
        command(cluster, "backup", str(file))

    def test_recorded_work_continues(self):
        if name := os.environ.get("RECORD_BACKUP"):
            self.record(self.folder / f"{name}.backup")
        self.assertTrue(files := sorted(self.folder.glob("*.backup")))
        for file in files:
            folder = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-system-"))
            status, output = run("restore", str(file), "--data-dir", str(folder), "--set", "silo.partitions=4")
            self.assertEqual(status, 0, output)
            cluster = self.cluster({}, folder=folder, cwd=self.cwd)
            self.assertEqual(listed(cluster, "attributes=kind:waiting"), ["waiting"])
            command(cluster, "workflow", "signal", "waiting", "go", "on")
            self.assertEqual(cluster.get("/v1/workflows/waiting?wait=30s")["result"]["output"], "on 900000")
            eventually("bob has the money", lambda c=cluster: c.post("/v1/grains/account/bob/Read", {}) == 7)
            self.assertIn("oboe", self.say(cluster, "chat", "personal", 'use recall {"query": "code word"}'))
            self.say(cluster, "again", "clerk", "raise paid 5")
            self.assertEqual(cluster.post("/v1/grains/counter/paid/Read", {}), 5)


if __name__ == "__main__":
    unittest.main()
