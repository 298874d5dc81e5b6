"""Tests discovery and failure detection with five processes."""

import contextlib
import os
import re
import signal
import time

import pytest
from running import DISCONNECTED, eventually, request

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
ROUNDS = int(os.environ.get("MEMBERSHIP_ROUNDS", 5))
SECRET = "the secret of these five members"


class Member:
    """An `orchestra member` process. It only takes part in membership, so it does not need Kafka."""

    def __init__(self, cluster, name, *, seeds, listen="127.0.0.1:0", secret=SECRET, cluster_name="orchestra"):
        self.cluster = cluster
        self.name = name
        arguments = ["member", "--role", "silo", "--node-id", name, "--listen-node", listen]
        arguments += [word for seed in seeds for word in ("--seed", seed)]
        arguments += ["--set", f"cluster.name={cluster_name}"]
        self.process = cluster.spawn(name, *arguments, environment={"ORCHESTRA_CLUSTER_SECRET": secret})

    def log(self):
        return self.cluster.log(self.name)

    def logged(self, field):
        """Waits until the log contains `field=`, and returns the value that follows."""
        return eventually(f"{self.name} logs {field}", lambda: re.search(rf"(?<!\S){field}=(\S+)\s", self.log()))[1]

    def wait_until_ready(self):
        self.admin = self.logged("admin")

    def view(self):
        """Returns the members that this member knows by name, or an empty dictionary if it does not respond."""
        with contextlib.suppress(*DISCONNECTED):
            response = request(self.admin, "GET", "/v1/cluster/members", timeout=2)
            if response.status == 200:
                return {member["id"]: member for member in response.body["members"]}
        return {}

    def status_of(self, other):
        return self.view().get(other.name, {}).get("status")


class Group:
    """Five members on the loopback interface."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.members = []
        self.addresses = []
        # The logs of the processes that have been replaced.
        self.past_logs = []
        for number in range(1, 6):
            self.members.append(Member(cluster, f"member-{number}", seeds=self.addresses[:1]))
            self.addresses.append(self.members[-1].logged("advertised"))
        for member in self.members:
            member.wait_until_ready()
        self.wait_until_all_alive()

    def logs(self):
        return self.past_logs + [member.log() for member in self.members]

    def restart(self, index):
        """Starts a new process at the address of a member that has exited, and waits until all members agree."""
        old = self.members[index]
        self.past_logs.append(old.log())
        seeds = self.addresses[:index] + self.addresses[index + 1 :]
        self.members[index] = Member(self.cluster, old.name, seeds=seeds, listen=self.addresses[index])
        self.members[index].wait_until_ready()
        self.wait_until_all_alive()

    def wait_until_all_alive(self):
        """Waits until every member reports all five members as alive, and all agree on their generations."""

        def agree():
            views = [member.view() for member in self.members]
            for member in self.members:
                entries = [view.get(member.name, {}) for view in views]
                if any(entry.get("status") != "alive" for entry in entries):
                    return False
                if len({entry["generation"] for entry in entries}) != 1:
                    return False
            return True

        eventually("the five members agree", agree)

    def time_until_dead(self, victim):
        """Returns the seconds from now until every other member has declared a member dead."""
        began = time.monotonic()
        for member in self.members:
            # The measurement needs a shorter interval than that of `eventually`.
            while member is not victim and member.status_of(victim) != "dead":
                assert time.monotonic() - began < 30, f"{member.name} did not declare {victim.name} dead."
                time.sleep(0.005)
        return time.monotonic() - began

    def stop(self):
        for member in self.members:
            member.process.terminate()
        for member in self.members:
            assert member.process.wait(30) == 0, member.name


@pytest.fixture
def group(clusters):
    return Group(clusters.create())


@pytest.mark.parametrize(
    ("number", "median_limit", "worst_limit"),
    [pytest.param(signal.SIGKILL, 1, 4, id="killed"), pytest.param(signal.SIGSTOP, 3.5, 8, id="frozen")],
)
@pytest.mark.timing
def test_detects_failed_member(group, number, median_limit, worst_limit):
    times = []
    for turn in range(ROUNDS):
        victim = group.members[turn % 5]
        victim.process.send_signal(number)
        times.append(group.time_until_dead(victim))
        victim.process.kill()
        victim.process.wait(30)
        group.restart(turn % 5)
    median = sorted(times)[len(times) // 2]
    print(f"All survivors agree after {median:.2f} s (median) and {max(times):.2f} s (worst of {len(times)}).")
    assert median <= median_limit
    assert max(times) <= worst_limit
    group.stop()


def test_does_not_evict_member_frozen_for_two_seconds(group):
    """The freeze is shorter than the suspicion timeout, so the member refutes the suspicion."""
    for member in (group.members[0], group.members[3]):
        before = member.view()[member.name]["generation"]
        member.process.send_signal(signal.SIGSTOP)
        time.sleep(2)
        member.process.send_signal(signal.SIGCONT)
        group.wait_until_all_alive()
        assert member.view()[member.name]["generation"] == before
    for log in group.logs():
        assert "Member is dead" not in log
    group.stop()


def test_rolling_restart_declares_no_member_dead(group):
    for index in range(len(group.members)):
        group.members[index].process.terminate()
        assert group.members[index].process.wait(30) == 0
        group.restart(index)
    for log in group.logs():
        assert "Member is dead" not in log
    assert sum("Member left" in log for log in group.logs()) >= 5
    group.stop()


@pytest.mark.parametrize(
    ("reason", "difference"),
    [
        pytest.param("wrongSecret", {"secret": "a secret of somebody else"}, id="secret"),
        pytest.param("wrongCluster", {"cluster_name": "another"}, id="cluster"),
    ],
)
def test_rejects_foreign_node_and_logs_on_both_sides(group, reason, difference):
    stranger = Member(group.cluster, "stranger", seeds=group.addresses[:1], **difference)
    eventually(f"both logs have {reason}", lambda: reason in stranger.log() and reason in group.members[0].log(), 30)
    group.wait_until_all_alive()
    for member in group.members:
        known = member.view()
        assert known
        assert "stranger" not in known
    stranger.process.kill()
    group.stop()
