"""Tests workflows end to end, both through the HTTP API and as other Kafka clients see them in the topics."""

import concurrent.futures
import json
import subprocess

import pytest
from prometheus_client.parser import text_string_to_metric_families
from running import ROOT, request
from summaries import read_ledger, start, trigger

pytestmark = [pytest.mark.smoke, pytest.mark.timeout(180)]


def run_file(cluster, content):
    """Runs `orchestra run --file` on a file with the given bytes."""
    file = cluster.cwd / "text"
    file.write_bytes(content)
    return cluster.execute("run", "--file", file, "--json")


@pytest.mark.local_broker("reads every topic")
def test_summarizes_any_text_and_writes_readable_records(cluster):
    texts = {
        "README": (ROOT / "README.md").read_text(encoding="utf-8"),
        "nothing": "",
        "emoji": "🎻🎺🥁" * 400,
        "one endless line": "word" * 100_000,
        "NUL characters": "before\0after. And\0 more.",
        "a megabyte": "Every sentence of this text is like the one before it. " * 19_000,
        "no Latin letters": "今日は良い天気です。散歩に行きました。公園で友達に会いました。",
    }
    identifiers = []
    for name, text in texts.items():
        identifiers.append(start(cluster, text))
        workflow = cluster.finish(identifiers[-1])
        assert workflow["status"] == "completed", name
        assert workflow["result"]["output"], name

        again = run_file(cluster, text.encode())
        assert again.returncode == 0, f"{name}: {again.stderr}"
        printed = json.loads(again.stdout)
        assert printed["result"]["output"] == workflow["result"]["output"], name
        identifiers.append(printed["workflowId"])
    no_text = run_file(cluster, b"good, then \xc3\x28")
    assert no_text.returncode != 0 and "offset 11" in no_text.stderr
    too_long = run_file(cluster, b"a" * ((100 << 20) + 1))
    assert too_long.returncode != 0 and "larger than" in too_long.stderr
    report = read_ledger(cluster, identifiers)
    assert report["violations"] == []
    assert report["workflowsStarted"] == 2 * len(texts), "Each text runs over HTTP and from the CLI."
    assert report["records"]["agent-tasks"] == 2 * len(texts)
    assert report["deadLetters"] == []

    command = ["kcat", "-b", cluster.places["kafka"], "-L", "-J"]
    listing = subprocess.run(command, capture_output=True, text=True, timeout=20).stdout
    for topic in ("workflow-start-events", "agent-tasks", "agent-results", "orchestra.state"):
        assert f'"topic":"{topic}"' in listing, f"kcat does not see {topic}."
    cluster.stop()


@pytest.mark.cluster(silos=2, partitions=8)
def test_workflow_is_queryable_immediately_after_acceptance(cluster):
    for number in range(50):
        identifier = start(cluster, f"Known at once, number {number}.")
        response = request(cluster.gateway, "GET", f"/v1/workflows/{identifier}")
        assert response.status == 200, response.body
    # The workflows are spread over all silos, but any gateway can list them all.
    page = cluster.get("/v1/workflows?workflow=summarize&limit=1000")
    assert len(page["workflows"]) == 50 and page.get("incomplete") is None
    unknown = request(cluster.gateway, "GET", "/v1/workflows/00000000-0000-4000-8000-000000000000")
    assert unknown.status == 404
    assert unknown.headers["Content-Type"].startswith("application/problem+json")
    cluster.stop()


def metric_families(server):
    """Returns the names of the metric families that the official Prometheus parser finds on a server's page."""
    response = request(server, "GET", "/metrics")
    assert response.status == 200
    assert response.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    return {family.name for family in text_string_to_metric_families(response.body)}


@pytest.mark.local_broker("reads the broker's metrics")
def test_every_process_exports_metrics(cluster):
    cluster.finish(start(cluster, "One. Two. Three."))
    servers = [*cluster.places["gateways"], *cluster.places["admin"].values()]
    families = {server: metric_families(server) for server in servers}
    assert len(families) == len(cluster.places["pids"]), "Each process must have one page."
    expected = {
        "orchestra_gateway_request_seconds",
        "orchestra_silo_turns",
        "orchestra_silo_commit_time_seconds",
        "orchestra_broker_requests",
        "orchestra_membership_members",
        "gen_ai_client_operation_duration_seconds",
        "orchestra_agent_dead_letters",
    }
    assert expected <= set.union(*families.values())
    assert all("process_cpu_seconds" in names for names in families.values())
    cluster.stop()


@pytest.mark.local_broker("reads every topic")
@pytest.mark.cluster(gateways=2)
def test_idempotency_key_deduplicates_workflows(cluster):
    def post(gateway):
        return trigger(gateway, "Once.", idempotency_key="order-1").body["workflowId"]

    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        identifiers = set(pool.map(post, cluster.places["gateways"] * 10))
    assert len(identifiers) == 1
    for identifier in identifiers:
        assert cluster.finish(identifier)["status"] == "completed"
    other = trigger(cluster.gateway, "Another text.", idempotency_key="order-1")
    assert other.status == 422, other.body
    report = read_ledger(cluster, identifiers)
    assert report["violations"] == []
    assert report["records"]["agent-tasks"] == 1
    cluster.stop()
