"""Durable commands to grains on three silos. Each command returns after its transaction commits.

The scenario sends commands to 1,000 grains from 128 callers, and to 10,000 grains from 1,024 callers. It then sends
commands to a single grain from 64 callers for one minute, and tracks the silo's memory and the changelog's size. No
command may be rejected. The baseline is the one of the streams scenario (kafka_loop.c): a C loop that keeps its counts
in memory and commits its output and offsets every 100 ms.

In this benchmark, silos retain replies for 40 s and changelog records are compacted after one minute. Use a longer
`--sustained` to see how memory and the changelog develop after that.

    Benchmarks/run commands [--seconds N] [--sustained N]
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys

from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, head, row, usage
from shared.stream_baseline import measure_baseline

PRODUCTS = ["TransportBenchmark"]
SETUP = "--tests"

SILOS, PARTITIONS = 3, 16
BASELINE_RECORDS = 500_000


def silo_usage(cluster):
    return {name: usage(pid) for name, pid in cluster["pids"].items() if name.startswith("silo")}


def changelog_megabytes(cluster):
    """Returns the size of the broker's database, which holds little other than the changelog.

    The write-ahead log is excluded because it grows to its own limit regardless of the changelog's size.
    """
    return (pathlib.Path(cluster["dataDirectory"]) / "broker/broker.sqlite").stat().st_size / (1 << 20)


def call(binary, cluster, grains, callers, seconds, observe=lambda: None):
    """Sends commands for `seconds` and calls `observe` every ten seconds. Returns the callers' statistics."""
    ports = ",".join(address.rsplit(":", 1)[1] for address in cluster["silos"])
    command = [binary, "commands", ports, PARTITIONS, grains, callers, seconds]
    load = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True)
    try:
        while load.poll() is None:
            observe()
            try:
                load.wait(timeout=10)
            except subprocess.TimeoutExpired:
                continue
    finally:
        load.kill()
    output = load.communicate()[0]
    if load.returncode != 0:
        sys.exit(f"The load generator exited with status {load.returncode}.")
    return json.loads(output)


def measure(binary, cluster, grains, callers, seconds):
    """Returns the callers' statistics, and samples of (busiest silo's resident memory, changelog size) in megabytes."""
    call(binary, cluster, grains, callers, 3)  # Create the grains and warm up caches and connections.
    samples = []

    def observe():
        samples.append(
            ({name: figures[1] for name, figures in silo_usage(cluster).items()}, changelog_megabytes(cluster))
        )

    before = silo_usage(cluster)
    seen = call(binary, cluster, grains, callers, seconds, observe)
    spent = {name: after[0] - before[name][0] for name, after in silo_usage(cluster).items()}
    seen["cpu_us"] = sum(spent.values()) / max(seen["done"], 1) * 1e6
    busiest = max(spent, key=spent.get)
    return seen, [(resident[busiest], changelog) for resident, changelog in samples]


def show_goals(rounds):
    goals = Goals()
    for (grains, callers), rate in (((1000, 128), 10_000), ((10_000, 1024), 27_000), ((1, 64), 3000)):
        seen = rounds[grains, callers]
        name = f"{grains:,} grain{'s' if grains > 1 else ''}, {callers:,} callers"
        goals.at_least(f"{name}, commands/s", seen["per_s"], rate, "/s")
        goals.at_most(f"{name}, rejected", sum(seen["refused"].values()), 0)
    goals.at_most("1 grain, 64 callers, p99", rounds[1, 64]["p99_ms"], 50, " ms")
    goals.show()


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--seconds", type=int, default=10, help="duration of each multi-grain round (default 10)")
    arguments.add_argument("--sustained", type=int, default=60, help="seconds for the one-grain round (default 60)")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/TransportBenchmark"))
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    rounds = {}
    with local_cluster(options.binary, SILOS, agents=0, partitions=PARTITIONS) as cluster:
        baseline_rate, baseline_cpu = measure_baseline(cluster["kafka"], cluster["dataDirectory"], BASELINE_RECORDS)
        for grains, callers in ((1000, 128), (10_000, 1024)):
            rounds[grains, callers], _ = measure(options.binary, cluster, grains, callers, options.seconds)
    with local_cluster(options.binary, SILOS, agents=0, partitions=PARTITIONS) as cluster:
        rounds[1, 64], samples = measure(options.binary, cluster, 1, 64, options.sustained)

    print(f"\nDurable commands ({SILOS} silos, {PARTITIONS} partitions, {os.cpu_count()} cores)\n")
    head("grains", "callers", "commands/s", "p50 ms", "p99 ms", "rejected", "silo CPU µs per command", "vs. baseline")
    row("baseline: the C loop of streams", "", f"{baseline_rate:,.0f}", "", "", "", f"{baseline_cpu:.1f}", "")
    for (grains, callers), seen in rounds.items():
        refused = ", ".join(f"{count:,} {code}" for code, count in seen["refused"].items()) or 0
        cells = [
            f"{grains:,}",
            f"{callers:,}",
            f"{seen['per_s']:,.0f}",
            f"{seen['p50_ms']:.1f}",
            f"{seen['p99_ms']:.1f}",
        ]
        row(*cells, refused, f"{seen['cpu_us']:.0f}", f"{seen['per_s'] / baseline_rate:.3f}")
    show_goals(rounds)
    print("\nOne grain, over time\n")
    head("seconds", "owning silo, resident MB", "changelog, MB")
    for index, (resident, changelog) in enumerate(samples):
        row(10 * index, f"{resident:.0f}", f"{changelog:.0f}")


if __name__ == "__main__":
    main()
