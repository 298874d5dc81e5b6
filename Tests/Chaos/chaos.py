#!/usr/bin/env python3
"""Injects faults into a cluster of real processes and verifies that the cluster keeps its guarantees.

    Tests/Chaos/run                          run ten seeds for 30 s each
    Tests/Chaos/run --parallel 2             run the same seeds on two clusters at a time
    Tests/Chaos/run --seeds 7 --minutes 3    run one seed for three minutes; a seed always plans the same faults

The test starts workflows over HTTP and calls counter and register grains. Meanwhile, a seeded adversary kills, pauses,
stops, adds and disconnects nodes. The test then heals all faults and checks that:

* Every workflow that was accepted with status 202 completed once, according to both the API and an independent
  reader of the topics.
* Every task took effect once.
* Every counter in the changelog equals the sum of its acknowledged additions. An addition with an unknown outcome may
  or may not be included.
* The client histories of the counters and registers are linearizable.
* No two silos committed to the same partition concurrently, according to the changelog and its claims.
* No node exited unexpectedly.

The exit status is 0 if all checks pass. Otherwise it is 1, and the test keeps its logs and data and prints their path.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import traceback

import adversary
import isolation
import linearizability
import partitions
import stalls
import workflows
from cluster import Cluster, ClusterError

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parent.parent
# How long the load continues after all faults are healed.
RECOVERY_SECONDS = 5


@dataclasses.dataclass
class Outcome:
    """The violations and statistics of one run."""

    seed: int
    folder: pathlib.Path
    violations: list = dataclasses.field(default_factory=list)
    numbers: dict = dataclasses.field(default_factory=dict)
    details: dict = dataclasses.field(default_factory=dict)
    left_out: dict = dataclasses.field(default_factory=dict)


def parse():
    parser = argparse.ArgumentParser(formatter_class=argparse.RawDescriptionHelpFormatter, description=__doc__)
    parser.add_argument("--seeds", default="1-10", help="a seed (7), a list (1,5,9) or a range (default 1-10)")
    parser.add_argument("--minutes", type=float, default=0.5, help="how long to inject faults for each seed")
    parser.add_argument("--parallel", type=int, default=1, help="seeds to run concurrently on separate clusters")
    parser.add_argument("--silos", type=int, default=3)
    parser.add_argument("--spares", type=int, default=2, help="number of extra silos that the adversary can add")
    parser.add_argument("--agents", type=int, default=2)
    parser.add_argument("--gateways", type=int, default=2)
    parser.add_argument("--partitions", type=int, default=16)
    parser.add_argument("--rate", type=float, default=25, help="workflows to start per second")
    parser.add_argument("--calls", type=float, default=60, help="counter and register operations per second")
    parser.add_argument("--faults", help=f"comma-separated faults to inject, from: {', '.join(adversary.FAULTS)}")
    parser.add_argument("--binary", default=str(ROOT / ".build/debug/chaos-orchestra"))
    parser.add_argument("--folder", help="folder for the logs and data of failed runs (default: a temporary folder)")
    parser.add_argument("--keep", action="store_true", help="also keep the logs and data of successful runs")
    parser.add_argument("--log-level", default="info")
    options = parser.parse_args()
    options.seeds = [int(n) for part in options.seeds.split(",") for n in expand(part)]
    options.faults = [f.strip() for f in options.faults.split(",")] if options.faults else None
    for fault in options.faults or []:
        if fault not in adversary.FAULTS:
            parser.error(f"Unknown fault {fault!r}. The valid faults are: {', '.join(adversary.FAULTS)}.")
    if not 1 <= options.parallel <= len(options.seeds):
        parser.error(f"--parallel must be between 1 and {len(options.seeds)}, the number of seeds.")
    if not pathlib.Path(options.binary).exists():
        parser.error(f"{options.binary} is missing. Run `make chaos` to build it.")
    return options


def expand(part):
    first, _, last = part.partition("-")
    return range(int(first), int(last or first) + 1)


def run_seed(seed, options, folder, isolated):
    outcome = Outcome(seed, folder)
    with Cluster(
        folder, options.binary, silos=options.silos, agents=options.agents, gateways=options.gateways,
        partitions=options.partitions, isolated=isolated, log_level=options.log_level, spares=options.spares,
    ) as cluster:  # fmt: skip
        try:
            with contextlib.ExitStack() as cleanup:
                _run(cluster, options, outcome, cleanup)
        except Exception as error:  # Any error that prevents the checks from completing fails the run.
            outcome.violations.append(f"the run was aborted by an error: {error!r}")
            (folder / "error.txt").write_text(traceback.format_exc())
        cluster.record_exits()
        outcome.violations += cluster.unexpected_exits
        outcome.violations += crashes(cluster)
    (folder / "outcome.json").write_text(json.dumps(dataclasses.asdict(outcome), indent=1, default=str))
    return outcome


def _run(cluster, options, outcome, cleanup):
    seconds = options.minutes * 60
    cluster.start()
    cluster.wait_agreement()
    size = (options.silos, options.spares, options.agents, options.gateways)
    plan = adversary.schedule(outcome.seed, seconds, *size, cluster.network.can_cut, options.faults)
    if not cluster.network.can_cut:
        outcome.left_out = dict(adversary.skipped_faults(outcome.seed, seconds, *size, options.faults))
    log(f"seed {outcome.seed}: {len(plan)} faults in {seconds:.0f} s, logs in {outcome.folder}")
    injector = adversary.Adversary(cluster, plan, outcome.folder / "adversary.log")
    history = outcome.folder / "history.jsonl"
    calls = start_calls(cluster, options, outcome.seed, seconds + RECOVERY_SECONDS, history)
    triggers = workflows.WorkflowLoad(
        cluster.gateway_urls[: options.gateways], options.rate, outcome.seed, outcome.folder / "accepted.jsonl"
    )
    stall = stalls.Stalls()
    cleanup.callback(stall.close)
    triggers.start()
    cleanup.callback(triggers.abandon)
    injector.start()
    watch(cluster, seconds)
    injector.finish()
    outcome.violations += injector.problems
    healed = time.monotonic()
    restore_cluster(cluster, options)
    time.sleep(max(0, healed + RECOVERY_SECONDS - time.monotonic()))
    triggers.finish()
    if calls.wait(timeout=120) != 0:
        outcome.violations.append(f"the grain load generator exited with status {calls.returncode}; see load.log")
    outcome.numbers["stall s"] = stall.take()
    check_run(cluster, options, outcome, triggers, history)
    outcome.numbers["faults"] = len(injector.done)
    outcome.details["faults"] = dict(collections.Counter(action.fault for action in injector.done))


def start_calls(cluster, options, seed, seconds, history):
    arguments = ["load", "--silos", cluster.silo_addresses, "--history", str(history)]
    arguments += ["--seconds", str(seconds), "--rate", str(options.calls), "--seed", str(seed)]
    with open(cluster.folder / "load.log", "ab") as log:
        return cluster.run_client(arguments, stdout=log, stderr=log)


def watch(cluster, seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        cluster.record_exits()
        time.sleep(0.2)


def restore_cluster(cluster, options):
    """Restarts stopped nodes, and waits until all nodes are ready and agree on the membership."""
    names = [f"{role}-{n}" for role, count in cluster.counts.items() for n in range(1, count + 1)]
    cluster.record_exits()
    for name in ["broker", *names]:
        cluster.restart(name)
    cluster.wait_ready(["broker", *names], limit=90)
    cluster.wait_agreement(limit=90)


class Stopwatch:
    """Records the duration of consecutive phases, in seconds."""

    def __init__(self):
        self.begin, self.laps = time.monotonic(), {}

    def lap(self, name):
        now = time.monotonic()
        self.laps[name], self.begin = round(now - self.begin, 1), now


def check_run(cluster, options, outcome, triggers, history):
    watch = Stopwatch()
    outcome.violations += triggers.violations
    urls = cluster.gateway_urls[: options.gateways]
    outcome.violations += workflows.check_all_completed(urls, triggers.accepted, timeout=90)
    watch.lap("workflows")
    outcome.numbers |= {
        "offered": triggers.counts["offered"],
        "accepted": len(triggers.accepted),
        "never accepted": triggers.counts["never accepted"],
    }
    outcome.details["triggers"] = dict(triggers.counts)
    outcome.details["longest time without an accepted trigger"] = longest_gap(triggers.accept_times)
    readback = cluster.run_client(
        ["readback", "--silos", cluster.silo_addresses, "--history", str(history)],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip
    text, _ = readback.communicate(timeout=300)
    if readback.returncode != 0:
        outcome.violations.append(f"reading the grains back failed: {text.strip()[-500:]}")
    watch.lap("readback")
    check_history(history, outcome)
    watch.lap("history")
    check_ledger(cluster, outcome, triggers)
    watch.lap("ledger")
    check_partitions(cluster, options, outcome, history)
    watch.lap("partitions")
    outcome.details["seconds to judge"] = watch.laps


def longest_gap(times):
    times = sorted(times)
    return round(max((b - a for a, b in zip(times, times[1:], strict=False)), default=0), 2)


def check_history(history, outcome):
    verdicts = linearizability.check_files([history])
    for verdict in verdicts:
        if verdict.is_linearizable is not True:
            outcome.violations.append(f"{verdict.key} is not linearisable: {verdict.explanation}")
    outcome.numbers["calls"] = sum(verdict.operations for verdict in verdicts)
    outcome.numbers["unknown"] = sum(verdict.unknown for verdict in verdicts)
    errors, latencies = collections.Counter(), []
    begun = {}
    for line in open(history, encoding="utf-8"):
        event = json.loads(line)
        if event["event"] == "invoke":
            begun[event["operation"]] = event["time"]
        elif event["event"] == "ok":
            latencies.append((event["time"] - begun[event["operation"]]) / 1e6)
        else:
            errors[f"{event['event']}: {event['error'].split(':')[0]}"] += 1
    outcome.details["calls"] = dict(errors)
    if latencies:
        latencies.sort()
        quantiles = {q: round(latencies[int(len(latencies) * q)], 1) for q in (0.5, 0.9, 0.99)}
        outcome.details["milliseconds of calls"] = quantiles | {"max": round(latencies[-1], 1)}


def check_ledger(cluster, outcome, triggers):
    """Checks the topics with the independent reader in Tests/System/cluster/ledger.py."""
    ids = cluster.folder / "accepted.txt"
    ids.write_text("".join(f"{workflow_id}\n" for workflow_id in triggers.accepted.values()))
    ledger = ROOT / "Tests/System/cluster/ledger.py"
    command = [sys.executable, str(ledger), "--kafka", cluster.kafka, "--registry", cluster.registry]
    done = subprocess.run([*command, "--workflows", str(ids)], capture_output=True, text=True, timeout=900)
    if done.returncode not in (0, 1) or not done.stdout.strip():
        outcome.violations.append(f"the ledger could not be read: {done.stderr[-1000:]}")
        return
    found = json.loads(done.stdout)
    (cluster.folder / "ledger.json").write_text(json.dumps(found, indent=1))
    if found["violationCount"]:
        outcome.violations.append(f"the ledger has {found['violationCount']} violations: {found['violations'][:20]}")
    if found["deadLetters"]:
        letters = found["deadLetters"]
        outcome.violations.append(f"{len(letters)} dead letters: {letters[:5]}")
    # A start request with an unknown outcome might have created a workflow, which must also have completed.
    unfinished = {status: n for status, n in found["statuses"].items() if status != "completed"}
    if unfinished or found["statuses"].get("completed", 0) != found["workflowsStarted"]:
        outcome.violations.append(f"{found['workflowsStarted']} workflows started, final statuses: {found['statuses']}")
    allowed = len(triggers.accepted) + len(triggers.unknown)
    if found["workflowsStarted"] > allowed:
        outcome.violations.append(f"{found['workflowsStarted']} workflows started, at most {allowed} were triggered")


def check_partitions(cluster, options, outcome, history):
    reports = partitions.check_changelog(cluster.kafka, cluster.registry, options.partitions)
    for report in reports:
        outcome.violations += report.violations[:20]
    outcome.numbers["commits"] = sum(report.commits for report in reports)
    outcome.numbers["owners"] = sum(len(report.owners) for report in reports)
    outcome.details["owners"] = {report.partition: report.owners for report in reports}
    states = partitions.grain_states(reports, cluster.registry, {"counter"})
    outcome.violations += check_counters(linearizability.read([history]), states)


def check_counters(operations, states):
    """Checks that each counter is between its acknowledged sum and that sum plus all additions of unknown outcome."""
    for key, history in sorted(operations.items()):
        if not key.startswith("counter/"):
            continue
        adds = [operation for operation in history if operation.function == "add"]
        least = sum(operation.arguments[0] for operation in adds if operation.is_known)
        most = sum(operation.arguments[0] for operation in adds)
        count = states.get(key, {"count": 0})["count"]
        if not least <= count <= most:
            yield f"{key} is {count} in the changelog; {least} was acknowledged, {most - least} is unknown"


def crashes(cluster):
    """Yields a violation for each log that contains a crash report or an internal error."""
    signs = ("Fatal error: ", "Swift runtime failure", "AddressSanitizer", "internalError")
    for path in sorted((cluster.folder / "logs").glob("*.log")):
        with open(path, encoding="utf-8", errors="replace") as lines:
            found = [
                line.strip()[:300] for line in lines if any(sign in line for sign in signs) and "librdkafka" not in line
            ]
        if found:
            yield f"{path.name} has {len(found)} lines such as: {found[0]}"


def log(text):
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


COLUMNS = [
    "seed", "faults", "offered", "accepted", "never accepted", "calls", "unknown", "commits", "owners", "stall s",
]  # fmt: skip


def print_table(outcomes):
    print("\n| " + " | ".join([*COLUMNS, "longest gap s", "violations"]) + " |")
    print("|" + " --- |" * (len(COLUMNS) + 2))
    for outcome in outcomes:
        cells = [outcome.seed, *(outcome.numbers.get(column, "") for column in COLUMNS[1:])]
        cells += [outcome.details.get("longest time without an accepted trigger", ""), len(outcome.violations)]
        print("| " + " | ".join(f"{c:,}" if isinstance(c, int) else str(c) for c in cells) + " |")
    gaps = [o.details.get("longest time without an accepted trigger", 0) for o in outcomes]
    if len(gaps) > 1:
        print(f"\nmedian of the longest gaps {statistics.median(gaps):.1f} s")


def print_skipped_faults(outcomes):
    """Prints the faults that were skipped because the machine has no network namespaces."""
    counts = sum((collections.Counter(outcome.left_out) for outcome in outcomes), collections.Counter())
    each = ", ".join(f"{count} × {fault}" for fault, count in sorted(counts.items())) or "none in these seeds"
    print(f"Skipped {counts.total()} cuts and splits because network namespaces are unavailable ({each})")


def run_parallel(options):
    """Distributes the seeds across child processes, each of which enters its own namespaces.

    The appended options override the original ones, because argparse uses the last occurrence of an option.
    """
    runs = []
    for first in range(options.parallel):
        seeds = ",".join(str(seed) for seed in options.seeds[first :: options.parallel])
        runs.append(subprocess.Popen([sys.executable, *sys.argv, "--seeds", seeds, "--parallel", "1"]))
    try:
        return int(any([run.wait() for run in runs]))
    finally:
        for run in runs:
            run.terminate()


def main():
    # PID 1 of a process namespace ignores any signal for which it has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = parse()
    if options.parallel > 1:
        return run_parallel(options)
    isolated = isolation.enter()
    base = pathlib.Path(options.folder or tempfile.mkdtemp(prefix="orchestra-chaos-")).resolve()
    outcomes = []
    for seed in options.seeds:
        folder = base / f"seed-{seed}"
        if folder.exists():
            shutil.rmtree(folder)
        outcome = run_seed(seed, options, folder, isolated)
        outcomes.append(outcome)
        for violation in outcome.violations[:30]:
            log(f"seed {seed} VIOLATION: {violation}")
        log(f"seed {seed}: {len(outcome.violations)} violations, {outcome.numbers} {outcome.details.get('faults')}")
        if outcome.violations:
            log(f"seed {seed}: logs, histories and data are in {folder}")
        elif not options.keep:
            shutil.rmtree(folder)
    print_table(outcomes)
    if not isolated:
        print_skipped_faults(outcomes)
    bad = [outcome for outcome in outcomes if outcome.violations]
    for outcome in bad:
        size = f"--minutes {options.minutes} --silos {options.silos} --rate {options.rate:g}"
        print(f"replay: Tests/Chaos/run --seeds {outcome.seed} {size} --binary {options.binary}")
    print(f"chaos: {len(outcomes) - len(bad)} passed, {len(bad)} failed")
    return 1 if bad else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ClusterError as error:
        sys.exit(f"chaos: {error}")
