"""Runs the Autobahn test suite against the gateway's WebSocket implementation. `make test-websocket` runs this script.

WSTEST names the `wstest` program of PyPI's `autobahntestsuite`, which needs Python 2.7. BINARY_UNDER_TEST names
`chaos-orchestra`, whose `echo` command serves an echo endpoint on the gateway's HTTP server.
"""

import collections
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("BINARY_UNDER_TEST", ROOT / ".build/debug/chaos-orchestra")
WSTEST = os.environ.get("WSTEST", "wstest")
# These sections test compression, which the gateway does not offer.
EXCLUDED = ["12.*", "13.*"]
# `wstest` also exits with status 0 if the server stops accepting connections halfway.
CASE_COUNT = 301
PASSING = {"OK", "NON-STRICT", "INFORMATIONAL"}


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def wait_until_listening(server, port):
    end = time.monotonic() + 30
    while server.poll() is None and time.monotonic() < end:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.1)
    sys.exit("The echo server did not start.")


def run_suite(folder):
    """Runs the suite, writes its reports to `folder`, and returns the results by case."""
    port = free_port()
    servers = [{"agent": "orchestra", "url": f"ws://127.0.0.1:{port}"}]
    spec = {"outdir": str(folder), "servers": servers, "cases": ["*"], "exclude-cases": EXCLUDED}
    (folder / "spec.json").write_text(json.dumps(spec))
    with subprocess.Popen([BINARY, "echo", "--port", str(port)]) as server, open(folder / "wstest.log", "w") as log:
        try:
            wait_until_listening(server, port)
            command = [WSTEST, "--mode", "fuzzingclient", "--spec", folder / "spec.json"]
            subprocess.run(command, stdout=log, stderr=log, check=True, timeout=1_800)
            if server.poll() is not None:
                sys.exit(f"The echo server exited with status {server.returncode}. See {log.name}.")
        finally:
            server.kill()
    return json.loads((folder / "index.json").read_text()).get("orchestra", {})


def main():
    folder = pathlib.Path(tempfile.mkdtemp(prefix="orchestra-autobahn-"))
    cases = run_suite(folder)
    print(f"{len(cases)} cases")
    for key, title in (("behavior", "Behavior"), ("behaviorClose", "Close behavior")):
        counts = collections.Counter(case[key] for case in cases.values())
        print(f"{title}: " + ", ".join(f"{count} {name}" for name, count in counts.most_common()))
    results = {name: (case["behavior"], case["behaviorClose"]) for name, case in cases.items()}
    for name, result in results.items():
        if result != ("OK", "OK"):
            print(f"  {name}: {result[0]}, close {result[1]}")
    failures = [name for name, result in results.items() if not PASSING.issuperset(result)]
    if failures or len(cases) < CASE_COUNT:
        sys.exit(f"{len(failures)} cases failed, and {len(cases)} of {CASE_COUNT} ran. See {folder}/index.html.")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
