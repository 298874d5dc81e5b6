#!/usr/bin/env python3
"""Measures failure detection and recovery from a network partition, using real processes that run only membership.

Each round kills (SIGKILL) or freezes (SIGSTOP) one member, and measures the time until every survivor has published a
view without it. The test then splits the network into two halves until each half has declared the other dead. After
healing the network, it measures the time until every view contains all members again. Each half must keep all of its
own members during the partition.

    Tests/Chaos/membership.py [--nodes N] [--rounds R] [--partition SECONDS] [--binary PATH]

The exit status is 0 if the goals are met and 1 otherwise. Benchmarks/run failure-detection measures more and compares
with Serf.
"""

import argparse
import contextlib
import json
import os
import pathlib
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

import isolation
import network as networks
import stalls
from cluster import SECRET

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = ROOT / ".build/release/orchestra"
# The goals, in seconds. For a signal, the goal limits the median time until the last survivor detects the failure. For
# a partition, it limits the time until all views agree again.
GOALS = {"SIGKILL": 1.0, "SIGSTOP": 3.5, "partition": 35.0}
# The longest tolerated machine stall, in seconds. A longer stall makes a measurement unreliable.
STALL = 0.3
SIGNALS = {"SIGKILL": signal.SIGKILL, "SIGSTOP": signal.SIGSTOP}


class Failure(Exception):
    pass


class Member:
    """A member process and its latest membership view."""

    def __init__(self, name, address):
        self.name, self.address = name, address
        self.process = None
        self.view = frozenset()
        self.last_lines = []

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None


