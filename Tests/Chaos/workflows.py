"""Starts workflows over HTTP at a steady rate through random gateways, and checks their results.

Each start request has an Idempotency-Key. The client retries with the same key until a gateway accepts the request
with status 202 or the retry timeout expires. It immediately looks up a sample of the accepted workflows through a
random gateway, which must find them.
"""

import asyncio
import collections
import json
import random
import threading
import time
import urllib.parse

ATTEMPT_SECONDS = 8
MAXIMUM_IN_FLIGHT = 4000


class HTTP:
    """A pool of keep-alive connections to one gateway. Each connection carries one request at a time."""

    def __init__(self, url):
        parts = urllib.parse.urlsplit(url)
        self.host, self.port = parts.hostname, parts.port
        self.idle = []

    async def request(self, method, path, body=b"", headers=(), timeout=ATTEMPT_SECONDS):
        """Sends a request and returns (status, JSON body). Raises OSError, asyncio.TimeoutError or ValueError."""
        return await asyncio.wait_for(self._request(method, path, body, headers), timeout)

    async def _request(self, method, path, body, headers):
        connection = self.idle.pop() if self.idle else await asyncio.open_connection(self.host, self.port)
        reader, writer = connection
        try:
            lines = [f"{method} {path} HTTP/1.1", f"Host: {self.host}:{self.port}", f"Content-Length: {len(body)}"]
            lines += [f"{name}: {value}" for name, value in headers]
            writer.write("\r\n".join(lines).encode() + b"\r\n\r\n" + body)
            head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
            status = int(head[0].split(" ")[1])
            fields = {n.lower(): v.strip() for n, _, v in (line.partition(":") for line in head[1:] if line)}
            content = await reader.readexactly(int(fields.get("content-length", 0)))
            response = json.loads(content) if content else None
            if fields.get("connection", "").lower() == "close":
                writer.close()
            else:
                self.idle.append(connection)
            return status, response
        except BaseException as error:
            writer.close()
            if isinstance(error, (asyncio.IncompleteReadError, asyncio.LimitOverrunError)):
                raise OSError("The response was truncated.") from error
            raise

    def close(self):
        for _, writer in self.idle:
            writer.close()
        self.idle.clear()


FAILURES = (OSError, asyncio.TimeoutError, ValueError, IndexError)


