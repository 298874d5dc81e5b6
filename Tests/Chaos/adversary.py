"""Plans and injects the faults of a chaos run.

`schedule()` derives the plan from a seed without inspecting the cluster, so the same seed reproduces the same plan.
`Adversary` executes the plan on a real cluster and logs each fault.
"""

import collections
import dataclasses
import json
import os
import random
import shutil
import threading
import time

# Maps each fault to its relative weight and the range of its duration, in seconds.
FAULTS = {
    "kill silo": (5, (1, 8)),
    "pause silo": (4, (5, 20)),
    "stop silo": (3, (1, 5)),
    "add silo": (3, (10, 40)),
    "kill agent": (2, (1, 5)),
    "kill gateway": (2, (1, 5)),
    "cut silos": (3, (3, 15)),
    "split": (2, (5, 15)),
    "cut from kafka": (3, (3, 15)),
    "restart broker": (2, (0.5, 3)),
    # The pause lasts until the silo is fenced and the broker has then expired its transactional ID.
    "expire id": (3, (13, 20)),
}
NEEDS_NETWORK = {"cut silos", "split", "cut from kafka"}
ON_SILO = {"kill silo", "pause silo", "stop silo", "cut from kafka", "expire id"}


@dataclasses.dataclass
class Action:
    at: float
    until: float
    fault: str
    targets: tuple

    def __str__(self):
        return f"{self.at:6.1f} s to {self.until:6.1f} s: {self.fault} {' '.join(map(str, self.targets))}"


def schedule(seed, duration, silos, spares, agents, gateways, can_cut, faults=None):
    """Returns the actions of a run, ordered by start time.

    A node has one fault at a time, and one silo always stays healthy. Faults on different nodes can overlap.
    """
    generator = random.Random(seed)
    possible = [f for f in faults or FAULTS if (can_cut or f not in NEEDS_NETWORK) and (silos > 1 or f != "cut silos")]
    if not possible:
        return []
    weights = [FAULTS[fault][0] for fault in possible]
    pace = 6 if duration > 60 else 3
    # The time at which each node becomes eligible for its next fault.
    busy = {f"silo-{n}": 0.0 for n in range(1, silos + 1)}
    busy |= {f"agent-{n}": 0.0 for n in range(1, agents + 1)} | {f"gateway-{n}": 0.0 for n in range(1, gateways + 1)}
    busy["broker"] = 0.0
    free_spares = [f"silo-{n}" for n in range(silos + 1, silos + spares + 1)]
    split_until = 0.0
    actions, at = [], generator.uniform(1, pace)
    while at < duration - 2:
        fault = generator.choices(possible, weights)[0]
        length = generator.uniform(*FAULTS[fault][1])
        until = min(at + length, duration)
        idle = {
            role: [name for name, end in busy.items() if name.startswith(role) and end <= at]
            for role in ("silo", "agent", "gateway", "broker")
        }
        targets = None
        if fault in ON_SILO and (len(idle["silo"]) > 1 or silos == 1) and idle["silo"]:
            targets = (generator.choice(idle["silo"]),)
        elif fault == "cut silos" and len(idle["silo"]) > 1:
            targets = tuple(sorted(generator.sample(idle["silo"], 2)))
        elif fault == "add silo" and free_spares:
            targets = (free_spares.pop(0),)
        elif fault in ("kill agent", "kill gateway"):
            role = fault.split(" ")[1]
            # If the role has several nodes, keep one running so that the cluster still makes progress.
            if len(idle[role]) > 1 or {"agent": agents, "gateway": gateways}[role] == 1 and idle[role]:
                targets = (generator.choice(idle[role]),)
        elif fault == "restart broker" and idle["broker"]:
            targets = ("broker",)
        elif fault == "split" and split_until <= at:
            split_until = until + 5
            # The target is a seed. `Adversary._split` uses it to divide all declared nodes into two halves.
            targets = (generator.randrange(1 << 30),)
        if targets is not None:
            actions.append(Action(at, until, fault, targets))
            for name in targets:
                if name in busy and fault != "cut silos":
                    # Give the node time to recover before its next fault.
                    busy[name] = until + generator.uniform(1, 6)
            if fault == "add silo":
                busy[targets[0]] = duration
        at += generator.expovariate(1 / pace) + 0.5
    return actions


def skipped_faults(seed, duration, silos, spares, agents, gateways, faults=None):
    """Counts, by kind, the faults in a seed's plan that require network namespaces."""
    plan = schedule(seed, duration, silos, spares, agents, gateways, True, faults)
    return collections.Counter(action.fault for action in plan if action.fault in NEEDS_NETWORK)


