"""Memory, restarts and lists with state that is larger than memory.

Each workload starts a new local cluster with three silos.

  conversations  Stores conversations of 100 KB, restarts the cluster, and reads conversations that are not in memory.
  list           Stores a million workflows with search attributes, and lists them with several filters.

    Benchmarks/run storage [WORKLOAD ...] [--binary PATH] [--conversations N] [--workflows N]

It needs 40 GB of free disk space.
"""

import argparse
import asyncio
import os
import pathlib
import random
import secrets
import statistics
import tempfile
import time

import aiohttp
from shared.fake_model import FakeModel
from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, head, number, row, usage

PRODUCTS = ["chaos-orchestra"]
SETUP = "--tests"
REQUIREMENTS = "client-requirements.txt"

# A conversation has one question and one answer of this size.
MESSAGE_BYTES = 50_000


async def each(cluster, items, callers, operation):
    """Runs `operation(session, item)` for all items, and returns the duration of each call in milliseconds."""
    items, durations = iter(items), []

    async def work(session):
        for item in items:
            start = time.perf_counter()
            await operation(session, item)
            durations.append((time.perf_counter() - start) * 1000)

    async with aiohttp.ClientSession(cluster["gateways"][0], raise_for_status=True) as session:
        await asyncio.gather(*(work(session) for _ in range(callers)))
    return durations


async def get(session, path):
    async with session.get(path) as response:
        return await response.json()


def percentile(durations, rank):
    return statistics.quantiles(durations, n=100, method="inclusive")[rank - 1]


def silo_memory(cluster):
    """Returns the highest current and the highest peak resident memory of a silo, in megabytes."""
    figures = [usage(pid) for name, pid in cluster["pids"].items() if name.startswith("silo")]
    return max(current for _, current, _ in figures), max(peak for _, _, peak in figures)


def megabytes(folder):
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file()) / 2**20


def show_sizes(cluster, folder, count, unit):
    current, peak = silo_memory(cluster)
    row("resident memory of the largest silo, MB", f"{current:,.0f} (peak {peak:,.0f})")
    row(f"local stores with standbys, KB per {unit}", number(megabytes(folder / "state") * 1024 / count))
    row(f"broker, KB per {unit}", number(megabytes(folder / "broker") * 1024 / count))
    return peak


def conversations(options, folder, goals):
    async def talk(session, index):
        body = {"agent": "talker", "text": secrets.token_hex(MESSAGE_BYTES // 2)}
        async with session.post(f"/v1/conversations/c{index}", json=body) as response:
            events = await response.read()
            assert b"event: answer" in events, events[-500:]

    async def read(session, index):
        async with session.get(f"/v1/conversations/c{index}") as response:
            assert len(await response.read()) > 2 * MESSAGE_BYTES

    count = options.conversations
    with FakeModel(characters=MESSAGE_BYTES) as model:
        arguments = {"silos": 3, "settings": model.environment, "folder": str(folder)}
        with local_cluster(options.binary, **arguments) as cluster:
            start = time.monotonic()
            asyncio.run(each(cluster, range(count), 16, talk))
            row(f"conversations stored per second, {count:,} in all", number(count / (time.monotonic() - start)))
            goals.at_most("peak memory of a silo", show_sizes(cluster, folder, count, "conversation"), 400, " MB")
        sample, start = random.sample(range(count), min(count, 1_200)), time.monotonic()
        with local_cluster(options.binary, **arguments) as cluster:
            # 200 random conversations include every partition.
            asyncio.run(each(cluster, sample[:200], 16, read))
            goals.at_most("time from a restart until all partitions serve", time.monotonic() - start, 10, " s")
            durations = asyncio.run(each(cluster, sample[200:], 1, read))
            row("read of a conversation that is not in memory, median ms", number(percentile(durations, 50)))
            goals.at_most("read of a conversation that is not in memory, p99", percentile(durations, 99), 20, " ms")


def list_workflows(options, folder, goals):
    async def start(session, index):
        attributes = {"customer": f"c{index % 10_000}", "region": f"r{index % 3}"}
        body = {"id": f"w{index}", "workflow": "Tagged", "input": {"attributes": attributes}}
        # Some callers wait for the result, so that the backlog stays short.
        async with session.post("/v1/workflows" + ("?wait=30s" if index % 50 == 0 else ""), json=body) as response:
            await response.read()

    count = options.workflows
    with local_cluster(options.binary, silos=3, folder=str(folder)) as cluster:
        began = time.monotonic()
        asyncio.run(each(cluster, range(count), 96, start))
        asyncio.run(each(cluster, [f"/v1/workflows/w{count - last}?wait=60s" for last in range(1, 200)], 8, get))
        row(f"workflows stored per second, {count:,} in all", number(count / (time.monotonic() - began)))
        show_sizes(cluster, folder, count, "workflow")
        for query in (
            "workflow=Tagged&status=completed",
            "status=failed",
            "owner=nobody",
            "attributes=customer:c7",
            "attributes=region:r1,customer:c7",
            "attributes=region:r1&status=failed",
        ):
            durations = asyncio.run(each(cluster, [f"/v1/workflows?limit=50&{query}"] * 50, 1, get))
            goals.at_most(f"list with {query}, p98", percentile(durations, 98), 100, " ms")


WORKLOADS = {"conversations": conversations, "list": list_workflows}


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("workloads", nargs="*", metavar="WORKLOAD", help=" or ".join(WORKLOADS))
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/chaos-orchestra"))
    arguments.add_argument("--conversations", type=int, default=40_000, help="default 40,000, which is 4 GB")
    arguments.add_argument("--workflows", type=int, default=1_000_000, help="default 1,000,000")
    options = arguments.parse_args()
    if unknown := set(options.workloads) - set(WORKLOADS):
        arguments.error(f"There is no workload {unknown.pop()}. Use {' or '.join(WORKLOADS)}.")
    print(f"\nStorage ({os.cpu_count()} cores)\n")
    head("measurement", "value")
    goals = Goals()
    for name in options.workloads or WORKLOADS:
        with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
            WORKLOADS[name](options, pathlib.Path(folder), goals)
    goals.show()


if __name__ == "__main__":
    main()
