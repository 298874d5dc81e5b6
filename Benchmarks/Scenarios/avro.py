#!/usr/bin/env python3
"""Compares the generated Avro code with avro-c's generic values, encoding and decoding one start event on one thread.

avro-c reuses a single value, while the generated code creates a new struct each time (see AvroBenchmark).

    Benchmarks/avro

Requires .build/release/avro-benchmark, which `make bench` builds.
"""

import argparse
import pathlib
import re
import subprocess
import sys

from report import ROOT, Goals, head, row

RATIO = re.compile(r"(\w+): generated ([\d.]+), avro-c ([\d.]+), ratio ([\d.]+)")
OTHER_SCHEMA = re.compile(r"decode, written with another schema: ([\d.]+)")


def main():
    arguments = argparse.ArgumentParser(description="Compare the generated Avro code with avro-c.")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/avro-benchmark"))
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Run `make bench` to build it.")
    output = subprocess.run([options.binary], check=True, stdout=subprocess.PIPE, text=True).stdout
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
