"""Running and waiting workflows that are written as functions, on two silos and one agent worker.

The first part runs 64 workflows concurrently. Each has ten sequential steps, performed by an agent that returns
immediately. For comparison, DBOS runs the same ten steps as functions in one process and stores its workflows in SQLite
(Baselines/ten_steps.py).

The second part starts workflows that wait for human input. It measures the silo memory per workflow and the total CPU
usage.

    Benchmarks/run workflows [--count N] [--waiting N]
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time

from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, head, row, usage

PRODUCTS = ["TransportBenchmark"]
SETUP = "--bench"

STEPS, OUTSTANDING, SILOS, PARTITIONS = 10, 64, 2, 16


def load(binary, cluster, kind, count):
    ports = ",".join(address.rsplit(":", 1)[1] for address in cluster["silos"])
    command = [binary, kind, ports, PARTITIONS, count, OUTSTANDING]
    return json.loads(subprocess.run(list(map(str, command)), stdout=subprocess.PIPE, check=True).stdout)


def cpu(cluster):
    return sum(usage(pid)[0] for name, pid in cluster["pids"].items() if name != "up")


def silo_memory(cluster):
    return sum(usage(pid)[1] for name, pid in cluster["pids"].items() if name.startswith("silo"))


def measure_dbos(count):
    """Returns the number of steps that DBOS runs per second."""
    python, program = ROOT / ".venv/bin/python", ROOT / "Benchmarks/Baselines/ten_steps.py"
    with tempfile.TemporaryDirectory() as folder:
        command = [python, program, folder, str(count), str(STEPS), str(OUTSTANDING)]
        return float(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.split()[-1])


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--count", type=int, default=5000, help="ten-step workflows (default 5,000)")
    arguments.add_argument("--waiting", type=int, default=100_000, help="waiting workflows (default 100,000)")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/TransportBenchmark"))
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    peer = measure_dbos(max(options.count // 10, 50))
    with local_cluster(options.binary, SILOS, agents=1, partitions=PARTITIONS) as cluster:
        load(options.binary, cluster, "workflows", 200)
        spent = cpu(cluster)
        seen = load(options.binary, cluster, "workflows", options.count)
        spent = cpu(cluster) - spent
    with local_cluster(options.binary, SILOS, agents=1, partitions=PARTITIONS) as cluster:
        load(options.binary, cluster, "workflows", 200)
        before = silo_memory(cluster)
        waiting = load(options.binary, cluster, "waiting", options.waiting)
        time.sleep(60)  # Let the silos evict idle decoded states and workflow functions.
        grown = silo_memory(cluster) - before
        idle = cpu(cluster)
        time.sleep(20)
        idle = (cpu(cluster) - idle) / 20

    steps = seen["done"] * STEPS / seen["seconds"]
    print(f"\nWorkflows of {STEPS} steps, {OUTSTANDING} at a time ({SILOS} silos, {os.cpu_count()} cores)\n")
    head("", "steps/s", "workflow p50 ms", "p99 ms", "total CPU µs per step")
    row("DBOS on SQLite", f"{peer:,.0f}", "", "", "")
    row(
        "Orchestra",
        f"{steps:,.0f}",
        f"{seen['p50_ms']:.0f}",
        f"{seen['p99_ms']:.0f}",
        f"{spent / seen['done'] / STEPS * 1e6:.0f}",
    )
    each = grown * 1024 / waiting["done"]
    print(f"\n{waiting['done']:,} workflows that wait for a person\n")
    head("started/s", "silo memory per workflow, KB", "% of a core while they wait")
    row(f"{waiting['done'] / waiting['seconds']:,.0f}", f"{each:.2f}", f"{idle * 100:.1f}")
    goals = Goals()
    goals.at_least("steps/s", steps, 3000, "/s")
    goals.at_least("ratio to DBOS", steps / peer, 10, "x")
    goals.at_most("memory per waiting workflow, including its standby", each, 4, " KB")
    goals.at_most("cluster CPU while the workflows wait", idle * 100, 3, " %")
    goals.show()


if __name__ == "__main__":
    main()