class WorkflowLoad:
    """A load generator that starts workflows on a background thread between `start()` and `finish()`."""

    def __init__(self, urls, rate, seed, log_path, sample=0.03, retry_timeout=60):
        self.urls, self.rate, self.seed, self.sample = urls, rate, seed, sample
        self.retry_timeout = retry_timeout
        self.log_path = log_path
        self.accepted = {}  # key → workflow id
        self.unknown = set()  # Keys of unacknowledged requests that might have started a workflow.
        self.violations = []
        self.counts = collections.Counter()
        self.delays = []
        self.accept_times = []
        self._stop = threading.Event()
        self._is_abandoned = False
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), name="workflows", daemon=True)

    def start(self):
        self._thread.start()

    def finish(self, limit=120):
        """Stops starting workflows, and waits up to `limit` seconds for the requests in flight."""
        self._stop.set()
        self._thread.join(limit)
        if self._thread.is_alive():
            raise RuntimeError("Timed out waiting for the start requests in flight.")

    def abandon(self):
        """Stops starting workflows and retrying requests, so that none reaches a later cluster at the same address."""
        self._is_abandoned = True
        self.finish()

    async def _run(self):
        self.gateways = [HTTP(url) for url in self.urls]
        self.random = random.Random(self.seed)
        in_flight = set()
        number, due = 0, time.monotonic()
        with open(self.log_path, "w", encoding="utf-8", buffering=1 << 16) as self.log:
            while not self._stop.is_set():
                if len(in_flight) < MAXIMUM_IN_FLIGHT:
                    task = asyncio.create_task(self._trigger(number))
                    in_flight.add(task)
                    task.add_done_callback(in_flight.discard)
                    self.counts["offered"] += 1
                else:
                    self.counts["not offered: too many under way"] += 1
                number += 1
                due = max(due + 1 / self.rate, time.monotonic() - 1)
                await asyncio.sleep(max(0, due - time.monotonic()))
            await asyncio.gather(*in_flight)
        for gateway in self.gateways:
            gateway.close()

    async def _trigger(self, number):
        key = f"{self.seed}-{number}"
        text = f"Token {key} marks this text. It was posted while processes die. All of it must complete."
        body = json.dumps({"workflow": "summarize", "input": text}).encode()
        headers = [("Content-Type", "application/json"), ("Idempotency-Key", key)]
        begin = time.monotonic()
        may_exist, attempts = False, 0
        while True:
            gateway = self.random.choice(self.gateways)
            attempts += 1
            try:
                status, response = await gateway.request("POST", "/v1/workflows", body, headers)
            except FAILURES as error:
                # If the connection was refused, the request was never sent.
                may_exist |= not isinstance(error, ConnectionRefusedError)
                status, response = type(error).__name__, None
            if status == 202:
                await self._accept(key, response["workflowId"], begin, attempts)
                return
            self.counts[f"trigger: {status} {(response or {}).get('type', '')}".strip()] += 1
            may_exist |= status in (500, 502, 503, 504)
            if isinstance(status, int) and 400 <= status < 500 and status not in (408, 429):
                self.violations.append(f"trigger {key} was rejected with {status}: {response}")
                return
            if self._is_abandoned or time.monotonic() - begin > self.retry_timeout:
                if may_exist:
                    self.unknown.add(key)
                self.counts["never accepted"] += 1
                return
            await asyncio.sleep(self.random.uniform(0.05, 0.5))

    async def _accept(self, key, workflow_id, begin, attempts):
        now = time.monotonic()
        self.delays.append(now - begin)
        self.accept_times.append(now)
        self.counts["accepted"] += 1
        self.counts["accepted by repetition"] += attempts > 1
        self.accepted[key] = workflow_id
        self.log.write(json.dumps({"key": key, "id": workflow_id, "at": now, "attempts": attempts}) + "\n")
        if self.random.random() < self.sample:
            await self._check_visible(workflow_id)

    async def _check_visible(self, workflow_id):
        """Checks that a workflow is visible through a random gateway as soon as it has been accepted."""
        gateway = self.random.choice(self.gateways)
        try:
            status, response = await gateway.request("GET", f"/v1/workflows/{workflow_id}?wait=5s", timeout=15)
        except FAILURES as error:
            self.counts[f"question: {type(error).__name__}"] += 1
            return
        self.counts[f"question: {status}"] += 1
        if status == 404:
            at = time.time()
            self.violations.append(f"{workflow_id}: accepted, then 404 at {gateway.host} at {at:.3f}: {response}")


async def _read(gateways, workflow_id, timeout):
    """Polls a workflow until it finishes or `timeout` seconds pass, and returns the last (status, JSON body)."""
    end = time.monotonic() + timeout
    last = None
    while True:
        gateway = random.choice(gateways)
        try:
            status, response = await gateway.request("GET", f"/v1/workflows/{workflow_id}?wait=10s", timeout=20)
            last = (status, response)
            if status == 200 and response["status"] in ("completed", "failed", "cancelled"):
                return last
        except FAILURES as error:
            last = (type(error).__name__, None)
        if time.monotonic() > end:
            return last
        await asyncio.sleep(0.2)


def check_all_completed(urls, accepted, timeout, workers=16):
    """Looks up every accepted workflow and returns the violations. `accepted` maps idempotency keys to workflow IDs."""

    async def run():
        gateways = [HTTP(url) for url in urls]
        remaining = list(accepted.items())
        deadline = time.monotonic() + timeout
        found = []

        async def work():
            while remaining:
                key, workflow_id = remaining.pop()
                status, response = await _read(gateways, workflow_id, max(5, deadline - time.monotonic()))
                problem = _problem(key, status, response)
                if problem:
                    found.append(f"{workflow_id} ({key}): {problem}")

        await asyncio.gather(*(work() for _ in range(workers)))
        for gateway in gateways:
            gateway.close()
        return found

    return asyncio.run(run())


def _problem(key, status, response):
    if status != 200:
        return f"the API returned {status} {response}"
    if response["status"] != "completed":
        return f"finished with status {response['status']}: {response.get('error')}"
    result = response["result"]
    if key not in result["output"]:
        return f"the result does not contain the workflow's key: {result['output']!r}"
    if len(result["functions"]) != 2:
        return f"{len(result['functions'])} functions took effect, not 2"
    return None
