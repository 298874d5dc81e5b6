"""Tests that workflow events arrive exactly once and in order while gateways are killed."""

import contextlib
import http.client
import json
import os
import random
import signal
import threading
import time
import urllib.parse

import pytest
from running import DISCONNECTED, request


def follow(gateways, workflow):
    """Yields a workflow's events until it finishes, reconnecting to a random gateway after each failure."""
    last = None
    while True:
        address = urllib.parse.urlsplit(random.choice(gateways)).netloc
        connection = http.client.HTTPConnection(address, timeout=30)
        try:
            connection.request(
                "GET", f"/v1/workflows/{workflow}/events", headers={"Last-Event-ID": last} if last else {}
            )
            answer = connection.getresponse()
            if answer.status == 204:
                return
            event = {}
            while answer.status == 200 and (line := answer.readline().decode()):
                name, _, value = line.rstrip("\n").partition(": ")
                if name:
                    event[name] = value
                elif "data" in event:
                    last = event["id"]
                    yield event["id"], event["event"], event["data"]
                    event = {}
                else:
                    event = {}
        except DISCONNECTED:
            pass
        finally:
            connection.close()
        time.sleep(0.05)


def insist(cluster, path, body=None, accepted=()):
    """Tries each gateway in turn until one responds."""
    for gateway in cluster.places["gateways"] * 100:
        with contextlib.suppress(*DISCONNECTED):
            response = request(gateway, "POST" if body else "GET", path, body, timeout=10)
            if response.status < 300:
                return response.body
            if response.status in accepted:
                return None
            assert response.status >= 500, response.body
        time.sleep(0.1)
    pytest.fail(f"No gateway responded to {path}.")


@pytest.mark.cluster(gateways=2, shared=False)
def test_events_arrive_once_and_in_order_while_gateways_crash(cluster):
    gateways, over = cluster.places["gateways"], threading.Event()

    def kill():
        # Limit the number of kills, because `up` backs off longer before each restart.
        for name in ["gateway-1", "gateway-2"] * 4:
            if over.wait(0.7):
                return
            if pid := cluster.pids().get(name):
                os.kill(pid, signal.SIGKILL)

    killer = threading.Thread(target=kill)
    killer.start()
    try:
        seen = {}

        def watch(workflow):
            seen[workflow] = list(follow(gateways, workflow))

        names = [f"watched-{number}" for number in range(20)]
        for name in names:
            insist(cluster, "/v1/workflows", {"workflow": "Article", "input": {"topic": name}, "id": name})
        watchers = [threading.Thread(target=watch, args=[name], daemon=True) for name in names]
        for watcher in watchers:
            watcher.start()
        decided = set()
        end = time.monotonic() + 60
        while len(decided) < len(names) and time.monotonic() < end:
            for question in insist(cluster, "/v1/approvals") or []:
                time.sleep(0.1)
                path = f"/v1/approvals/{urllib.parse.quote(question['id'], safe='')}"
                insist(cluster, path, {"decision": "approve"}, accepted=[409])
                decided.add(question["workflowId"])
        for watcher in watchers:
            watcher.join(60)
    finally:
        over.set()
        killer.join()
    assert sorted(seen) == sorted(names)
    for name in names:
        at_once = list(follow(gateways, name))
        assert len({event[0] for event in seen[name]}) == len(seen[name]), "An event arrived twice."
        # Only clients that were connected at the time receive intermediate status events.
        steps = [[event[2] for event in events if event[1] != "status"] for events in (seen[name], at_once)]
        assert steps[0] == steps[1], name
        assert seen[name][-1] == at_once[-1], name
        assert json.loads(at_once[-1][2])["status"] == "completed"
