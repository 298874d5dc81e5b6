"""Helpers of the deployment tests. The tests use only Python's standard library, so they need no Swift toolchain."""

import pathlib
import shlex
import subprocess
import time

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"


def output(*command, timeout=120, **options):
    """Runs a command and returns its standard output. If the command fails, the error includes what it printed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=timeout, **options)
    if done.returncode != 0:
        raise AssertionError(f"{shlex.join(words)} exited with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def succeeds(*command):
    try:
        output(*command, timeout=30)
    except (AssertionError, OSError, subprocess.TimeoutExpired):
        return False
    return True


def eventually(what, find, seconds=120):
    """Calls `find` until it returns a true value, and returns that value."""
    end = time.monotonic() + seconds
    while not (found := find()):
        if time.monotonic() > end:
            raise AssertionError(f"Timed out waiting until {what}.")
        time.sleep(0.5)
    return found
