"""Agent workloads on the support desk example, with a fake model that has a fixed latency.

Each workload starts a new local cluster. The floor is the time that the model calls alone take.

  crowd        300 users ask at the same time. Each answer needs a tool call and two model calls of 2 s. The cluster has
               the default configuration.
  large-crowd  The same workload with 5,000 users and model calls of 20 s.
  workers      Compares the throughput of 12 and 4 workers on 4 partitions. Each worker runs one task at a time.
  fair         One tenant sends 600 questions to a worker that runs 8 tasks at a time. Measures how long a second tenant
               waits for one answer.
  long         One conversation has 400 turns, with 2 KB in each message. Compares the CPU time of late and early turns.
  fan-out      One workflow runs 1,000 parallel steps, and another runs 10,000. Compares their durations.

    Benchmarks/run agents [WORKLOAD ...] [--binary PATH] [--chaos-binary PATH]
"""

import argparse
import asyncio
import collections
import contextlib
import os
import pathlib
import resource
import secrets
import subprocess
import sys
import time

import aiohttp
from shared.fake_model import TOOL_QUESTION, FakeModel, ask, http_client
from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, cpu_seconds, head, number, row

PRODUCTS = ["support-desk", "chaos-orchestra"]
SETUP = "--tests"
REQUIREMENTS = "client-requirements.txt"

# The number of processes that `up` starts by default.
DEFAULT_NODES = {"silos": 3, "agents": 2, "gateways": 2}
TURNS_PER_SAMPLE = 40
FAN_OUT_TIMEOUT = 15 * 60


class WorkloadError(Exception):
    """The cluster did not complete a workload's work, so there is nothing to measure."""


@contextlib.contextmanager
def support_desk(options, model, settings=None, **nodes):
    """Starts the model and a cluster that uses it, and yields the cluster description."""
    with model, local_cluster(options.binary, settings=model.environment | (settings or {}), **nodes) as cluster:
        yield cluster


def cluster_cpu(cluster):
    return sum(map(cpu_seconds, cluster["pids"].values()))


def describe(error):
    return f"HTTP {error.status}" if isinstance(error, aiohttp.ClientResponseError) else type(error).__name__


def show_failures(workload, outcomes):
    """Prints a row for each kind of error among the outcomes of requests, and returns the number of errors."""
    errors = collections.Counter(describe(outcome) for outcome in outcomes if isinstance(outcome, Exception))
    for error, count in errors.items():
        row(workload, f"requests that failed with {error}", f"{count:,}")
    return errors.total()


async def measure_crowd(name, users, latency, options, goals):
    users, model = options.users or users, FakeModel(options.latency or latency)
    with support_desk(options, model, **DEFAULT_NODES) as cluster:
        async with http_client() as client:
            gateways = cluster["gateways"]
            cpu, start = cluster_cpu(cluster), time.monotonic()
            requests = (ask(client, gateways[user % len(gateways)], TOOL_QUESTION) for user in range(users))
            outcomes = await asyncio.gather(*requests, return_exceptions=True)
            seconds, cpu = time.monotonic() - start, cluster_cpu(cluster) - cpu
    floor = 2 * model.latency
    row(name, f"seconds for {users:,} users (floor: {floor:g})", number(seconds))
    row(name, "peak concurrent model calls", f"{model.peak_calls:,}")
    row(name, "CPU ms per user", number(cpu / users * 1000))
    errors = show_failures(name, outcomes)
    goals.at_most(f"{name}: failed requests", errors, 0)
    # Failed requests can end early, so the duration counts only if every user received an answer.
    goals.at_most(f"{name}: duration, ratio to floor", None if errors else seconds / floor, 2)


async def crowd(options, goals):
    await measure_crowd("crowd", 300, 2, options, goals)


async def large_crowd(options, goals):
    await measure_crowd("large-crowd", 5000, 20, options, goals)


