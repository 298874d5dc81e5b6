"""Tests that under overload, memory stays bounded, rejections are clear, and accepted workflows complete."""

import pathlib
import re

import pytest
from running import eventually
from summaries import Load, read_ledger

# The peak resident memory that no process may exceed, in MB.
MEMORY_LIMIT = 250


def peak_memory(pid):
    """Returns the highest resident memory of a process so far, in MB."""
    return int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]) // 1024


@pytest.mark.slow
@pytest.mark.linux("reads the peak memory of processes from /proc")
@pytest.mark.local_broker("reads every topic")
@pytest.mark.parametrize(
    "count",
    [3_000, pytest.param(20_000, marks=[pytest.mark.long, pytest.mark.cluster(silos=3, agents=2, partitions=16)])],
)
def test_burst_of_requests_loses_no_accepted_workflow(cluster, count):
    load = Load(cluster)
    load.burst(count, callers=256)
    print(f"accepted {len(load.accepted)}; rejected: {load.rejections}")
    assert len(load.accepted) > 1_000
    assert set(load.rejections) <= {"HTTP 503 with Retry-After"}, load.rejections
    for identifier in load.accepted[-200:]:
        assert cluster.finish(identifier)["status"] == "completed"
    try:
        eventually("all workflows have completed", lambda: not read_ledger(cluster, load.accepted)["violations"], 120)
    except AssertionError as error:
        error.add_note(str(read_ledger(cluster, load.accepted)["violations"][:3]))
        raise
    for name, pid in cluster.pids().items():
        peak = peak_memory(pid)
        print(f"{name}: peak {peak} MB resident")
        assert peak < MEMORY_LIMIT, name
    cluster.stop()
