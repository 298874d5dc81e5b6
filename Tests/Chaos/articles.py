#!/usr/bin/env python3
"""Injects faults while human-in-the-loop workflows run, and compares their results with the expected results.

    .venv/bin/python Tests/Chaos/articles.py [--count N] [--seed N] [--seconds N]

The test starts `Article` workflows (Tests/Application/Article.swift) over HTTP with fixed IDs. Several editors respond
to the approval requests through random gateways while the adversary injects faults. The test then checks that:

* Every article finished once, with the same text that its topic produces in a run without faults.
* Every step ran once, and every published article appears in the ledger once.
* At most one decision was accepted for each approval request.

The exit status is 0 if all checks pass. Otherwise it is 1, and the test keeps its logs and data and prints their path.
"""

import argparse
import asyncio
import collections
import json
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse

import adversary
import isolation
from chaos import ROOT, crashes, log, restore_cluster, watch
from cluster import Cluster
from workflows import FAILURES, HTTP

JSON = [("Content-Type", "application/json")]
STEPS = ["facts", "risks", "draft", "review 1", "revise 1", "review 2", "approval"]
EDITORS = 3


def draft_of(topic):
    """Returns the draft that the agents produce for a topic."""
    return f"[[facts({topic})+risks({topic})]]"


def is_declined(topic):
    return int(topic.split("-")[1]) % 10 == 0


class Desk:
    """Starts articles and responds to their approval requests on a background thread."""

    def __init__(self, urls, count, seconds, seed):
        self.urls, self.count, self.pace, self.random = urls, count, seconds * 0.8 / count, random.Random(seed)
        self.counts = collections.Counter()
        self.decided = collections.Counter()
        self.violations = []
        self.accepted = set()
        self.is_over = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), name="desk", daemon=True)

    def start(self):
        self._thread.start()

    def finish(self):
        self.is_over.set()
        self._thread.join(60)

    async def _run(self):
        self.gateways = [HTTP(url) for url in self.urls]
        editors = [asyncio.create_task(self._review_approvals(f"editor-{number}")) for number in range(EDITORS)]
        triggers = []
        for number in range(self.count):
            triggers.append(asyncio.create_task(self._trigger(f"topic-{number}")))
            await asyncio.sleep(self.pace)
        await asyncio.gather(*triggers, *editors)

    async def _request(self, method, path, body=None):
        """Returns (status, JSON body), or (None, None) if there is no response."""
        try:
            content = json.dumps(body).encode() if body is not None else b""
            return await self.random.choice(self.gateways).request(method, path, content, JSON)
        except FAILURES:
            return None, None

    async def _trigger(self, topic):
        body = {"workflow": "Article", "input": {"topic": topic}, "id": topic}
        while not self.is_over.is_set():
            status, response = await self._request("POST", "/v1/workflows", body)
            if status == 202:
                self.accepted.add(topic)
                return
            if status is not None and status < 500 and status != 429:
                self.violations.append(f"{topic} was rejected with {status}: {response}")
                return
            await asyncio.sleep(0.2)

    async def _review_approvals(self, name):
        """Acts as an editor who decides every pending approval request. All editors see the same requests."""
        while not self.is_over.is_set():
            status, approvals = await self._request("GET", "/v1/approvals?approvers=editors&limit=200")
            for approval in approvals if status == 200 else []:
                await self._decide(approval, name)
            await asyncio.sleep(0.3)

    async def _decide(self, approval, name):
        topic = approval["workflowId"]
        if approval["details"] != draft_of(topic):
            self.violations.append(f"{topic} requests approval for the wrong draft: {approval['details']!r}")
        decision = {"decision": "reject" if is_declined(topic) else "approve", "by": name}
        path = f"/v1/approvals/{urllib.parse.quote(approval['id'], safe='')}"
        status, response = await self._request("POST", path, decision)
        self.counts[f"decisions answered with {status}"] += 1
        if status == 200:
            self.decided[approval["id"]] += 1
            if response["decidedBy"] != name:
                self.violations.append(f"{name} decided {approval['id']}, but decidedBy is {response['decidedBy']}")


