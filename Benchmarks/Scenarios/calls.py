"""Calls to a silo's in-memory grains, compared with baselines and other actor systems.

There are three baselines: an epoll echo server in C (call_epoll.c), an echo server on SwiftNIO's event loop, and
SwiftNIO with one Swift actor per key. The goals are ratios to the last baseline. TransportBenchmark implements the
SwiftNIO baselines and the Orchestra workload. The benchmark also measures Erlang/OTP (Baselines/echo.erl) and the C++
Actor Framework (Baselines/echo.cpp) if they are installed.

    Benchmarks/run calls [--seconds N]
"""

import argparse
import json
import os
import pathlib
import re
import secrets
import subprocess
import sys

from shared.report import BUILD, ROOT, Goals, compile_program, cpu_seconds, head, row, running

sys.path.insert(0, str(ROOT / "Tests/Conformance"))

from broker_process import BrokerProcess, free_port  # noqa: E402

PRODUCTS = ["TransportBenchmark"]
SETUP = "--bench"

NAMES = {
    "epoll": "baseline: epoll in C",
    "nio-echo": "baseline: NIO",
    "nio-actor": "baseline: NIO, an actor per key",
    "transport": "orchestra's transport, an actor per key",
    "grain": "orchestra, in-memory grains",
}
COUNTS = (1, 64, 1024)
# Matches a TransportBenchmark result: outstanding calls, implementation, calls/s, p50 and p99 in µs, CPU µs per call.
LINE = re.compile(r"\s*(\d+) (\S+)" + r"\s+([\d.]+)" * 4)
FIRST_CALLS = re.compile(r"\s*\d+ grain, its first call\s+([\d.]+)")


def measure_epoll(seconds):
    program = compile_program("Baselines/call_epoll.c")
    output = subprocess.run([program, str(seconds)], check=True, stdout=subprocess.PIPE, text=True).stdout
    lines = map(json.loads, output.splitlines())
    return {
        ("epoll", line["outstanding"]): tuple(line[key] for key in ("per_s", "p50_us", "p99_us", "cpu_us"))
        for line in lines
    }


def parse_results(output):
    """Returns the results by (implementation, outstanding calls), and the rate of first calls to grains per second."""
    figures = {(found[2], int(found[1])): tuple(map(float, found.groups()[2:])) for found in LINE.finditer(output)}
    first_calls = FIRST_CALLS.search(output)
    missing = [(name, count) for name in list(NAMES)[1:] for count in COUNTS if (name, count) not in figures]
    if missing or not first_calls:
        sys.exit(f"TransportBenchmark printed no results for {missing or 'first calls'}:\n{output}")
    return figures, float(first_calls[1])


def measure_swift(binary, seconds):
    registry, port = f"127.0.0.1:{free_port()}", str(free_port())
    broker = BrokerProcess(
        f"{binary} broker --data-dir {{data}} --listen 127.0.0.1:{{port}} --registry-listen {registry}"
    )
    data = pathlib.Path(broker.data)
    command = [binary, "silo", "--listen", f"127.0.0.1:{port}", "--data-dir", str(data / "silo")]
    command += ["--kafka", broker.bootstrap, "--registry", f"http://{registry}"]
    try:
        with open(data / "silo.log", "w", encoding="utf-8") as log:
            silo = subprocess.Popen(command, stdout=log, stderr=log, cwd=data)
        try:
            command = [binary, str(seconds), port, str(silo.pid)]
            return parse_results(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout)
        finally:
            silo.kill()
            silo.wait()
    finally:
        broker.stop()


