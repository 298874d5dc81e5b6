"""Conversations and workflows, compared with LangGraph and Temporal.

* Conversation: an agent answers a question with two model calls and one tool call. The fake model responds immediately.
  LangGraph runs in one process and stores its checkpoints in SQLite (Baselines/langgraph_desk.py).
* Workflow: a client starts a workflow with one activity and waits for the result. Temporal runs as its development
  server on SQLite, with a Python worker (Baselines/temporal_worker.py). A production installation of Temporal is
  faster.

The systems take turns, with 1 and with 32 callers, and the table shows the median of the rounds. CPU time includes the
servers and workers, but not the callers or the model. Orchestra uses its local broker, which does not call fsync.

    Benchmarks/run frameworks [--rounds N] [--seconds N] [--temporal PATH] [--binary PATH] [--desk-binary PATH]

Temporal is measured only if its `temporal` command is installed.
"""

import argparse
import asyncio
import collections
import contextlib
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import uuid

from shared.local_cluster import local_cluster
from shared.report import ROOT, Goals, cpu_seconds, head, number, row, running

sys.path.insert(0, str(ROOT / "Tests/Conformance"))

import temporalio.client  # noqa: E402
from broker_process import free_port  # noqa: E402
from shared.fake_model import TOOL_QUESTION, FakeModel, ask, http_client  # noqa: E402

PRODUCTS = ["orchestra", "support-desk"]
SETUP = "--bench"
REQUIREMENTS = "client-requirements.txt"

PEERS = ROOT / "Benchmarks/Baselines"
CALLERS = (1, 32)
TEXT = "The parcel left the warehouse on Monday. It arrived on Wednesday."

# `request` is an async function that performs one unit of work, and `pids` are the processes that serve it.
System = collections.namedtuple("System", "request pids")
Result = collections.namedtuple("Result", "per_second p50_ms cpu_ms")


async def wait_for_port(process, port):
    """Waits until a process accepts connections. Exits if the process stops, or after two minutes."""
    deadline = time.monotonic() + 120
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.close()
            return
        await asyncio.sleep(0.1)
    sys.exit(f"`{' '.join(process.args)}` did not start. Run it to see the error.")


@contextlib.asynccontextmanager
async def orchestra_conversations(binary, model):
    with local_cluster(binary, settings=model.environment) as cluster:
        async with http_client() as client:
            yield System(lambda: ask(client, cluster["gateways"][0], TOOL_QUESTION), list(cluster["pids"].values()))


@contextlib.asynccontextmanager
async def langgraph_conversations(model):
    port = free_port()
    with tempfile.TemporaryDirectory() as data:
        command = [sys.executable, PEERS / "langgraph_desk.py", port, f"{data}/checkpoints.sqlite"]
        with running(command, env=os.environ | model.environment) as server:
            await wait_for_port(server, port)
            async with http_client() as client:
                yield System(lambda: ask(client, f"http://127.0.0.1:{port}", TOOL_QUESTION), [server.pid])


@contextlib.asynccontextmanager
async def orchestra_workflows(binary):
    with local_cluster(binary) as cluster:
        url = f"{cluster['gateways'][0]}/v1/workflows"
        async with http_client() as client:

            async def request():
                async with client.post(url, json={"workflow": "summarize", "input": TEXT}) as response:
                    started = await response.json()
                async with client.get(f"{url}/{started['workflowId']}", params={"wait": "60s"}) as response:
                    workflow = await response.json()
                if workflow["status"] != "completed":
                    raise RuntimeError(f"A workflow did not complete: {workflow}")

            yield System(request, list(cluster["pids"].values()))


