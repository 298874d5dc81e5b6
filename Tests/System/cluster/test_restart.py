"""Tests that accepted workflows survive a cluster restart, and a SIGKILL of any process at any time."""

import json
import os
import signal
import subprocess
import time

import psutil
import pytest
from running import ONE_OF_EACH, eventually
from summaries import Load, read_ledger, start

pytestmark = pytest.mark.local_broker("restarts or counts the broker's process")


@pytest.mark.cluster(silos=2)
def test_resumes_workflows_after_restart(cluster):
    finished = start(cluster, "Finished before the stop.")
    before = cluster.finish(finished)
    assert before["status"] == "completed"
    load = Load(cluster)
    load.burst(300, callers=32)
    cluster.restart()

    after = cluster.finish(finished)
    assert after["status"] == "completed"
    assert after["result"]["output"] == before["result"]["output"]
    assert load.accepted, load.rejections
    for identifier in load.accepted:
        assert cluster.finish(identifier)["status"] == "completed"
    assert read_ledger(cluster, [*load.accepted, finished])["violations"] == []
    cluster.stop()


def test_stops_gracefully_when_output_pipe_is_closed(clusters):
    """A closed output pipe, as in `up | head` or after Ctrl-C in `up | tee log`, must not terminate the supervisor."""
    cluster = clusters.create()
    up = cluster.launch("up", "--ports", "auto", *ONE_OF_EACH, cwd=cluster.cwd, stderr=subprocess.DEVNULL)
    up.stdout.readline()
    up.stdout.close()
    file = cluster.folder / "cluster.json"

    def ready_state():
        assert up.poll() is None, "The supervisor exited early."
        return file.exists() and (state := json.loads(file.read_text()))["ready"] and state

    state = eventually("the cluster is ready", ready_state, 60)
    os.kill(state["pid"], signal.SIGINT)
    assert up.wait(60) == 0
    assert len(state["pids"]) == 4 and not any(map(psutil.pid_exists, state["pids"].values()))


@pytest.mark.slow
@pytest.mark.cluster(silos=3, agents=2, gateways=2, partitions=6)
def test_accepted_workflows_complete_exactly_once_despite_kills(cluster):
    """Kills each process in turn for three rounds, while the load starts 50 workflows per second."""
    load = Load(cluster)
    names = sorted(cluster.pids())
    assert len(names) == 8, "The cluster must have a broker, 3 silos, 2 workers and 2 gateways."
    with load.steady(interval=0.02):
        for name in names * 3:
            # Let the load run between kills, so that every kill interrupts work in progress.
            time.sleep(2)
            cluster.replace(name)
        time.sleep(2)
    print(f"accepted {len(load.accepted)}; rejected: {load.rejections}")
    assert len(load.accepted) > 1_000, load.rejections
    for identifier in load.accepted:
        assert cluster.finish(identifier)["status"] == "completed", identifier
    report = read_ledger(cluster, load.accepted)
    assert report["violations"] == []
    assert report["deadLetters"] == []
    cluster.stop()
