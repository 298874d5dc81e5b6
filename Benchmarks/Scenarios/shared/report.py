"""Shared benchmark helpers that print tables and goals, compile C programs, and measure resource usage."""

import contextlib
import json
import os
import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[3]
BUILD = ROOT / ".build/benchmarks"


def json_lines(command):
    """Runs a program and returns the JSON objects that it prints, one per line. Ignores all other lines."""
    output = subprocess.run(list(map(str, command)), check=True, stdout=subprocess.PIPE, text=True).stdout
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


def row(*cells):
    print("| " + " | ".join(str(cell) for cell in cells) + " |", flush=True)


def head(*titles):
    row(*titles)
    row(*["---"] * len(titles))


class Goals:
    """A table of measured values and their goals. A value of None means that it was not measured."""

    def __init__(self):
        self.lines = []

    def at_least(self, what, figure, goal, unit=""):
        self._add(what, figure, ">=", goal, unit, figure is not None and figure >= goal)

    def at_most(self, what, figure, goal, unit=""):
        self._add(what, figure, "<=", goal, unit, figure is not None and figure <= goal)

    def _add(self, what, figure, sign, goal, unit, met):
        verdict = "not measured" if figure is None else "met" if met else "missed"
        self.lines.append((what, "-" if figure is None else number(figure) + unit, f"{sign} {goal:,}{unit}", verdict))

    def show(self):
        if not self.lines:
            return
        print()
        head("measurement", "value", "goal", "")
        for line in self.lines:
            row(*line)


def number(figure):
    """Formats a number with fewer decimal places the larger it is."""
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.1f}" if figure >= 10 else f"{figure:.2f}"


def compile_program(path, *libraries):
    """Compiles a program if its binary is missing or stale, and returns the binary's path.

    `path` names a C or C++ file, relative to the Benchmarks folder.
    """
    source = ROOT / "Benchmarks" / path
    compiler = ["g++", "-std=c++17"] if source.suffix == ".cpp" else ["gcc", "-std=gnu11"]
    binary = BUILD / source.stem
    BUILD.mkdir(parents=True, exist_ok=True)
    if not binary.exists() or binary.stat().st_mtime < source.stat().st_mtime:
        # A baseline must use the same librdkafka as the release build that it is compared with.
        search_path = f"-Wl,-rpath,{ROOT / '.build/librdkafka'}"
        subprocess.run([*compiler, "-O2", "-o", binary, source, search_path, *libraries], check=True)
    return binary


@contextlib.contextmanager
def running(command, **options):
    """Starts a process, and terminates it when the `with` block exits."""
    process = subprocess.Popen(list(map(str, command)), **options)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def cpu_seconds(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def usage(pid):
    """Returns a process's CPU time in seconds, and its current and peak resident memory in megabytes."""
    status = pathlib.Path(f"/proc/{pid}/status").read_text().splitlines()
    memory = {line.split(":")[0]: int(line.split()[1]) / 1024 for line in status if line.startswith("Vm")}
    return cpu_seconds(pid), memory["VmRSS"], memory["VmHWM"]