def erlang_commands(port):
    BUILD.mkdir(parents=True, exist_ok=True)
    subprocess.run(["erlc", "-o", BUILD, ROOT / "Benchmarks/Baselines/echo.erl"], check=True)
    # Each node gets half of the cores. A fixed port replaces epmd, Erlang's port mapper daemon.
    node = ["erl", "-noshell", "+S", max(1, os.cpu_count() // 2), "-setcookie", secrets.token_hex(8)]
    node += ["-start_epmd", "false", "-erl_epmd_port", port, "-kernel", "inet_dist_use_interface", "{127,0,0,1}"]
    return (
        [*node, "-name", "server@127.0.0.1", "-s", "echo", "serve"],
        [*node, "-name", "caller@127.0.0.1", "-dist_listen", "false", "-s", "echo", "call"],
    )


def caf_commands(port):
    program = compile_program("Baselines/echo.cpp", "-lcaf_io", "-lcaf_core")
    return [program, "serve", port], [program, "call", port]


# Maps each peer to its title, its Debian packages, and a function that returns its server and client commands.
PEERS = {
    "erlang": ("peer: Erlang/OTP, a process per key", "erlang-base", erlang_commands),
    "caf": ("peer: C++ Actor Framework, an actor per key", "g++ libcaf-dev", caf_commands),
}


def measure_peer(name, commands, seconds):
    """Starts a peer's server, waits until it is ready, and measures calls from the peer's client."""
    serve, call = commands(free_port())
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "cwd": BUILD}
    rounds = [(64, 1)] + [(count, seconds) for count in COUNTS]  # The first round is a warm-up.
    figures = {}
    with running(serve, **pipes) as server:
        server.stdout.readline()
        with running(call, **pipes) as caller:
            for count, duration in rounds:
                spent = -cpu_seconds(server.pid) - cpu_seconds(caller.pid)
                print(count, round(duration * 1000), file=caller.stdin, flush=True)
                calls, p50, p99 = map(int, caller.stdout.readline().split())
                spent += cpu_seconds(server.pid) + cpu_seconds(caller.pid)
                figures[name, count] = (calls / duration, p50, p99, spent / calls * 1e6)
    return figures


def measure_peers(seconds):
    """Returns the results of the peers that are installed."""
    figures = {}
    for name, (title, _, commands) in PEERS.items():
        try:
            figures |= measure_peer(name, commands, seconds)
        except (OSError, ValueError, subprocess.CalledProcessError) as error:
            print(f"{title}: {error}", file=sys.stderr)
    return figures


def show_goals(figures, first_calls):
    def actor_ratio(count, column):
        return figures["grain", count][column] / figures["nio-actor", count][column]

    goals = Goals()
    goals.at_most("1 outstanding, p50, ratio to actor baseline", actor_ratio(1, 1), 1.3)
    goals.at_most("1 outstanding, p99, ratio to actor baseline", actor_ratio(1, 2), 1.3)
    for count, cpu in ((64, 9), (1024, 8)):
        goals.at_least(f"{count:,} outstanding, calls/s, ratio to actor baseline", actor_ratio(count, 0), 1.0)
        goals.at_most(f"{count:,} outstanding, CPU per call", figures["grain", count][3], cpu, " µs")
        peers = [figures[name, count][0] for name in PEERS if (name, count) in figures]
        ahead = figures["grain", count][0] / max(peers) if len(peers) == len(PEERS) else None
        goals.at_least(f"{count:,} outstanding, calls/s, ratio to the faster of Erlang and CAF", ahead, 1.0)
    goals.at_least("first calls to grains", first_calls, 100_000, "/s")
    goals.show()


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--seconds", type=float, default=3, help="duration of each round (default 3)")
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/TransportBenchmark"))
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    figures = measure_epoll(options.seconds) | measure_peers(options.seconds)
    swift, first_calls = measure_swift(options.binary, options.seconds)
    figures |= swift
    print(f"\nCalls between two processes, 10,000 keys, 100 bytes each way ({os.cpu_count()} cores)\n")
    head("outstanding", "system", "calls/s", "p50 µs", "p99 µs", "CPU µs per call", "vs. epoll", "vs. NIO with actors")
    titles = NAMES | {name: title for name, (title, *_) in PEERS.items()}
    for count in COUNTS:
        for name, title in titles.items():
            if (name, count) not in figures:
                row(f"{count:,}", title, f"missing or failed; run apt-get install {PEERS[name][1]}", *[""] * 5)
                continue
            rate, p50, p99, cpu = figures[name, count]
            ratios = [f"{rate / figures[baseline, count][0]:.2f}" for baseline in ("epoll", "nio-actor")]
            row(f"{count:,}", title, f"{rate:,.0f}", f"{p50:,.0f}", f"{p99:,.0f}", f"{cpu:.1f}", *ratios)
    row(64, "orchestra, first calls to in-memory grains", f"{first_calls:,.0f}", *[""] * 5)
    show_goals(figures, first_calls)


if __name__ == "__main__":
    main()