def wait_until_finished(cluster, desk, limit=120):
    """Waits up to `limit` seconds for the articles to finish, and returns the finished ones by topic."""
    deadline, documents = time.monotonic() + limit, {}
    url = cluster.gateway_urls[0]
    while len(documents) < desk.count and time.monotonic() < deadline:
        for topic in (f"topic-{number}" for number in range(desk.count)):
            if topic in documents:
                continue
            try:
                status, document = cluster.get(f"{url}/v1/workflows/{topic}", timeout=10)
            except OSError:
                continue
            if status == 200 and document["status"] in ("completed", "failed", "cancelled"):
                documents[topic] = document
        time.sleep(0.5)
    return documents


def find_violations(desk, documents, ledger):
    yield from desk.violations
    for number in range(desk.count):
        topic = f"topic-{number}"
        document = documents.get(topic)
        if document is None:
            yield f"{topic} did not finish"
            continue
        expected = "declined" if is_declined(topic) else draft_of(topic)
        output = (document["result"] or {}).get("output")
        if output != expected:
            yield f"{topic} {document['status']} with {output!r}, not {expected!r}: {document['error']}"
        steps = collections.Counter(step["name"] for step in document["steps"])
        if steps != collections.Counter(STEPS + ([] if is_declined(topic) else ["enter"])):
            yield f"{topic} ran the wrong steps: {dict(steps)}"
        published = 0 if is_declined(topic) else 1
        if ledger.get(topic, 0) != published:
            yield f"{topic} appears in the ledger {ledger.get(topic, 0)} times, not {published}"
    for approval, count in desk.decided.items():
        if count > 1:
            yield f"{count} decisions were accepted for {approval}"


def read_ledger(cluster):
    options = ["--silo", cluster.nodes["silo-1"].at("node")]
    client = cluster.run_client(["call", "ledger/articles", "Read", *options], stdout=subprocess.PIPE, text=True)
    text, _ = client.communicate(timeout=60)
    return json.loads(text or "{}")


def run(options, folder, isolated):
    with Cluster(folder, options.binary, silos=3, agents=2, gateways=2, isolated=isolated) as cluster:
        cluster.start()
        cluster.wait_agreement()
        plan = adversary.schedule(options.seed, options.seconds, 3, cluster.spares, 2, 2, cluster.network.can_cut)
        log(f"seed {options.seed}: {options.count:,} articles, {len(plan)} faults; logs in {folder}")
        injector = adversary.Adversary(cluster, plan, folder / "adversary.log")
        desk = Desk(cluster.gateway_urls[:2], options.count, options.seconds, options.seed)
        desk.start()
        injector.start()
        watch(cluster, options.seconds)
        injector.finish()
        restore_cluster(cluster, options)
        documents = wait_until_finished(cluster, desk)
        desk.finish()
        violations = [*injector.problems, *find_violations(desk, documents, read_ledger(cluster))]
        cluster.record_exits()
        violations += [*cluster.unexpected_exits, *crashes(cluster)]
        log(f"{len(documents):,} articles finished; {dict(desk.counts)}; faults: {len(injector.done)}")
        return violations


def main():
    parser = argparse.ArgumentParser(formatter_class=argparse.RawDescriptionHelpFormatter, description=__doc__)
    parser.add_argument("--count", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=60, help="how long to inject faults, in seconds")
    parser.add_argument("--binary", default=str(ROOT / ".build/release/chaos-orchestra"))
    options = parser.parse_args()
    if not pathlib.Path(options.binary).exists():
        parser.error(f"{options.binary} is missing. Run `scripts/release chaos-orchestra` to build it.")
    isolated = isolation.enter()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-articles-"))
    violations = run(options, folder, isolated)
    for violation in violations[:50]:
        print(f"VIOLATION {violation}")
    if violations:
        sys.exit(f"{len(violations)} violations. The logs and data are in {folder}.")
    shutil.rmtree(folder)
    print("No violations.")


if __name__ == "__main__":
    main()
