"""Two builds on workflows or on conversations, in alternating rounds.

The machine's speed drifts over time, so only adjacent rounds are comparable. Both clusters run at the same time, but
only one is under load. The order alternates with each pair of rounds. A cluster can be 10% slower than another cluster
of the same build for its whole lifetime, so the script starts new clusters several times.

    Benchmarks/run compare EARLIER LATER [--workload NAME] [--clusters N] [--pairs N]

EARLIER and LATER are release builds of orchestra. The workloads are:

  workflows      The workload of http-workflows.
  conversations  Each caller starts one conversation after another. The fake model replies immediately, so Orchestra's
                 own CPU time limits the throughput.
"""

import argparse
import asyncio
import collections
import contextlib
import os
import pathlib
import statistics
import tempfile
import time
import urllib.parse

from shared.fake_model import FakeModel, ask, http_client
from shared.local_cluster import local_cluster
from shared.report import compile_program, cpu_seconds, head, json_lines, row

PRODUCTS = []
SETUP = "--tests"
REQUIREMENTS = "client-requirements.txt"

AGENT_FILE = "name: desk\ninstructions: Answer the customer.\n"


def run_workflows(url, callers, seconds):
    """Returns the number of completed workflows, and their rate per second."""
    gateway = urllib.parse.urlsplit(url)
    load = compile_program("Scenarios/shared/workflow_load.c", "-lpthread")
    seen = json_lines([load, gateway.hostname, gateway.port, seconds, callers])[0]
    return seen["n"], seen["per_s"]


def run_conversations(url, callers, seconds):
    """Returns the number of answered conversations, and their rate per second."""
    start = time.monotonic()

    async def call_repeatedly(client):
        answers = 0
        while time.monotonic() < start + seconds:
            await ask(client, url, "Where is my order?")
            answers += 1
        return answers

    async def run_callers():
        async with http_client() as client:
            return sum(await asyncio.gather(*(call_repeatedly(client) for _ in range(callers))))

    count = asyncio.run(run_callers())
    return count, count / (time.monotonic() - start)


WORKLOADS = {"workflows": run_workflows, "conversations": run_conversations}


@contextlib.contextmanager
def cluster_options(workload):
    """Yields the arguments of `local_cluster` that a workload needs."""
    if workload == "workflows":
        yield {}
        return
    with FakeModel() as model, tempfile.TemporaryDirectory() as folder:
        agents = pathlib.Path(folder, "agents")
        agents.mkdir()
        (agents / "desk.yaml").write_text(AGENT_FILE)
        yield {"settings": model.environment, "cwd": folder}


def measure(workload, cluster, callers, seconds):
    """Returns the requests per second, and each process's CPU time per request in microseconds."""
    before = {name: cpu_seconds(pid) for name, pid in cluster["pids"].items()}
    count, rate = WORKLOADS[workload](cluster["gateways"][0], callers, seconds)
    spent = {name: (cpu_seconds(pid) - before[name]) / count * 1e6 for name, pid in cluster["pids"].items()}
    return rate, spent


def run_alternating_rounds(options):
    """Maps each number of callers to (results of the earlier build, results of the later build)."""
    rounds = collections.defaultdict(lambda: ([], []))
    for _ in range(options.clusters):
        with (
            cluster_options(options.workload) as extra,
            local_cluster(options.earlier, options.silos, options.agents, **extra) as earlier,
            local_cluster(options.later, options.silos, options.agents, **extra) as later,
        ):
            clusters = (earlier, later)
            for cluster in clusters:
                measure(options.workload, cluster, 8, 2)  # Warm up caches, connections and topic metadata.
            for callers in (1, 16, 64):
                for pair in range(options.pairs):
                    for index in (pair % 2, 1 - pair % 2):
                        result = measure(options.workload, clusters[index], callers, options.seconds)
                        rounds[callers][index].append(result)
    return rounds


def show(callers, rounds, processes):
    ratios = [later[0] / earlier[0] for earlier, later in zip(*rounds, strict=True)]
    costs = [
        " → ".join(f"{statistics.median(spent[name] for _, spent in each):.0f}" for each in rounds)
        for name in processes
    ]
    row(callers, f"{statistics.median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}", *costs)


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("earlier", type=os.path.abspath, help="the executable of the earlier build")
    arguments.add_argument("later", type=os.path.abspath, help="the executable of the later build")
    arguments.add_argument("--workload", choices=WORKLOADS, default="workflows", help="the load (default workflows)")
    arguments.add_argument("--clusters", type=int, default=5, help="clusters to start for each build (default 5)")
    arguments.add_argument("--pairs", type=int, default=4, help="pairs of rounds for each cluster (default 4)")
    arguments.add_argument("--seconds", type=float, default=1, help="duration of each round (default 1)")
    arguments.add_argument("--silos", type=int, default=1, help="silos in each cluster (default 1)")
    arguments.add_argument("--agents", type=int, default=1, help="agent workers in each cluster (default 1)")
    rounds = run_alternating_rounds(arguments.parse_args())
    _, processes = rounds[1][0][0]
    head("callers", "later / earlier, median", "range", *(f"{name}, µs" for name in processes))
    for callers, each in rounds.items():
        show(callers, each, processes)


if __name__ == "__main__":
    main()