async def answers_per_second(options, worker_count, questions=120, callers=36):
    model, slots = FakeModel(latency=0.5), asyncio.Semaphore(callers)
    settings = {"ORCHESTRA_AGENT_CONCURRENCY": "1"}
    with support_desk(options, model, settings, agents=worker_count, partitions=4) as cluster:
        await asyncio.sleep(5)  # Let the workers divide the work among themselves before the measurement starts.
        async with http_client() as client:

            async def ask_when_free(index):
                async with slots:
                    await ask(client, cluster["gateways"][0], f"Question {index}")

            start = time.monotonic()
            await asyncio.gather(*map(ask_when_free, range(questions)))
            rate = questions / (time.monotonic() - start)
    row("workers", f"answers/s with {worker_count} workers (limit: {worker_count / model.latency:g})", number(rate))
    row("workers", f"peak concurrent model calls with {worker_count} workers", model.peak_calls)
    return rate


async def workers(options, goals):
    few, many = await answers_per_second(options, 4), await answers_per_second(options, 12)
    goals.at_least("workers: throughput of 12 workers, ratio to 4", many / few, 2.5)


def create_key(options, cluster, tenant):
    command = [options.binary, "keys", "create", tenant, "--tenant", tenant, "--scopes", "workflows:run"]
    command += ["--silo", cluster["silos"][0]]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


async def fair(options, goals):
    settings = {"ORCHESTRA_AGENT_CONCURRENCY": "8", "ORCHESTRA_GATEWAY_AUTH_MODE": "required"}
    model = FakeModel(latency=0.5)
    with support_desk(options, model, settings) as cluster:
        gateway = cluster["gateways"][0]
        large_key, small_key = create_key(options, cluster, "large"), create_key(options, cluster, "small")
        await asyncio.sleep(1)  # Let the gateway learn about the new keys.
        async with http_client(large_key) as large, http_client(small_key) as small:
            backlog = [asyncio.create_task(ask(large, gateway, f"Question {index}")) for index in range(600)]
            try:
                await asyncio.sleep(5)  # Let the backlog reach the worker's queue.
                start = time.monotonic()
                await ask(small, gateway, "One question")
                seconds, pending = time.monotonic() - start, sum(not request.done() for request in backlog)
            finally:
                for request in backlog:
                    request.cancel()
                outcomes = await asyncio.gather(*backlog, return_exceptions=True)
    row("fair", "seconds for the small tenant's answer (floor: 0.5)", number(seconds))
    row("fair", f"requests of the large tenant still pending, of {len(backlog)}", pending)
    row("fair", "peak concurrent model calls", model.peak_calls)
    show_failures("fair", outcomes)
    goals.at_most("fair: latency for the small tenant", seconds, 2, " s")
    # A fast answer shows fairness only if the backlog still exists at that time.
    goals.at_least("fair: backlog when the small tenant is answered", pending, 100)


async def long_conversation(options, goals):
    samples = []
    with support_desk(options, FakeModel(characters=2000)) as cluster:
        url = f"{cluster['gateways'][0]}/v1/conversations/benchmark"
        async with http_client() as client:
            for first in range(1, options.turns + 1, TURNS_PER_SAMPLE):
                cpu, start = cluster_cpu(cluster), time.monotonic()
                for turn in range(first, first + TURNS_PER_SAMPLE):
                    async with client.post(url, json={"agent": "desk", "text": secrets.token_hex(1000)}) as response:
                        events = await response.text()
                    if "event: answer" not in events:
                        raise WorkloadError(f"Turn {turn} has no answer. Its events end with {events[-200:]!r}.")
                samples.append((f"turns {first} to {turn}", cluster_cpu(cluster) - cpu, time.monotonic() - start))
    early, late = samples[0], samples[-1]
    for turns, cpu, seconds in (early, late):
        row("long", f"CPU ms per turn, {turns}", number(cpu / TURNS_PER_SAMPLE * 1000))
        row("long", f"ms per turn, {turns}", number(seconds / TURNS_PER_SAMPLE * 1000))
    goals.at_most(f"long: CPU time of {late[0]}, ratio to {early[0]}", late[1] / early[1], 1.5)


