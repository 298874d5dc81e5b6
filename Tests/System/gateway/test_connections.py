"""Tests that connections hold a bounded amount of a gateway's memory, even if their senders are not known."""

import contextlib
import json
import select
import socket
import struct
import urllib.parse

import psutil
import pytest
from channels import ChannelCase, encode
from running import eventually, request

WEBHOOK = "/sample/hooks/slack"


@pytest.mark.cluster(shared=False, settings={"extension.sample.secret": "whsec_" + "A" * 32, "gateway.rate": 100_000})
class TestConnectionMemory(ChannelCase):
    def connect_from(self, source):
        """Returns a connection from another loopback address, with a small receive buffer."""
        address = urllib.parse.urlsplit(self.cluster.gateway)
        connection = self.cleanup.enter_context(socket.socket())
        connection.settimeout(60)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2_048)
        connection.bind((source, 0))
        connection.connect((address.hostname, address.port))
        return connection

    def begin_webhook(self, source, size):
        """Sends the beginning of a webhook's body, without a signature."""
        connection = self.connect_from(source)
        head = f"POST {WEBHOOK} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {1 << 20}\r\n\r\n"
        # The gateway may evict the connection in the meantime.
        with contextlib.suppress(ConnectionError):
            connection.sendall(head.encode() + b"a" * size)
        return connection

    def gateway_memory(self):
        return psutil.Process(self.cluster.pids()["gateway-1"]).memory_info().rss

    def test_unsigned_webhook_bodies_do_not_keep_out_the_bodies_of_tenants(self):
        ada = self.user("ada")
        # The first bodies would nearly fill the limit for known callers, and the halving sizes would take the rest.
        sizes = [512 << 10] * 127 + [1 << power for power in range(19, 9, -1) for _ in range(2)]
        for index, size in enumerate(sizes):
            self.begin_webhook(f"127.0.0.{2 + index % 2}", size)
            # The gateway reads the body in the meantime.
            ada.get()
        for _ in range(5):
            ada.start("Tagged", {"attributes": {}, "padding": "a" * 200_000})

    def test_the_oldest_unsigned_bodies_make_room_for_new_ones(self):
        before = self.gateway_memory()
        connections = [self.begin_webhook("127.0.0.2", 1_000_000) for _ in range(500)]
        eventually("most connections are closed", lambda: len(select.select(connections, [], [], 0)[0]) > 350)
        assert self.gateway_memory() - before < 350 << 20
        # The whole body is read before its signature is refused.
        assert request(self.cluster.gateway, "POST", WEBHOOK, "a" * 1_000_000)[0] == 401

    def test_a_small_pipelined_body_does_not_keep_the_buffer_of_its_head(self):
        mallory = self.user("mallory")
        id = mallory.start("Tagged", {"attributes": {}, "waits": True})
        head = f"GET /v1/workflows/{id}?wait=60s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {mallory.key}"
        padded = f"POST /none HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nName:{' ' * 78_000}a\r\n\r\nb"
        mallory.get(f"/v1/workflows/{id}")
        before = self.gateway_memory()
        for _ in range(300):
            self.connect_tcp().sendall(f"{head}\r\n\r\n{padded * 3}".encode())
            # The gateway reads the requests in the meantime.
            mallory.get()
        assert self.gateway_memory() - before < 300 * (200 << 10)

    def test_a_socket_does_not_keep_the_buffer_of_its_largest_message(self):
        mallory = self.user("mallory")
        # These are a whole binary frame and the header of another one. Their masks are zeros.
        frames = struct.pack(">BBQI", 0x82, 0xFF, 262_000, 0) + b"a" * 262_000
        frames += struct.pack(">BBHI", 0x82, 0xFE, 999, 0)
        upgrade = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec_WebSocket_Version": 13}
        mallory.get()
        before = self.gateway_memory()
        for _ in range(300):
            connection = self.begin_request(mallory, "GET /v1/ws", Sec_WebSocket_Key="A" * 22 + "==", **upgrade)
            assert b" 101 " in connection.recv(4_096)
            connection.sendall(frames)
            while b"error" not in (received := connection.recv(4_096)):
                assert received
        assert self.gateway_memory() - before < 300 * (200 << 10)

    def test_requests_that_wait_for_verification_do_not_pile_up_after_their_connections(self):
        ada = self.user("ada")
        header = encode(json.dumps({"alg": "EdDSA", "padding": [[]] * 2_800}).encode())
        lines = ["POST /v1/workflows HTTP/1.1", "Host: localhost", "Expect: 100-continue", "Content-Length: 100000"]
        lines += [f"Authorization: Bearer {header}.{ada.key.split('.', 1)[1]}", "Padding: " + "a" * 16_000, "", ""]
        for _ in range(6_000):
            with self.connect_from("127.0.0.2") as connection:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                connection.sendall("\r\n".join(lines).encode())
                # "100 Continue" shows that the gateway has read the head.
                connection.recv(100)
            if "held too much" in self.cluster.log("gateway-1"):
                break
        assert "held too much" in self.cluster.log("gateway-1")
        assert ada.get()
