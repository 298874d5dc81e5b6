"""Throughput, commit latency and startup of the local broker, compared with a baseline.

The benchmark measures produce and consume throughput for 256-byte records, and the latency of transactional commits.
The baseline for these is librdkafka's in-process mock cluster, which has no disk and no validation. The benchmark also
measures 1,000 topics of 32 partitions, startup with a large data set, and idle resource usage. Absolute numbers vary
with the machine, so compare the ratios.

    Benchmarks/run broker [--only PART...] [--rounds N] [--records N] [--gigabytes G] [--seconds S] [--binary PATH]

The startup benchmark needs enough free space in TMPDIR for its data. Measuring with a cold page cache requires root.
"""

import argparse
import json
import os
import pathlib
import statistics
import struct
import subprocess
import sys
import time

from shared.report import ROOT, compile_program

sys.path.insert(0, str(ROOT / "Tests/Conformance"))


from broker_process import BrokerProcess  # noqa: E402
from confluent_kafka.admin import AdminClient, NewTopic  # noqa: E402
from kafka_wire import Connection, string  # noqa: E402
from shared import broker_commits, broker_startup  # noqa: E402

PRODUCTS = ["orchestra"]
SETUP = "--tests"

TOPICS, PARTITIONS, PRODUCERS = 1000, 32, 32
IDLE_SECONDS = 10
PARTS = ["idle", "rates", "commits", "topics", "start-up"]


def compile_load():
    return compile_program("Scenarios/shared/broker_load.c", "-lrdkafka", "-lpthread")


def measured(*command):
    output = subprocess.run(
        [str(part) for part in command], check=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
    ).stdout
    return {entry["bench"]: entry for entry in map(json.loads, output.splitlines())}


def row(*cells):
    print("| " + " | ".join(str(cell) for cell in cells) + " |", flush=True)


def idle(broker):
    """Returns an idle broker's CPU usage, as a percentage of one core, and its resident memory in megabytes."""
    before = broker.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    return (broker.cpu_seconds() - before) / IDLE_SECONDS * 100, broker.memory()[0]


def rates(broker, load, records):
    baseline = measured(load, "rates", "mock", records)
    ours = measured(load, "rates", broker.bootstrap, records)
    for bench in ("produce", "consume"):
        base, mine = baseline[bench]["per_s"], ours[bench]["per_s"]
        goal = ">= 0.5 of baseline" + (", >= 200,000/s" if bench == "produce" else "")
        row(f"{bench}, 256 bytes, per second", f"{mine:,.0f}", f"{base:,.0f}", f"{mine / base:.2f}", goal)


def commits(broker, load, seconds):
    """Measures commit latency in a closed loop, which saturates the machine, and at fixed rates, which do not."""
    for count, pace in ((1, None), (PRODUCERS, None), (PRODUCERS, 5), (PRODUCERS, 10)):
        arguments = [count, seconds, *([pace] if pace else [])]
        baseline = measured(load, "commits", "mock", *arguments)["commits"]
        before = broker.cpu_seconds()
        ours = measured(load, "commits", broker.bootstrap, *arguments)["commits"]
        spent = (broker.cpu_seconds() - before) / ours["n"] * 1000
        row(
            f"commit, {count} producer{'s' * (count > 1)}" + (f", each {pace}/s" if pace else ", closed loop"),
            f"{latency(ours)}; CPU: clients {ours['client_cpu_ms']:.2f} ms, broker {spent:.2f} ms",
            f"{latency(baseline)}; CPU: clients with mock {baseline['client_cpu_ms']:.2f} ms",
            f"p50 {ours['p50_ms'] / baseline['p50_ms']:.2f}, p99 {ours['p99_ms'] / baseline['p99_ms']:.2f}",
            "p50 <= 3 ms, p99 <= 15 ms" if count > 1 else "",
        )

    for pace in (5, 10):
        p50, p99 = broker_commits.measure(broker, PRODUCERS, pace, seconds)
        row(
            f"commit, {PRODUCERS} raw clients in Python, each {pace}/s",
            f"p50 {p50:.1f} ms, p99 {p99:.1f} ms for AddPartitionsToTxn, Produce and EndTxn",
            "",
            "",
            "p50 <= 3 ms, p99 <= 15 ms",
        )


