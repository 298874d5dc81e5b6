"""Tests the README's guarantees about request IDs and about clusters that share Kafka, with real processes."""

import concurrent.futures
import http.client
import urllib.parse

import pytest

CALLERS = 50


@pytest.mark.cluster(silos=2, shared=False)
@pytest.mark.parametrize("calls", [5_000, pytest.param(100_000, marks=pytest.mark.long)])
@pytest.mark.timeout(1_200)
def test_request_id_is_deduplicated_across_load_crashes_and_restarts(cluster, cleanup, calls):
    def call(*arguments):
        return int(cluster.command("call", "counter/x", *arguments))

    def invoice():
        return call("Add", '{"amount":1000000}', "--request-id", "invoice-9")

    def add(times):
        connection = http.client.HTTPConnection(urllib.parse.urlsplit(cluster.gateway).netloc, timeout=70)
        cleanup.callback(connection.close)
        for _ in range(times):
            connection.request(
                "POST", "/v1/grains/counter/x/Add", b'{"amount":1}', {"Content-Type": "application/json"}
            )
            answer = connection.getresponse()
            content = answer.read()
            assert answer.status == 200, content

    assert invoice() == 1_000_000
    with concurrent.futures.ThreadPoolExecutor(CALLERS) as callers:
        list(callers.map(add, [calls // CALLERS] * CALLERS))
    # Kill each silo in turn, because one of them owns the grain.
    for name in ("silo-1", "silo-2"):
        cluster.kill(name)
        assert invoice() == 1_000_000
    cluster.restart()
    assert invoice() == 1_000_000
    assert call("Read") == 1_000_000 + calls


@pytest.mark.local_broker("uses fixed cluster names")
def test_clusters_with_different_names_share_a_broker(clusters):
    first = clusters.start()
    shared = ["--kafka", first.places["kafka"], "--registry", first.places["registry"]]
    both = {"first": first, "second": clusters.start(arguments=shared, settings={"cluster.name": "staging"})}
    pids = {name: each.pids() for name, each in both.items()}
    # Use the same workflow IDs in both clusters.
    texts = {(name, f"w-{number}"): f"This is {name} {number}." for number in range(100) for name in both}
    for (name, workflow), text in texts.items():
        both[name].post("/v1/workflows", {"workflow": "summarize", "input": text, "id": workflow})
    for (name, workflow), text in texts.items():
        status = both[name].get(f"/v1/workflows/{workflow}?wait=60")
        assert status["status"] == "completed"
        assert text in status["result"]["output"]
    for name, each in both.items():
        assert each.pids() == pids[name], "A process exited unexpectedly."
        assert each.get("/v1/dead-letters") == []