class Members:
    """A group of member processes. Subclasses define the start command and how to parse views from the output."""

    def __init__(self, folder, count, network, binary):
        self.binary = binary
        self.folder, self.network = pathlib.Path(folder), network
        self.changed = threading.Condition()
        self.threads = []
        self.stalls = stalls.Stalls()
        self.members = {}
        for number in range(1, count + 1):
            name = f"{self.kind}-{number}"
            self.members[name] = Member(name, network.add(name))
        self.names = frozenset(self.members)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for member in self.members.values():
            if member.is_running:
                member.process.kill()
                member.process.wait()
        for thread in self.threads:
            thread.join(5)
        self.stalls.close()

    def start_all(self):
        for name in self.members:
            self.start(name)
        return self.wait(lambda: self.all_see(self.names), 20, "all members to join")

    @property
    def environment(self):
        return {key: value for key, value in os.environ.items() if not key.startswith("ORCHESTRA_")}

    def start(self, name):
        member = self.members[name]
        command = self.network.command(name, self.command(member))
        member.view = frozenset()
        member.process = subprocess.Popen(
            command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, errors="replace", env=self.environment,
        )  # fmt: skip
        thread = threading.Thread(target=self.listen, args=(member, member.process), daemon=True)
        self.threads.append(thread)
        thread.start()

    def listen(self, member, process):
        for line in process.stdout:
            at = time.monotonic()
            with self.changed:
                if member.process is not process:
                    return
                member.last_lines = [*member.last_lines[-19:], line]
                before = member.view
                member.view = self.parse_view(line, member.view)
                if member.view != before:
                    self.last_change = at
                    self.changed.notify_all()

    def end(self, name, how):
        """Kills or freezes a member, and returns the time of the signal."""
        at = time.monotonic()
        self.members[name].process.send_signal(how)
        return at

    def revive(self, name):
        """Replaces a killed or frozen member with a new process, and waits until every view contains it."""
        process = self.members[name].process
        process.kill()
        process.wait()
        self.start(name)
        self.wait(lambda: self.all_see(self.names), 120, f"{name} to rejoin")

    def all_see(self, wanted, among=None):
        return all(self.members[name].view == wanted for name in among or self.names)

    def wait(self, condition, limit, what):
        """Waits until the condition is true, and returns the time of the view change that made it true."""
        deadline = time.monotonic() + limit
        with self.changed:
            while not condition():
                if not self.changed.wait(max(0, deadline - time.monotonic())) and time.monotonic() >= deadline:
                    views = {name: sorted(member.view) for name, member in self.members.items()}
                    logs = {name: member.last_lines[-3:] for name, member in self.members.items()}
                    raise Failure(f"{self.kind}: waited {limit} s for {what}; views: {views}; recent logs: {logs}")
            return self.last_change

    # Measurements, in seconds

    def lose(self, name, how, limit=90):
        """Sends a signal to a member, and returns the time until every survivor has removed it from its view."""
        others = self.names - {name}
        began = self.end(name, how)
        ended = self.wait(lambda: self.all_see(others, among=others), limit, f"all survivors to remove {name}")
        return ended - began

    def rounds(self, signal_name, count):
        """Returns the detection times of `count` rounds.

        Rounds during which the machine stalled are discarded, so a busy machine can yield fewer results.
        """
        names, times, tries = sorted(self.names), [], 0
        while len(times) < count and tries < 3 * count:
            name = names[tries % len(names)]
            tries += 1
            self.stalls.take()
            took = self.lose(name, SIGNALS[signal_name])
            if self.stalls.take() < STALL:
                times.append(took)
            self.revive(name)
            # Randomize the timing of the next failure relative to the members' periodic probes.
            time.sleep(random.uniform(0.2, 1.2))
        return times

    def partition(self, seconds, limit=180):
        """Splits the network for at least `seconds` and then heals it.

        Returns the time until the halves removed each other, the time from healing until all views agreed, and the
        longest machine stall.
        """
        names = sorted(self.names)
        halves = [frozenset(names[: len(names) // 2]), frozenset(names[len(names) // 2 :])]
        self.stalls.take()
        self.network.split(*halves)
        began = time.monotonic()
        for half in halves:
            self.wait(lambda half=half: self.all_see(half, among=half), 90, f"{sorted(half)} to remove the other half")
        parted = time.monotonic() - began
        time.sleep(max(0, seconds - parted))
        for half in halves:
            if not self.all_see(half, among=half):
                raise Failure(f"{self.kind}: a half lost its own member: {[m.view for m in self.members.values()]}")
        healed = time.monotonic()
        self.network.heal_all()
        took = self.wait(lambda: self.all_see(self.names), limit, "all views to agree after healing") - healed
        return parted, took, self.stalls.take()


class Orchestra(Members):
    """A group of `orchestra member` processes, which log every view that they publish."""

    kind = "orchestra"

    def __init__(self, folder, count, network, binary=BINARY):
        super().__init__(folder, count, network, binary)
        self.ports = {name: network.port(member.address, 7600) for name, member in self.members.items()}

    @property
    def environment(self):
        return super().environment | {"ORCHESTRA_CLUSTER_SECRET": SECRET}

    def at(self, name):
        return f"{self.members[name].address}:{self.ports[name]}"

    def command(self, member):
        seeds = sorted(self.names)[:3]
        command = [self.binary, "member", "--role", "silo", "--node-id", member.name, "--log-format", "json"]
        command += ["--listen-node", self.at(member.name), "--admin-listen", f"{member.address}:0"]
        command += ["--data-dir", self.folder / member.name]
        for seed in seeds:
            command += ["--seed", self.at(seed)]
        return [str(word) for word in command]

    def parse_view(self, line, view):
        with contextlib.suppress(ValueError):
            entry = json.loads(line)
            if entry.get("message") == "Silo view changed":
                return frozenset(entry["silos"].split())
        return view


def run(nodes, rounds, partition, binary):
    isolated = isolation.enter()
    network = networks.Network() if isolated else networks.Loopback(isolation.loopback_network())
    folder, missed = tempfile.mkdtemp(prefix="membership-"), 0

    def verdict(what, took, goal):
        nonlocal missed
        missed += took > goal
        print(f"{'ok   ' if took <= goal else 'MISSED'} {what}: {took:.2f} s, goal {goal} s", flush=True)

    try:
        with Orchestra(folder, nodes, network, binary) as members:
            members.start_all()
            for signal_name in SIGNALS:
                times = members.rounds(signal_name, rounds)
                what = f"{signal_name}, {nodes} nodes, {len(times)} rounds, median"
                if times:
                    verdict(what, statistics.median(times), GOALS[signal_name])
                else:
                    print(f"?     {what}: the machine is too busy to tell; all knew in the end")
            if network.can_cut:
                parted, healed, stalled = members.partition(partition)
                if stalled > STALL:
                    print(f"      the machine stood still for {stalled} s meanwhile")
                print(f"      the halves gave each other up after {parted:.1f} s and were parted for {partition} s")
                verdict("all agree after the partition", healed, GOALS["partition"])
            else:
                print("left out, because there are no network namespaces here: 1 split")
    except Failure as failure:
        print(f"FAILED {failure}")
        return 1
    finally:
        network.close()
        shutil.rmtree(folder, ignore_errors=True)
    return 1 if missed else 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=6, help="number of members (default 6)")
    parser.add_argument("--rounds", type=int, default=9, help="rounds for each signal (default 9)")
    parser.add_argument("--partition", type=float, default=12, help="partition duration in seconds (default 12)")
    parser.add_argument("--binary", default=BINARY, help="the orchestra executable (default: the release build)")
    options = parser.parse_args()
    return run(options.nodes, options.rounds, options.partition, options.binary)


if __name__ == "__main__":
    sys.exit(main())
