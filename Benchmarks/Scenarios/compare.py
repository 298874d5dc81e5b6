"""Two builds on the workload of http-workflows, in alternating rounds.

The machine's speed drifts over time, so only adjacent rounds are comparable. Both clusters run at the same time, but
only one is under load. The order alternates with each pair of rounds. A cluster can be 10% slower than another cluster
of the same build for its whole lifetime, so the script starts new clusters several times.

    Benchmarks/run compare EARLIER LATER [--clusters N] [--pairs N]

EARLIER and LATER are release builds of orchestra.
"""

import argparse
import collections
import statistics
import urllib.parse

from shared.local_cluster import local_cluster
from shared.report import compile_program, cpu_seconds, head, json_lines, row

PRODUCTS = []


def measure(cluster, callers, seconds):
    """Returns the workflows per second, and each process's CPU time per workflow in microseconds."""
    gateway = urllib.parse.urlsplit(cluster["gateways"][0])
    load = compile_program("Scenarios/shared/workflow_load.c", "-lpthread")
    command = [load, gateway.hostname, gateway.port, seconds, callers]
    before = {name: cpu_seconds(pid) for name, pid in cluster["pids"].items()}
    seen = json_lines(command)[0]
    spent = {name: (cpu_seconds(pid) - before[name]) / seen["n"] * 1e6 for name, pid in cluster["pids"].items()}
    return seen["per_s"], spent


def run_alternating_rounds(options):
    """Maps each number of callers to (results of the earlier build, results of the later build)."""
    rounds = collections.defaultdict(lambda: ([], []))
    for _ in range(options.clusters):
        with (
            local_cluster(options.earlier, options.silos, options.agents) as earlier,
            local_cluster(options.later, options.silos, options.agents) as later,
        ):
            clusters = (earlier, later)
            for cluster in clusters:
                measure(cluster, 8, 2)  # Warm up caches, connections and topic metadata.
            for callers in (1, 16, 64):
                for pair in range(options.pairs):
                    for index in (pair % 2, 1 - pair % 2):
                        rounds[callers][index].append(measure(clusters[index], callers, options.seconds))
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
    arguments.add_argument("earlier", help="the executable of the earlier build")
    arguments.add_argument("later", help="the executable of the later build")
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
