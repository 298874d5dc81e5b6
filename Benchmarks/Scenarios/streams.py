"""Consuming, counting per key and producing exactly once, compared with a baseline.

The input is produced in advance: 300-byte records for 10,000 keys in 8 partitions. The baseline (kafka_loop.c) is a
librdkafka loop in C that keeps its counts in memory and commits a transaction every 100 ms. Orchestra (StreamBenchmark)
uses one grain per key and stores the counts as Avro records in the changelog. A read_committed consumer measures the
time from the first output record to the last. It also verifies that each key's counts are consecutive.

    Benchmarks/run streams [--records N]
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import urllib.request

from shared.report import ROOT, Goals, head, row

sys.path.insert(0, str(ROOT / "Tests/Conformance"))


from broker_process import BrokerProcess, free_port  # noqa: E402
from shared.stream_baseline import PARTITIONS, make_topics, measure, measure_baseline  # noqa: E402

PRODUCTS = ["StreamBenchmark"]
SETUP = "--tests"


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--records", type=int, default=500_000, help="number of input records (default 500,000)")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/StreamBenchmark"))
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    registry = f"127.0.0.1:{free_port()}"
    broker = BrokerProcess(
        f"{options.binary} broker --data-dir {{data}} --listen 127.0.0.1:{{port}} --registry-listen {registry}"
    )
    try:
        connections = ["--kafka", broker.bootstrap, "--registry", f"http://{registry}"]
        subprocess.run(
            [options.binary, "schemas", "register", "--registry", f"http://{registry}"],
            check=True,
            stdout=subprocess.DEVNULL,
            cwd=broker.data,
        )
        url = f"http://{registry}/subjects/readings-value/versions/latest"
        with urllib.request.urlopen(url, timeout=10) as response:
            schema = json.load(response)["id"]
        baseline = measure_baseline(broker.bootstrap, broker.data, options.records, schema)
        make_topics(broker.bootstrap, "counted-readings")
        command = [options.binary, "silo", "--listen", "127.0.0.1:0", "--set", f"silo.partitions={PARTITIONS}"]
        command += ["--data-dir", str(pathlib.Path(broker.data) / "silo"), *connections]
        ours = measure(broker.bootstrap, broker.data, "counted-readings", options.records, command)
    finally:
        broker.stop()
    print(f"\nConsume, count per key, produce, exactly once ({options.records:,} records, {os.cpu_count()} cores)\n")
    head("system", "records/s", "CPU µs per record", "ratio to baseline")
    row("baseline: a C loop, counts in memory", f"{baseline[0]:,.0f}", f"{baseline[1]:.1f}", "")
    row("orchestra, counts in the changelog", f"{ours[0]:,.0f}", f"{ours[1]:.1f}", f"{ours[0] / baseline[0]:.2f}")
    goals = Goals()
    goals.at_least("records/s, ratio to baseline", ours[0] / baseline[0], 0.5)
    goals.at_most("CPU per record", ours[1], 8, " µs")
    goals.show()


if __name__ == "__main__":
    main()