async def run_fan_out(client, gateway, count):
    """Runs the FanOut workflow with `count` steps, and returns its duration in seconds."""
    start = time.monotonic()
    async with client.post(f"{gateway}/v1/workflows", json={"workflow": "FanOut", "input": {"count": count}}) as reply:
        url = f"{gateway}/v1/workflows/{(await reply.json())['workflowId']}?wait=60s"
    while time.monotonic() - start < FAN_OUT_TIMEOUT:
        async with client.get(url) as reply:
            workflow = await reply.json()
        if workflow["status"] == "completed":
            return time.monotonic() - start
        if workflow["status"] in ("failed", "cancelled", "suspended"):
            raise WorkloadError(f"FanOut with {count:,} steps is {workflow['status']}: {workflow['error']}")
        await asyncio.sleep(0.05)  # A busy gateway can respond before the wait is over.
    raise WorkloadError(f"FanOut with {count:,} steps did not complete within {FAN_OUT_TIMEOUT} s.")


async def fan_out(options, goals):
    seconds = {}
    with local_cluster(options.chaos_binary) as cluster:
        gateway = cluster["gateways"][0]
        async with http_client() as client:
            await run_fan_out(client, gateway, 100)  # Warm up caches, connections and topic metadata.
            for count in (1000, 10_000):
                seconds[count] = await run_fan_out(client, gateway, count)
                row("fan-out", f"seconds for {count:,} steps", number(seconds[count]))
    goals.at_most("fan-out: duration of 10,000 steps, ratio to 1,000", seconds[10_000] / seconds[1000], 15)


WORKLOADS = {
    "crowd": crowd,
    "large-crowd": large_crowd,
    "workers": workers,
    "fair": fair,
    "long": long_conversation,
    "fan-out": fan_out,
}


def parse_options():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("workloads", nargs="*", metavar="WORKLOAD", help="the workloads to run (default: all)")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/support-desk"), help="support-desk")
    arguments.add_argument("--chaos-binary", default=str(ROOT / ".build/release/chaos-orchestra"), help="for fan-out")
    arguments.add_argument("--users", type=int, help="overrides the number of users in the crowd workloads")
    arguments.add_argument("--latency", type=float, help="overrides the seconds per model call in the crowd workloads")
    arguments.add_argument("--turns", type=int, default=400, help="turns in the long workload (default 400)")
    options = arguments.parse_args()
    options.workloads = options.workloads or list(WORKLOADS)
    if options.turns < 2 * TURNS_PER_SAMPLE or options.turns % TURNS_PER_SAMPLE:
        arguments.error(f"--turns must be a multiple of {TURNS_PER_SAMPLE}, and at least {2 * TURNS_PER_SAMPLE}.")
    for name in options.workloads:
        if name not in WORKLOADS:
            arguments.error(f'Unknown workload "{name}". Choose from: {", ".join(WORKLOADS)}.')
        binary = options.chaos_binary if name == "fan-out" else options.binary
        if not pathlib.Path(binary).exists():
            sys.exit(f"{binary} is missing. Check the path, or omit --no-build.")
    return options


def main():
    options, goals, failed = parse_options(), Goals(), False
    # Each user needs a connection to a gateway and another to the model. The cluster's processes inherit this limit.
    _, file_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (file_limit, file_limit))
    print(f"\nAgent workloads ({os.cpu_count()} cores)\n")
    head("workload", "measurement", "value")
    for name in options.workloads:
        try:
            asyncio.run(WORKLOADS[name](options, goals))
        except (WorkloadError, aiohttp.ClientError, OSError, subprocess.SubprocessError) as error:
            row(name, f"failed: {str(error) or describe(error)}", "")
            failed = True
    goals.show()
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
