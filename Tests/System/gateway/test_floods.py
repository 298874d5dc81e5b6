"""Tests that input which no rate limit sees, such as tiny frames and chunks, is limited too."""

import base64
import contextlib
import select
import struct

import pytest
from channels import ChannelCase

# A frame's first byte has the flag for the final fragment and the opcode. Its mask is all zeros.
PING, PONG, FIRST_FRAGMENT, NEXT_FRAGMENT = 0x89, 0x8A, 0x01, 0x00
CLOSE = 0x88


def frame(kind, size=0):
    length = struct.pack(">B", 0x80 | size) if size < 126 else struct.pack(">BQ", 0xFF, size)
    return bytes([kind]) + length + bytes(4) + b" " * size


def close_code(connection):
    """Reads frames until the server closes the socket, and returns the status."""
    with connection.makefile("rb") as file:
        while True:
            kind, size = file.read(2)
            payload = file.read(size)
            if kind == CLOSE:
                return struct.unpack(">H", payload[:2])[0]


class TestFloods(ChannelCase):
    def open_raw_socket(self, user):
        connection = self.begin_request(
            user,
            "GET /v1/ws",
            Upgrade="websocket",
            Connection="Upgrade",
            Sec_WebSocket_Version=13,
            Sec_WebSocket_Key=base64.b64encode(bytes(16)).decode(),
        )
        assert connection.recv(4_096).split()[1] == b"101"
        return connection

    @pytest.mark.parametrize("kind", [PING, PONG, NEXT_FRAGMENT], ids=["pings", "pongs", "fragments"])
    def test_a_flood_of_empty_frames_closes_the_socket(self, kind):
        connection = self.open_raw_socket(self.user("mallory"))
        connection.sendall(frame(FIRST_FRAGMENT) + frame(kind) * 100)
        assert close_code(connection) == 1002

    def test_incomplete_messages_of_a_tenant_share_a_budget(self):
        mallory = self.user("mallory")
        connections = [self.open_raw_socket(mallory) for _ in range(200)]
        for connection in connections:
            connection.sendall(frame(FIRST_FRAGMENT, 250_000))
        closed, _, _ = select.select(connections, [], [], 10)
        assert closed and close_code(closed[0]) == 1013
        other = self.connect(self.user("ada", tenant="other"))
        assert other.ask("followWorkflow", workflowId="a" * 200_000)["type"] == "error"

    def post_in_chunks(self, count, size):
        connection = self.begin_request(
            self.user("ada"), "POST /v1/markdown", Content_Type="application/json", Transfer_Encoding="chunked"
        )
        chunks = [b'{"texts": []}', *[b" " * size] * count, b""]
        with contextlib.suppress(ConnectionError):
            connection.sendall(b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks))
        return int(connection.recv(4_096).split()[1])

    def test_a_body_in_too_many_small_chunks_is_refused(self):
        assert self.post_in_chunks(500, 1) == 200
        assert self.post_in_chunks(1_200, 512) == 200
        assert self.post_in_chunks(1_200, 1) == 400
