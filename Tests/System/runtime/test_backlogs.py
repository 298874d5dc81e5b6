"""Tests that the slow turns of one tenant do not stop the other tenants of its partition."""

import datetime
import os

import pytest
from channels import key_user
from running import eventually

SETTINGS = {"gateway.auth.mode": "required"}
SCOPES = "workflows:run,workflows:read,grains:call"
SLOW_TURNS = 150


def count(user):
    return user.call("POST", "/v1/grains/fragile/f/Count", {})


def tell(user, word="hello"):
    assert user.finish(user.start("Telling", {"word": word}))["status"] == "completed"


def assert_nothing_is_lost_or_repeated(slow, other, large, other_count):
    eventually("the slow turns have run", lambda: count(slow) >= SLOW_TURNS, 120)
    assert all(slow.finish(id)["status"] == "completed" for id in large)
    tell(other)
    eventually("the last command has arrived", lambda: count(other) > other_count)
    assert [count(slow), count(other)] == [SLOW_TURNS, other_count + 1]


def test_functions_that_wait_for_their_tenants_turns_do_not_deadlock(clusters):
    cluster = clusters.start(partitions=1, settings=SETTINGS)
    user = key_user(cluster, "ada", SCOPES, "--tenant", "acme")
    # Each function blocks a thread while it stores the input of its step, which takes commands to the tenant's grains.
    soon = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=3)).isoformat()
    inputs = [{"agent": "researcher", "text": "a", "times": 710_000 + number} for number in range(24)]
    for id in [user.start("Delegate", input, startAt=soon) for input in inputs]:
        eventually("the step has started", lambda id=id: user.get(f"/v1/workflows/{id}")["steps"], 120)
    assert "A workflow is suspended" not in cluster.log("silo-1")


@pytest.mark.slow
def test_other_tenants_overtake_slow_records_and_nothing_is_lost(clusters, tmp_path):
    cluster = clusters.start(partitions=1, settings=SETTINGS)
    slow, other = (key_user(cluster, name, SCOPES, "--tenant", name) for name in ("slow", "other"))
    brake = tmp_path / "brake"
    brake.touch()
    for _ in range(SLOW_TURNS):
        slow.start("Telling", {"word": f"be slow while {brake}"})
    # These records do not fit into the backlog's memory, so it must read them from Kafka again.
    large = [slow.start("Tagged", {"attributes": {}, "padding": os.urandom(300_000).hex()}) for _ in range(12)]

    for _ in range(5):
        tell(other)
    eventually("the other tenant's commands have arrived", lambda: count(other) == 5)
    backup = tmp_path / "backlogs.backup"
    cluster.command("backup", backup)

    cluster.replace("silo-1")
    tell(other)
    assert count(slow) < SLOW_TURNS / 2, "The other tenant has had to wait."
    brake.unlink()
    assert_nothing_is_lost_or_repeated(slow, other, large, other_count=6)
    cluster.kill_all()

    restored = clusters.create(partitions=2, settings=SETTINGS)
    restored.command("restore", backup)
    slow.cluster = other.cluster = restored.start()
    eventually("the gateway knows the keys", lambda: slow.send("GET", "/v1/me")[0] == 200)
    assert_nothing_is_lost_or_repeated(slow, other, large, other_count=5)
