"""Tests that connections take a bounded part of a gateway's memory and time, even if their senders are not known."""

import contextlib
import hmac
import itertools
import json
import select
import socket
import ssl
import struct
import urllib.parse

import psutil
import pytest
from channels import ChannelCase, encode, write_certificate
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from running import eventually, request

WEBHOOK = "/sample/hooks/slack"
TINY_CHUNKS = b"POST /none HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1\r\na\r\n" * 300
TINY_REQUESTS = b"GET / HTTP/1.1\r\n\r\n" * 50
# The types of TLS records.
ALERT = 21
HANDSHAKE = 22
APPLICATION_DATA = 23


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

    @pytest.mark.parametrize("expensive", [TINY_CHUNKS, TINY_REQUESTS], ids=["chunks", "requests"])
    def test_a_request_overtakes_the_expensive_input_of_another_address(self, expensive):
        probe = b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n"
        connections = [self.connect_from("127.0.0.2") for _ in range(400)] + [self.connect_from("127.0.0.3")]
        for connection in connections:
            connection.sendall(probe)
            assert b" 200 " in connection.recv(4_096)
        *flood, victim = connections
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        # All input has arrived when the gateway continues, and the victim's is the last.
        gateway.suspend()
        try:
            for connection in flood:
                connection.sendall(expensive)
            victim.sendall(probe)
        finally:
            gateway.resume()
        assert b" 200 " in victim.recv(4_096)
        # A connection is readable when its input has had its turn.
        assert len(select.select(flood, [], [], 0)[0]) < 150


class TLS12Client:
    """A TLS 1.2 connection that can send records of any type, which Python's `ssl` module cannot."""

    def __init__(self, connection, key_log):
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
        context.keylog_filename = key_log
        incoming, outgoing, received = ssl.MemoryBIO(), ssl.MemoryBIO(), b""
        session = context.wrap_bio(incoming, outgoing)
        while not session.version():
            with contextlib.suppress(ssl.SSLWantReadError):
                session.do_handshake()
                break
            connection.sendall(outgoing.read())
            data = connection.recv(4_096)
            assert data
            incoming.write(data)
            received += data
        client_random, master_secret = map(bytes.fromhex, key_log.read_text().split()[-2:])
        keys = self.expand(master_secret, b"key expansion" + received[11:43] + client_random)
        self.connection, self.cipher, self.salt = connection, AESGCM(keys[:16]), keys[32:36]
        # The Finished message was record 0.
        self.numbers = itertools.count(1)

    @staticmethod
    def expand(secret, seed):
        """Returns the first 64 bytes of P_SHA256, as section 5 of RFC 5246 defines it."""
        first = hmac.digest(secret, seed, "sha256")
        second = hmac.digest(secret, first, "sha256")
        return b"".join(hmac.digest(secret, block + seed, "sha256") for block in (first, second))

    def send(self, kind, *texts):
        """Sends one record for each text."""
        self.connection.sendall(b"".join(self.record(kind, text) for text in texts))

    def record(self, kind, text):
        number, prefix = struct.pack(">Q", next(self.numbers)), bytes([kind, 3, 3])
        body = number + self.cipher.encrypt(self.salt + number, text, number + prefix + struct.pack(">H", len(text)))
        return prefix + struct.pack(">H", len(body)) + body


class TestTLS:
    @pytest.fixture
    def client(self, clusters, tmp_path):
        """Starts a gateway that serves HTTPS, and returns a client that has received one response."""
        files = write_certificate(tmp_path)
        settings = {f"gateway.tls.{part}": file for part, file in files.items()}
        self.cluster = clusters.start(partitions=2, settings=settings)
        address = urllib.parse.urlsplit(self.cluster.gateway)
        # The timeout is shorter than the one after which the gateway closes any idle connection.
        with socket.create_connection((address.hostname, address.port), 30) as connection:
            client = TLS12Client(connection, tmp_path / "keys.log")
            client.send(APPLICATION_DATA, b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert connection.recv(4_096)[0] == APPLICATION_DATA
            yield client

    def test_input_after_the_end_of_a_session_takes_no_memory(self, client):
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        before = peak = gateway.memory_info().rss
        client.send(APPLICATION_DATA, b"GET /health/live HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        # This is the alert close_notify.
        client.send(ALERT, b"\1\0")
        with contextlib.suppress(ConnectionError):
            for _ in range(100):
                client.connection.sendall(bytes(1 << 20))
                peak = max(peak, gateway.memory_info().rss)
        assert peak - before < 30 << 20

    def test_a_request_overtakes_the_tiny_records_of_another_address(self, client, tmp_path):
        probe = b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n\r\n"
        long_probe = probe.replace(b"/l", b"/" * 250 + b"l")
        gateway = psutil.Process(self.cluster.pids()["gateway-1"])
        with contextlib.ExitStack() as cleanup:
            flood = []
            for _ in range(300):
                connection = socket.create_connection(client.connection.getpeername(), 60, ("127.0.0.2", 0))
                flood.append(TLS12Client(cleanup.enter_context(connection), tmp_path / "keys.log"))
                flood[-1].send(APPLICATION_DATA, probe)
                assert connection.recv(4_096)
            # All input has arrived when the gateway continues, and the victim's is the last.
            gateway.suspend()
            try:
                for attacker in flood:
                    attacker.send(APPLICATION_DATA, *(bytes([byte]) for byte in long_probe))
                client.send(APPLICATION_DATA, probe)
            finally:
                gateway.resume()
            assert client.connection.recv(4_096)
            assert len(select.select([attacker.connection for attacker in flood], [], [], 0)[0]) < 100

    def test_a_client_that_keeps_renegotiating_is_disconnected(self, client):
        # The gateway refuses each empty ClientHello with an alert, which no budget would count.
        client.send(HANDSHAKE, b"\1\0\0\0" * 1_000)
        with contextlib.suppress(ConnectionError):
            while client.connection.recv(65_536):
                pass
