"""The cost of API keys, tracing, lists and event streams in a gateway.

* API keys and tracing: runs the workload of http-workflows with 64 callers, alternating between both features enabled
  and both disabled.
* Listing: lists the newest 50 of 100,000 workflows.
* Event streams: opens streams for 1,000 workflows on one gateway, and then cancels each workflow.

    Benchmarks/run gateways [--binary B]
"""

import argparse
import asyncio
import contextlib
import http.server
import json
import os
import pathlib
import subprocess
import sys
import threading
import time
import urllib.parse

from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, compile_program, head, row, usage

PRODUCTS = ["orchestra"]

CALLERS, STREAMS = 64, 1000


class Collector(http.server.ThreadingHTTPServer):
    """A trace collector that accepts and discards traces."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Collector.Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


def load(program, cluster, seconds, key=None):
    gateway = urllib.parse.urlsplit(cluster["gateways"][0])
    run = subprocess.run(
        [program, gateway.hostname, str(gateway.port), str(seconds), str(CALLERS)],
        check=True,
        stdout=subprocess.PIPE,
        env=os.environ | ({"ORCHESTRA_GATEWAY_KEY": key} if key else {}),
    )
    return json.loads(run.stdout)


async def request(gateway, method, path, body=b""):
    """Sends a request, and returns the response's status line and headers with the connection's reader and writer."""
    reader, writer = await asyncio.open_connection(gateway.hostname, gateway.port)
    writer.write(
        f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\n\r\n".encode()
        + body
    )
    text = await reader.readuntil(b"\r\n\r\n")
    return text, reader, writer


async def measure_list(gateway, query):
    """Returns the sorted latencies of 50 list requests, in milliseconds."""
    times = []
    for _ in range(50):
        start = time.perf_counter()
        text, reader, writer = await request(gateway, "GET", f"/v1/workflows?{query}")
        length = next(int(line[15:]) for line in text.lower().split(b"\r\n") if line.startswith(b"content-length:"))
        await reader.readexactly(length)
        times.append((time.perf_counter() - start) * 1000)
        writer.close()
    return sorted(times)


async def measure_streams(gateway, pid):
    """Returns the gateway's memory growth in megabytes, and each cancellation event's latency in milliseconds."""
    trigger = {"workflow": "summarize", "input": "later", "startAt": "2100-01-01T00:00:00Z"}
    for number in range(STREAMS):
        _, _, writer = await request(
            gateway, "POST", "/v1/workflows", json.dumps(trigger | {"id": f"s{number}"}).encode()
        )
        writer.close()
    before = usage(pid)[1]
    streams = [await request(gateway, "GET", f"/v1/workflows/s{number}/events") for number in range(STREAMS)]
    for _, reader, _ in streams:
        await reader.readuntil(b'"scheduled"')
    grown, times = usage(pid)[1] - before, []
    for number, (_, reader, writer) in enumerate(streams):
        start = time.perf_counter()
        _, _, other = await request(gateway, "POST", f"/v1/workflows/s{number}/cancel")
        await reader.readuntil(b'"cancelled"')
        times.append((time.perf_counter() - start) * 1000)
        other.close()
        writer.close()
    return grown, sorted(times)


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/orchestra"))
    arguments.add_argument("--seconds", type=float, default=10, help="duration of each workflow round (default 10)")
    arguments.add_argument("--workflows", type=int, default=100_000, help="workflows to create (default 100,000)")
    options = arguments.parse_args()
    if not pathlib.Path(options.binary).exists():
        sys.exit(f"{options.binary} is missing. Check the path, or omit --no-build.")
    program, collector = compile_program("Scenarios/shared/workflow_load.c", "-lpthread"), Collector()
    closed = {
        "ORCHESTRA_GATEWAY_AUTH_MODE": "required",
        "ORCHESTRA_TRACES_ENDPOINT": f"http://127.0.0.1:{collector.server_port}",
    }
    with contextlib.ExitStack() as stack:
        plain = stack.enter_context(local_cluster(options.binary))
        guarded = stack.enter_context(local_cluster(options.binary, settings=closed))
        silo = guarded["silos"][0]
        key = subprocess.run(
            [options.binary, "keys", "create", "bench", "--scopes", "all", "--silo", silo],
            check=True, stdout=subprocess.PIPE, text=True,
        ).stdout.strip()  # fmt: skip
        rates = {"plain": [], "guarded": []}
        for round in range(5):
            for name in sorted(rates, reverse=round % 2 == 1):
                cluster, shown = (plain, None) if name == "plain" else (guarded, key)
                seen = load(program, cluster, options.seconds, shown)
                if round > 0:
                    rates[name].append(seen["per_s"])
    middle = {name: sorted(all)[len(all) // 2] for name, all in rates.items()}

    with local_cluster(options.binary, silos=3) as cluster:
        gateway, done = urllib.parse.urlsplit(cluster["gateways"][0]), 0
        while done < options.workflows:
            done += load(program, cluster, 5)["n"]
        newest = asyncio.run(measure_list(gateway, "limit=50"))
        nothing = asyncio.run(measure_list(gateway, "limit=50&status=failed"))
        grown, times = asyncio.run(measure_streams(gateway, cluster["pids"]["gateway-1"]))

    print(f"\nGateways ({os.cpu_count()} cores)\n")
    head("", "median", "p98")
    row("workflows/s without keys and traces", f"{middle['plain']:,.0f}", "")
    row("workflows/s with keys and traces", f"{middle['guarded']:,.0f}", "")
    row(f"ms for the newest 50 of {done:,} workflows", f"{newest[25]:.1f}", f"{newest[48]:.1f}")
    row("ms to list failed workflows (no matches)", f"{nothing[25]:.1f}", f"{nothing[48]:.1f}")
    row(
        f"ms from a cancellation to its event, {STREAMS:,} streams",
        f"{times[len(times) // 2]:.1f}",
        f"{times[int(len(times) * 0.98)]:.1f}",
    )
    row("gateway memory per stream, KB", f"{grown * 1024 / STREAMS:.1f}", "")
    goals = Goals()
    goals.at_least("throughput with keys and traces, ratio to without", middle["guarded"] / middle["plain"], 0.9)
    goals.at_most("listing the newest 50, p98", newest[48], 100, " ms")
    goals.show()


if __name__ == "__main__":
    main()
