"""End-to-end workflows over HTTP on a new local cluster, compared with a baseline and Celery.

The Orchestra measurement (workflow_load.c) covers the whole path: HTTP request, start event, workflow grain, task,
agent, task result, workflow grain and HTTP response. The baseline (kafka_hops.c) is three Kafka hops in C on the same
broker, without HTTP, state or transactions. Celery runs on Redis behind an HTTP server (Baselines/summaries.py) and
uses the same load generator as Orchestra. Absolute numbers vary with the machine, so compare the ratios.

    Benchmarks/run http-workflows [--seconds N] [--partitions P]
"""

import argparse
import contextlib
import os
import platform
import socket
import subprocess
import sys
import tempfile
import urllib.parse

from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, compile_program, head, json_lines, row, running, usage

sys.path.insert(0, str(ROOT / "Tests/Conformance"))

from broker_process import free_port, wait_until  # noqa: E402

PRODUCTS = ["orchestra"]
SETUP = "--bench"

ORCHESTRA = ROOT / ".build/release/orchestra"
ROUNDS = ["1", "16", "64"]


def accepts(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True


@contextlib.contextmanager
def celery_on_redis():
    """Starts Redis, a Celery worker and an HTTP server, and yields the server's port.

    Redis writes an append-only file, so that its durability is comparable to Orchestra's.
    """
    port, redis_port, programs = free_port(), free_port(), ROOT / ".venv/bin"
    redis = ["redis-server", "--bind", "127.0.0.1", "--port", redis_port, "--appendonly", "yes", "--save", ""]
    # Use threads instead of processes, because these short tasks need a third less CPU time in threads.
    worker = [programs / "celery", "--app", "summaries", "worker", "--pool", "threads"]
    # Use asyncio's event loop. With uvloop, a few of the 64 callers starve until the others finish.
    server = [programs / "uvicorn", "summaries:application", "--port", port, "--loop", "asyncio"]
    server += ["--workers", os.cpu_count(), "--no-access-log"]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    environment = os.environ | {"REDIS_URL": f"redis://127.0.0.1:{redis_port}"}
    python = quiet | {"cwd": ROOT / "Benchmarks/Baselines", "env": environment}
    with tempfile.TemporaryDirectory() as data, running(redis, cwd=data, **quiet):
        wait_until(lambda: accepts(redis_port), "Redis accepts connections")
        with running(worker, **python), running(server, **python):
            wait_until(lambda: accepts(port), "uvicorn accepts connections")
            yield port


def measure_celery(load, seconds):
    """Returns the result of each Celery round, or an empty list if Celery is not installed or fails."""
    try:
        with celery_on_redis() as port:
            caller = [load, "127.0.0.1", str(port)]
            json_lines([*caller, "2", "8"])
            return json_lines([*caller, str(seconds), *ROUNDS])
    except (OSError, AssertionError, subprocess.CalledProcessError) as error:
        print(f"Celery: {error}", file=sys.stderr)
        return []


def show_goals(silos, baseline, ours):
    goals = Goals()
    alone, many = ours["callers-1"], ours["callers-64"]
    if silos == 1:
        goals.at_most("one silo, 1 at a time, p50", alone["p50_us"] / 1000, 15, " ms")
        goals.at_least("one silo, 64 at a time", many["per_s"], 1000, "/s")
    goals.at_most("1 at a time, p50", alone["p50_us"] / 1000, 10, " ms")
    goals.at_most("1 at a time, p99", alone["p99_us"] / 1000, 30, " ms")
    goals.at_least("64 at a time", many["per_s"], 2000, "/s")
    goals.at_least("64 at a time, ratio to baseline", many["per_s"] / baseline["callers-64"]["per_s"], 0.4)
    goals.at_most("64 at a time, p50", many["p50_us"] / 1000, 40, " ms")
    goals.at_most("64 at a time, p99", many["p99_us"] / 1000, 120, " ms")
    goals.show()


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--seconds", type=float, default=10, help="duration of each round (default 10)")
    arguments.add_argument("--partitions", type=int, default=16, help="partitions for each topic (default 16)")
    arguments.add_argument("--silos", type=int, default=1, help="number of silos (default 1)")
    arguments.add_argument("--agents", type=int, default=1, help="number of agent workers (default 1)")
    options = arguments.parse_args()
    if not ORCHESTRA.exists():
        sys.exit(f"{ORCHESTRA} is missing. Check the path, or omit --no-build.")
    hops = compile_program("Baselines/kafka_hops.c", "-lrdkafka")
    load = compile_program("Scenarios/shared/workflow_load.c", "-lpthread")

    celery = {entry["bench"]: entry for entry in measure_celery(load, options.seconds)}
    with local_cluster(ORCHESTRA, options.silos, options.agents, partitions=options.partitions) as cluster:
        gateway = urllib.parse.urlsplit(cluster["gateways"][0])
        caller = [load, gateway.hostname, str(gateway.port)]
        json_lines([*caller, "2", "8"])  # Warm up caches, connections and topic metadata.
        idle = {name: usage(pid) for name, pid in cluster["pids"].items()}
        baseline = {entry["bench"]: entry for entry in json_lines([hops, cluster["kafka"], str(options.seconds)])}
        before = {name: usage(pid) for name, pid in cluster["pids"].items()}
        ours = json_lines([*caller, str(options.seconds), *ROUNDS])
        after = {name: usage(pid) for name, pid in cluster["pids"].items()}

    machine = f"{os.cpu_count()} cores, {platform.machine()}"
    nodes = f"{options.partitions} partitions; silos: {options.silos}, agents: {options.agents}, gateways: 1"
    print(f"\nWorkflow, HTTP to HTTP ({machine}; {nodes})\n")
    head("callers", "system", "per second", "p50 ms", "p99 ms", "ratio to baseline")
    for entry in ours:
        count = int(entry["bench"].removeprefix("callers-"))
        base, peer = baseline[entry["bench"]], celery.get(entry["bench"])
        for name, line in (("baseline: 3 hops in C", base), ("orchestra", entry), ("peer: Celery on Redis", peer)):
            if not line:
                row(count, name, "missing or failed; run scripts/setup --bench", "", "", "")
                continue
            row(
                count,
                name,
                f"{line['per_s']:,.0f}",
                f"{line['p50_us'] / 1000:.1f}",
                f"{line['p99_us'] / 1000:.1f}",
                "" if line is base else f"{line['per_s'] / base['per_s']:.2f}",
            )
    show_goals(options.silos, baseline, {entry["bench"]: entry for entry in ours})
    done = sum(entry["n"] for entry in ours)
    print("\nResource usage during the Orchestra rounds\n")
    head("process", "CPU ms per workflow", "resident MB idle", "resident MB after", "peak MB")
    for name in cluster["pids"]:
        cpu = (after[name][0] - before[name][0]) / max(done, 1) * 1000
        row(name, f"{cpu:.2f}", f"{idle[name][1]:.0f}", f"{after[name][1]:.0f}", f"{after[name][2]:.0f}")


if __name__ == "__main__":
    main()
