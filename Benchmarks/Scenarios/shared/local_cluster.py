"""Starts a fresh local cluster of real processes for benchmarks."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile


@contextlib.contextmanager
def local_cluster(binary, silos=1, agents=1, gateways=1, partitions=16, settings=None, folder=None, cwd=None):
    """Runs `orchestra up` in a temporary data directory, and yields the cluster description (as in cluster.json).

    On exit, stops the cluster and deletes the directory. `settings` holds additional environment variables.
    `folder` names a data directory to use instead, which is not deleted. `cwd` is the working directory,
    from which the nodes load agent files.
    """
    data = folder or tempfile.mkdtemp(prefix="orchestra-bench-")
    up = subprocess.Popen(
        [binary, "up", "--json", "--ports", "auto", "--data-dir", data]
        + ["--silos", str(silos), "--agents", str(agents), "--gateways", str(gateways)],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
        cwd=cwd,
        env=os.environ | {"ORCHESTRA_SILO_PARTITIONS": str(partitions)} | (settings or {}),
    )
    try:
        line = up.stdout.readline()
        if not line:
            sys.exit(f"The cluster did not start. Run `{binary} up --ports auto` to see the error.")
        yield json.loads(line)
    finally:
        up.send_signal(signal.SIGTERM)
        up.wait(timeout=60)
        if not folder:
            shutil.rmtree(data, ignore_errors=True)
