"""A handler that traps crashes every silo that runs it, until the cluster identifies the poison message."""

import contextlib
import time
import urllib.error

import pytest


@pytest.mark.slow
@pytest.mark.cluster(silos=3, partitions=6, shared=False)
def test_poison_message_becomes_a_dead_letter(cluster):
    def tell(word, name):
        end = time.monotonic() + 60
        while time.monotonic() < end:
            with contextlib.suppress(urllib.error.URLError, TimeoutError):
                return cluster.post("/v1/workflows", {"workflow": "Telling", "input": {"word": word}, "id": name})
            time.sleep(0.2)
        pytest.fail(f"{name} was not accepted")

    tell("hello", "first")
    begin = time.monotonic()
    tell("end your process", "fatal")
    started = 0
    while not (letters := cluster.get("/v1/dead-letters")):
        assert time.monotonic() - begin < 120
        tell("hello", f"other-{started}")
        started += 1
        time.sleep(0.5)
    print(f"\n  poison message detected after {time.monotonic() - begin:.0f} s", flush=True)
    assert "has crashed every silo that handled it" in letters[0]["reason"]
    # Every other command was handled exactly once.
    end = time.monotonic() + 30
    while (total := cluster.post("/v1/grains/fragile/f/Count", {})) != 1 + started:
        assert time.monotonic() < end, f"{total} of {1 + started}"
        time.sleep(0.5)
    assert len(cluster.get("/v1/dead-letters")) == 1
