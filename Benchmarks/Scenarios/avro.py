"""Encoding and decoding of a start event on one thread, compared with avro-c's generic values.

avro-c reuses a single value, while the generated code creates a new struct each time (see AvroBenchmark).

    Benchmarks/run avro [--binary PATH] [--count N]
"""

import argparse
import pathlib
import re
import subprocess
import sys

from shared.report import ROOT, Goals, head, row

PRODUCTS = ["avro-benchmark"]

RATIO = re.compile(r"(\w+): generated ([\d.]+), avro-c ([\d.]+), ratio ([\d.]+)")
OTHER_SCHEMA = re.compile(r"decode, written with another schema: ([\d.]+)")


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/avro-benchmark"))
    arguments.add_argument("--count", type=int, default=200_000, help="events in each round (default 200,000)")
    options = arguments.parse_args()
    if options.count < 100:
        arguments.error("--count must be at least 100, so that a round takes a measurable time.")
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    output = subprocess.run([options.binary, str(options.count)], check=True, stdout=subprocess.PIPE, text=True).stdout
    ratios = {found[1]: found.groups()[1:] for found in RATIO.finditer(output)}
    other = OTHER_SCHEMA.search(output)
    if set(ratios) != {"encode", "decode"} or not other:
        sys.exit(f"Could not parse the output of avro-benchmark:\n{output}")
    print("\nAvro. Millions of start events per CPU second\n")
    head("operation", "generated code", "baseline: avro-c", "ratio to baseline")
    for what, figures in ratios.items():
        row(what, *figures)
    row("decode, written with another schema", other[1], "", "")
    goals = Goals()
    for what, (_, _, ratio) in ratios.items():
        goals.at_least(f"{what}, ratio to avro-c", float(ratio), 1.0)
    goals.show()


if __name__ == "__main__":
    main()
