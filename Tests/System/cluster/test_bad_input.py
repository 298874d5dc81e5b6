"""Tests that invalid input produces a clear error or a dead letter with a reason, and does not block other work."""

import collections
import concurrent.futures
import contextlib
import http.client
import json
import socket
import urllib.parse

import pytest
from running import eventually
from summaries import read_ledger, run_client, start

pytestmark = pytest.mark.timeout(180)
JSON = "application/json"


def post(gateway, body, content_type):
    """Posts a workflow, and returns the response and its text. The response may arrive before the body is sent."""
    address = urllib.parse.urlsplit(gateway)
    head = f"POST /v1/workflows HTTP/1.1\r\nHost: {address.netloc}\r\n"
    head += f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n"
    with (
        socket.create_connection((address.hostname, address.port), 60) as link,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        # Sending fails if the gateway rejects the request by its length and closes the connection.
        pool.submit(link.sendall, head.encode() + body)
        try:
            with http.client.HTTPResponse(link) as response:
                response.begin()
                return response, response.read().decode()
        finally:
            with contextlib.suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)


def test_invalid_requests_return_problem_documents(cluster, subtests):
    with_input = b'{"workflow":"summarize","input":"%b"}'
    cases = [
        ("malformed JSON", b'{"workflow":', JSON, 400, "line 1, column 13"),
        ("no object", b"[1]", JSON, 400, "object"),
        ("no input", b'{"workflow":"summarize"}', JSON, 400, "input"),
        ("input that does not fit", b'{"workflow":"summarize","input":7}', JSON, 422, "input"),
        ("unknown field", b'{"workflow":"summarize","input":"","x":1}', JSON, 400, "x"),
        ("unknown workflow", b'{"workflow":"fly","input":""}', JSON, 422, "summarize"),
        ("not UTF-8", with_input % b"\xff\xfe", JSON, 400, "UTF-8"),
        ("wrong content type", b"hello", "text/plain", 415, "application/json"),
        ("long input", with_input % (b"x" * ((100 << 20) + 1)), JSON, 413, "104857600"),
        ("120 MB", b"x" * 120_000_000, JSON, 413, "113246208"),
    ]
    for name, body, content_type, status, detail in cases:
        with subtests.test(name):
            response, text = post(cluster.gateway, body, content_type)
            assert response.status == status, text
            assert response.headers["Content-Type"].startswith("application/problem+json")
            problem = json.loads(text)
            assert all(isinstance(problem[member], str) for member in ("type", "title", "detail"))
            assert problem["status"] == status
            assert detail in text
    assert cluster.finish(start(cluster, "After all that, this still works."))["status"] == "completed"
    cluster.stop()


@pytest.mark.local_broker("reads every topic")
def test_bad_records_become_dead_letters(cluster):
    """Seven kinds of invalid records on each input topic, and commands that no grain can handle, become dead letters.

    Workflows that start before and after them complete.
    """
    cluster.finish(start(cluster, "Before the bad records."))
    sent = run_client(cluster, "poison.py")
    assert sent.returncode == 0, sent.stderr
    expected = json.loads(sent.stdout)
    assert cluster.finish(start(cluster, "After the bad records."))["status"] == "completed"

    def find():
        found = read_ledger(cluster, [])["deadLetters"]
        return len(found) >= sum(expected.values()) and found

    letters = eventually(f"the dead letters {expected} have arrived", find)
    assert collections.Counter(letter["topic"] for letter in letters) == expected
    assert all(letter["reason"] for letter in letters)
    cluster.stop()
