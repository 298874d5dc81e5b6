#!/usr/bin/env python3
"""Verifies that the schema registry checks can fail, by injecting one fault at a time.

    prove_registry.py [--registry URL] [--only WORD]

A proxy between the checks and the registry applies one mutation from registry_mutations.py. Every check that the
mutation names must fail through the proxy, and all checks must pass without a mutation. The script prints one line per
mutation. It exits with status 1 if a mutation is not detected or if a check is not covered by any mutation.
Without --registry, it starts the registry from the release build.
"""

import argparse
import contextlib
import http.client
import http.server
import json
import re
import sys
import threading
import traceback
import urllib.parse

import registry_conformance
from broker_process import ROOT, BrokerProcess, wait_until
from registry_mutations import MUTATIONS, Call, Response

COMMAND = (
    f"{ROOT}/.build/debug/orchestra broker --data-dir {{data}} --listen 127.0.0.1:{{port}} "
    "--registry-listen 127.0.0.1:0"
)


def send_call(address, call):
    connection = http.client.HTTPConnection(address, timeout=30)
    try:
        target = call.path + ("?" + urllib.parse.urlencode(call.query) if call.query else "")
        with contextlib.suppress(BrokenPipeError):  # The registry may respond before it has read the whole body.
            connection.request(call.method, target, call.content, call.headers)
        response = connection.getresponse()
        text = response.read()
        result = Response(response.status, json.loads(text) if text else None)
        result.media_type = response.headers.get("Content-Type")
        return result
    finally:
        connection.close()


class ProxyServer(http.server.ThreadingHTTPServer):
    daemon_threads = True
    # One check opens 16 connections concurrently. With Python's default backlog of 5, the kernel would drop some of
    # them, and the clients would have to retry.
    request_queue_size = 128


class Proxy:
    """An HTTP proxy that applies a mutation to every request that it forwards."""

    def __init__(self, address, change):
        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle_any(self):
                length = self.headers.get("Content-Length")
                content = self.rfile.read(int(length)) if length is not None else None
                path, _, query = self.path.partition("?")
                kept = {name: self.headers[name] for name in ("Content-Type", "Accept") if name in self.headers}
                call = Call(self.command, path, dict(urllib.parse.parse_qsl(query)), kept, content)
                try:
                    response = change(call, lambda call: send_call(address, call))
                except OSError:
                    # The registry closed the connection, so the proxy closes the client's connection too.
                    self.close_connection = True
                    return
                text = b"" if response.body is None else json.dumps(response.body).encode()
                self.send_response(response.status)
                self.send_header("Content-Type", getattr(response, "media_type", None) or "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            do_GET = do_PUT = do_POST = do_DELETE = handle_any

            def log_message(self, *_):
                pass

        self.server = ProxyServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


def failures(address, change, checks):
    """Runs the checks with a mutation applied, and returns the tracebacks of the failed checks by name."""
    proxy = Proxy(address, change)
    raised = {}
    try:
        registry = registry_conformance.Registry(proxy.url)
        for check in checks:
            try:
                check(registry)
            except Exception:
                raised[check.__name__] = traceback.format_exc()
    finally:
        proxy.close()
        # Reset the global settings, which a failed check may not have restored.
        for path in ("/config", "/mode"):
            send_call(address, Call("DELETE", path))
    return raised


@contextlib.contextmanager
def start_registry():
    with BrokerProcess(COMMAND) as broker:
        # The broker logs the port that the registry is bound to.
        match = wait_until(
            lambda: re.search(r" ready .*registry=http://(\S+)", broker.log_tail()), "the registry is ready"
        )
        yield match[1]


def prove(address, only):
    checks = {check.__name__: check for check in registry_conformance.CHECKS}
    uncovered = set(checks) - {name for mutation in MUTATIONS for name in mutation.checks}
    failed, tried = len(uncovered), 0
    for name in sorted(uncovered):
        print(f"FAIL  no mutation covers this check: {name}")
    for name, reason in failures(address, lambda call, send: send(call), checks.values()).items():
        failed += 1
        print(f"FAIL  {name} fails through a proxy that changes nothing\n{reason}")
    for mutation in MUTATIONS:
        if only in mutation.title:
            tried += 1
            detected = failures(address, mutation.change, [checks[name] for name in mutation.checks])
            missed = [name for name in mutation.checks if name not in detected]
            failed += bool(missed)
            outcome = f"NOT DETECTED by {', '.join(missed)}" if missed else f"detected by {len(mutation.checks)}"
            print(f"{'FAIL' if missed else 'ok  '}  {mutation.title}: {outcome}", flush=True)
    print(f"{len(checks) - len(uncovered)} of {len(checks)} checks are covered by {len(MUTATIONS)} mutations")
    return 1 if failed or not tried else 0


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--registry", help="URL of a running registry")
    parser.add_argument("--only", default="", help="run only the mutations whose name contains this text")
    options = parser.parse_args()
    if options.registry:
        return prove(urllib.parse.urlsplit(options.registry).netloc, options.only)
    with start_registry() as address:
        return prove(address, options.only)


if __name__ == "__main__":
    sys.exit(main())