class Adversary:
    """Executes a schedule, with one background thread for each action."""

    def __init__(self, cluster, actions, log_path, protected=("broker", "clients")):
        self.cluster, self.actions = cluster, actions
        self.protected = set(protected)
        self.problems = []
        self.done = []
        self._stop = threading.Event()
        self._threads = []
        self._lock = threading.Lock()
        self._log = open(log_path, "w", encoding="utf-8", buffering=1)

    def start(self):
        self.begin = time.monotonic()
        for action in self.actions:
            thread = threading.Thread(target=self._execute, args=(action,), daemon=True)
            self._threads.append(thread)
            thread.start()

    def finish(self):
        """Ends all faults. On return, the nodes are running and connected again, but might not be ready yet."""
        self._stop.set()
        for thread in self._threads:
            thread.join(90)
        late = sum(thread.is_alive() for thread in self._threads)
        if late:
            self.problems.append(f"{late} faults were still active 90 s after the request to end them")
        self.cluster.network.heal_all()
        for node in self.cluster.nodes.values():
            self.cluster.resume(node.name)
        self.note("healed")
        self._log.close()

    def note(self, text):
        now = time.monotonic()
        with self._lock:
            line = {"at": round(now - self.begin, 3), "monotonic": time.monotonic_ns(), "time": time.time()}
            self._log.write(json.dumps(line | {"what": text}) + "\n")

    def _execute(self, action):
        if self._stop.wait(max(0, self.begin + action.at - time.monotonic())):
            return
        try:
            undo = getattr(self, "_" + action.fault.replace(" ", "_"))(action)
            if undo is None:
                self.note(f"{action}: not possible")
                return
            self.note(f"begin {action}")
            self.done.append(action)
            self._stop.wait(max(0, self.begin + action.until - time.monotonic()))
            undo()
            self.note(f"end {action}")
        except Exception as error:  # A failed injection is a bug in the harness, so the run must report it.
            self.note(f"failed {action}: {error!r}")
            self.problems.append(f"{action}: {error!r}")

    # Each method below injects a fault and returns a function that undoes it, or None if the fault does not apply.

    def _kill(self, action):
        name = action.targets[0]
        return (lambda: self.cluster.restart(name)) if self.cluster.kill(name) else None

    def _kill_silo(self, action):
        undo = self._kill(action)
        if undo is not None:
            self._damage_stores(action.targets[0], random.Random(action.at))
        return undo

    def _damage_stores(self, name, generator):
        """Deletes, truncates or keeps each local store of a killed silo, or replaces it with an earlier copy."""
        for store in sorted((self.cluster.folder / name / "state" / name).glob("[0-9]*")):
            earlier = self.cluster.folder / "earlier-stores" / name / store.name
            if not earlier.exists():
                shutil.copytree(store, earlier)
            damage = generator.choice(["keep", "delete", "truncate", "truncate log", "make stale"])
            file = store / ("state.sqlite-wal" if damage == "truncate log" else "state.sqlite")
            if damage in ("delete", "make stale"):
                shutil.rmtree(store)
            if damage == "make stale":
                shutil.copytree(earlier, store)
            elif damage.startswith("truncate") and file.exists():
                os.truncate(file, int(file.stat().st_size * generator.random()))
            self.note(f"{damage}: store {store.name} of {name}")

    _kill_agent = _kill_gateway = _restart_broker = _kill

    def _pause_silo(self, action):
        name = action.targets[0]
        return (lambda: self.cluster.resume(name)) if self.cluster.pause(name) else None

    # The broker expires transactional IDs after cluster.ID_EXPIRATION, so a long pause is enough.
    _expire_id = _pause_silo

    def _stop_silo(self, action):
        name = action.targets[0]
        seconds = self.cluster.stop(name)
        if seconds is None:
            return None
        self.note(f"{name} took {seconds:.2f} s to stop")
        return lambda: self.cluster.restart(name)

    def _add_silo(self, action):
        name = action.targets[0]
        if not self.cluster.restart(name):
            return None
        return lambda: self.cluster.stop(name)

    def _cut_silos(self, action):
        return self._cut(*action.targets)

    def _cut_from_kafka(self, action):
        return self._cut(action.targets[0], "broker")

    def _cut(self, one, other):
        network = self.cluster.network
        if frozenset((one, other)) in network.cuts:
            return None
        network.cut(one, other)
        return lambda: network.heal(one, other)

    def _split(self, action):
        network = self.cluster.network
        names = sorted(name for name in self.cluster.nodes if name not in self.protected)
        generator = random.Random(action.targets[0])
        generator.shuffle(names)
        half = set(names[: len(names) // 2])
        pairs = network.split(sorted(half), sorted(set(names) - half))
        self.note(f"halves: {' '.join(sorted(half))} | {' '.join(sorted(set(names) - half))}")

        def heal():
            for one, other in pairs:
                network.heal(one, other)

        return heal


if __name__ == "__main__":
    import sys

    for action in schedule(int(sys.argv[1]), float(sys.argv[2]), 3, 2, 2, 2, True):
        print(action)
