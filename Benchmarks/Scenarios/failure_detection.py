"""Failure detection time with real processes, compared with Serf (HashiCorp's memberlist).

Each round kills (SIGKILL) or freezes (SIGSTOP) one member, and measures the time until the last survivor detects the
failure. The benchmark then splits the network into two halves, heals it, and measures the time until every member sees
all members again. Each process has its own network namespace. Serf runs with its default settings (`-profile=lan`).
Install it with `apt-get install serf`.

    Benchmarks/run failure-detection [--nodes 5 25] [--rounds 20] [--partition 120] [--only orchestra] [--binary PATH]
"""

import argparse
import os
import pathlib
import re
import shutil
import sys
import tempfile
import time

from shared.report import ROOT, Goals, head, row

sys.path.insert(0, str(ROOT / "Tests/Chaos"))

import isolation  # noqa: E402
import network as networks  # noqa: E402
from membership import BINARY, GOALS, SIGNALS, STALL, Failure, Members, Orchestra  # noqa: E402

PRODUCTS = ["orchestra"]
SETUP = "--bench"

IDLE_SECONDS = 10


class Serf(Members):
    """A group of `serf agent` processes, which log every membership change."""

    kind = "serf"
    event = re.compile(r"serf: EventMember(Join|Failed|Leave|Reap): (\S+)")

    def command(self, member):
        first = next(iter(self.members.values()))
        arguments = ["serf", "agent", f"-node={member.name}", f"-bind={member.address}:7946"]
        arguments += [f"-rpc-addr={member.address}:7373", "-log-level=info"]
        if member is not first:
            arguments += [f"-retry-join={first.address}:7946", "-retry-interval=1s"]
        else:
            # After a restart, the first member must rejoin through other members.
            arguments += [f"-retry-join={other.address}:7946" for other in list(self.members.values())[1:3]]
            arguments += ["-retry-interval=1s"]
        return arguments

    def parse_view(self, line, view):
        found = self.event.search(line)
        if not found:
            return view
        return view | {found[2]} if found[1] == "Join" else view - {found[2]}


def usage(members):
    """Returns the total CPU seconds and resident megabytes of all members."""
    seconds, megabytes = 0.0, 0.0
    for member in members.members.values():
        folder = pathlib.Path(f"/proc/{member.process.pid}")
        fields = (folder / "stat").read_text().rsplit(")", 1)[1].split()
        seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        megabytes += int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)
    return seconds, megabytes


def quantile(values, part):
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * part))]


def measure(kind, count, options, isolated):
    """Prints a result row. Returns the median detection time for each signal, or None if no round was valid."""
    network = networks.Network() if isolated else networks.Loopback(isolation.loopback_network())
    folder = tempfile.mkdtemp(prefix="membership-")
    cells, medians = [count, kind.kind], dict.fromkeys(SIGNALS)
    try:
        with kind(folder, count, network, options.binary) as members:
            members.start_all()
            for signal_name in SIGNALS:
                times = members.rounds(signal_name, options.rounds)
                if times:
                    medians[signal_name] = quantile(times, 0.5)
                few = f" ({len(times)} rounds)" if len(times) < options.rounds else ""
                cells.append(f"{quantile(times, 0.5):.2f} / {quantile(times, 0.99):.2f}{few}" if times else "too busy")
            if network.can_cut and options.partition:
                parted, healed, stalled = members.partition(options.partition)
                cells += [f"{parted:.1f}", f"{healed:.1f}" + (f" (stalled {stalled:.1f})" if stalled > STALL else "")]
            else:
                cells += ["-", "-"]
            before, _ = usage(members)
            time.sleep(IDLE_SECONDS)
            after, megabytes = usage(members)
            cells += [f"{(after - before) / IDLE_SECONDS / count * 100:.2f} %", f"{megabytes / count:.0f}"]
    except Failure as failure:
        cells.append(str(failure)[:200])
    finally:
        network.close()
        shutil.rmtree(folder, ignore_errors=True)
    row(*cells)
    return medians


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, nargs="+", default=[5, 25], help="cluster sizes (default 5 and 25)")
    parser.add_argument("--rounds", type=int, default=20, help="rounds for each signal (default 20)")
    parser.add_argument("--partition", type=float, default=120, help="partition seconds, or 0 to skip (default 120)")
    parser.add_argument("--only", choices=["orchestra", "serf"], help="measure only this system")
    parser.add_argument("--binary", default=BINARY, help="the orchestra executable (default: the release build)")
    options = parser.parse_args()
    isolated = isolation.enter()
    kinds = [kind for kind in (Orchestra, Serf) if options.only in (None, kind.kind)]
    if Serf in kinds and not shutil.which("serf"):
        print("Serf is not installed, so the comparison is skipped.", flush=True)
        kinds.remove(Serf)
    print(f"\nFailure detection by real processes ({options.rounds} rounds each; seconds)\n")
    head(
        "nodes", "system", "SIGKILL detected by all, median / p99", "SIGSTOP detected by all, median / p99",
        f"{options.partition:.0f} s partition: time to detect", "time to converge after healing",
        "idle CPU per node", "MB per node",
    )  # fmt: skip
    goals = Goals()
    for count in options.nodes:
        for kind in kinds:
            medians = measure(kind, count, options, isolated)
            for signal_name, median in medians.items() if kind is Orchestra else ():
                goals.at_most(f"{count} nodes, {signal_name}, median", median, GOALS[signal_name], " s")
    goals.show()


if __name__ == "__main__":
    main()