def latency(entry):
    return (
        f"p50 {entry['p50_ms']:.1f} ms, p99 {entry['p99_ms']:.1f} ms, p99 from schedule {entry['late_p99_ms']:.1f} ms, "
        f"{entry['per_s']:,.0f}/s"
    )


def metadata(broker, topic):
    """Returns the median latency of 21 Metadata requests in seconds, measured to the last byte of the response."""
    connection, took = Connection(broker.bootstrap), []
    body = struct.pack(">i", -1) if topic is None else struct.pack(">i", 1) + string(topic)
    for _ in range(21):
        began = time.monotonic()
        connection.call(3, 1, body)
        took.append(time.monotonic() - began)
    connection.close()
    return statistics.median(took)


def many_topics(broker):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 2})
    began = time.monotonic()
    for start in range(0, TOPICS, 100):
        new = [NewTopic(f"many-{number}", PARTITIONS, 1) for number in range(start, start + 100)]
        for future in admin.create_topics(new, request_timeout=60).values():
            future.result(60)
    made = time.monotonic() - began
    began = time.monotonic()
    found = admin.list_topics(timeout=60).topics
    listed = time.monotonic() - began
    assert sum(name.startswith("many-") for name in found) == TOPICS, "not all topics are listed"
    memory = broker.memory()[0]
    row(
        f"{TOPICS} topics x {PARTITIONS} partitions",
        f"created in {made:.1f} s, listed by confluent-kafka in {listed:.2f} s; Metadata of all "
        f"{metadata(broker, None) * 1000:.1f} ms, of one {metadata(broker, 'many-500') * 1000:.2f} ms",
        "",
        "",
        "",
    )
    broker.kill()
    started = broker.start()
    row(
        "startup with these topics, after a kill",
        f"{started:.2f} s, {broker.memory()[0]:.0f} MB (before {memory:.0f})",
        "",
        "",
        "",
    )


def idle_and_load(options, command, load):
    parts = options.only
    with BrokerProcess(command) as broker:
        if "idle" in parts:
            cpu, memory = idle(broker)
            row("idle, fresh", f"{cpu:.1f} % CPU, {memory:.0f} MB", "", "", "<= 1 %, <= 60 MB")
        for _ in range(options.rounds if "rates" in parts else 0):
            rates(broker, load, options.records)
        for _ in range(options.rounds if "commits" in parts else 0):
            commits(broker, load, options.seconds)
        if "idle" in parts and {"rates", "commits"} & set(parts):
            time.sleep(2)
            cpu, memory = idle(broker)
            row("idle, after the load", f"{cpu:.1f} % CPU, {memory:.0f} MB", "", "", "<= 1 %")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="parts to measure (default: all)")
    parser.add_argument("--rounds", type=int, default=1, help="rounds of the rates and commits parts (default 1)")
    parser.add_argument("--records", type=int, default=1_000_000, help="records for the rates part (default 1,000,000)")
    parser.add_argument("--gigabytes", type=float, default=1, help="startup data size (default 1; the goal assumes 10)")
    parser.add_argument("--seconds", type=float, default=10, help="duration of each commit measurement (default 10)")
    parser.add_argument("--binary", default=str(ROOT / ".build/release/orchestra"))
    options = parser.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    command = f"{options.binary} broker --data-dir {{data}} --listen 127.0.0.1:{{port}} --no-registry"
    load = compile_load()
    print(f"\nLocal broker ({os.cpu_count()} cores, load {os.getloadavg()[0]:.1f} before)\n")
    row("measurement", "orchestra", "baseline", "ratio to baseline", "goal")
    row(*["---"] * 5)
    if {"idle", "rates", "commits"} & set(options.only):
        idle_and_load(options, command, load)
    if "topics" in options.only:
        with BrokerProcess(command) as broker:
            many_topics(broker)
    if "start-up" in options.only:
        with BrokerProcess(command) as broker:
            broker_startup.measure(broker, options.gigabytes, row)
    return 0


if __name__ == "__main__":
    sys.exit(main())