@contextlib.asynccontextmanager
async def temporal_workflows(temporal):
    port, queue = free_port(), "benchmark"
    address = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as data:
        command = [temporal, "server", "start-dev", "--headless", "--ip", "127.0.0.1", "--port", port]
        command += ["--db-filename", f"{data}/temporal.sqlite", "--log-level", "error"]
        with running(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            await wait_for_port(server, port)
            client = await temporalio.client.Client.connect(address)
            with running([sys.executable, PEERS / "temporal_worker.py", address, queue]) as worker:

                async def request():
                    async with asyncio.timeout(120):
                        await client.execute_workflow("summarize", TEXT, id=str(uuid.uuid4()), task_queue=queue)

                yield System(request, [server.pid, worker.pid])


async def measure(system, callers, seconds):
    """Runs one round, in which each caller sends its next request as soon as the previous one completes."""
    latencies = []
    cpu, start = sum(map(cpu_seconds, system.pids)), time.monotonic()

    async def caller():
        while (sent := time.monotonic()) < start + seconds:
            await system.request()
            latencies.append(time.monotonic() - sent)

    await asyncio.gather(*(caller() for _ in range(callers)))
    elapsed, cpu = time.monotonic() - start, sum(map(cpu_seconds, system.pids)) - cpu
    return Result(len(latencies) / elapsed, statistics.median(latencies) * 1000, cpu / len(latencies) * 1000)


async def compare(work, launchers, options):
    """Starts and measures the named systems. Prints and returns the median result by system name and caller count."""
    rounds = collections.defaultdict(list)
    async with contextlib.AsyncExitStack() as stack:
        systems = {name: await stack.enter_async_context(launcher) for name, launcher in launchers.items()}
        for system in systems.values():
            await system.request()  # The first request also waits for workers that are still starting.
            await measure(system, 4, min(options.seconds, 2))
        for _ in range(options.rounds):
            for callers in CALLERS:
                for name, system in systems.items():
                    rounds[name, callers].append(await measure(system, callers, options.seconds))
    medians = {key: Result(*map(statistics.median, zip(*results, strict=True))) for key, results in rounds.items()}
    for (name, callers), result in medians.items():
        row(work, callers, name, *map(number, result))
    return medians


async def run(options):
    print(f"\nOther frameworks ({os.cpu_count()} cores)\n")
    head("work", "callers", "system", "per second", "p50 ms", "CPU ms per request")
    ours, langgraph, temporal = "orchestra", "peer: LangGraph", "peer: Temporal development server"
    with FakeModel() as model:
        launchers = {
            ours: orchestra_conversations(options.desk_binary, model),
            langgraph: langgraph_conversations(model),
        }
        conversations = await compare("conversation", launchers, options)
    launchers = {ours: orchestra_workflows(options.binary)}
    if options.temporal:
        launchers[temporal] = temporal_workflows(options.temporal)
    await compare("workflow", launchers, options)
    if not options.temporal:
        row("workflow", "", temporal, "not installed; add `temporal` to the PATH or pass --temporal", "", "")

    goals = Goals()
    latency = conversations[ours, 1].p50_ms / conversations[langgraph, 1].p50_ms
    cpu = conversations[ours, 32].cpu_ms / conversations[langgraph, 32].cpu_ms
    goals.at_most("conversation, 1 at a time, p50, ratio to LangGraph", latency, 0.7)
    goals.at_most("conversation, 32 at a time, CPU time, ratio to LangGraph", cpu, 0.25)
    goals.show()


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--binary", default=str(ROOT / ".build/release/orchestra"), help="for workflows")
    arguments.add_argument("--desk-binary", default=str(ROOT / ".build/release/support-desk"), help="for conversations")
    arguments.add_argument("--temporal", default=shutil.which("temporal"), help="Temporal's CLI (default: on the PATH)")
    arguments.add_argument("--rounds", type=int, default=3, help="number of rounds (default 3)")
    arguments.add_argument("--seconds", type=float, default=5, help="duration of each measurement (default 5)")
    options = arguments.parse_args()
    for binary in (options.binary, options.desk_binary):
        if not pathlib.Path(binary).exists():
            sys.exit(f"{binary} is missing. Check the path, or omit --no-build.")
    if options.temporal and not shutil.which(options.temporal):
        arguments.error(f"--temporal: {options.temporal} is not an executable.")
    asyncio.run(run(options))


if __name__ == "__main__":
    main()
