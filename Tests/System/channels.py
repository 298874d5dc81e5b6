"""Users, a webhook receiver and a WebSocket client for the tests of sessions and notifications."""

import base64
import collections
import contextlib
import datetime
import http.client
import http.server
import itertools
import json
import socket
import threading
import time
import urllib.parse

import pytest
import scripted_model
import standardwebhooks
import websockets.sync.client
from cases import ClusterCase
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from running import DISCONNECTED, eventually, request

RUN = "workflows:run"
READ = f"{RUN},workflows:read"
DECIDE = f"{READ},workflows:decide"


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def quote(text):
    return urllib.parse.quote(text, safe="")


def write_certificate(folder):
    """Writes a self-signed certificate for localhost, and returns the paths of the `certificate` and its `key`."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=localhost")
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    pem, files = serialization.Encoding.PEM, {part: folder / part for part in ("certificate", "key")}
    files["certificate"].write_bytes(certificate.sign(key, hashes.SHA256()).public_bytes(pem))
    files["key"].write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return files


class User:
    """A caller with an API key or a token. `prefix` selects the user's own session or that of a group."""

    def __init__(self, cluster, key, id=None, prefix="/v1/me"):
        self.cluster, self.key, self.id, self.prefix = cluster, key, id, prefix

    def group(self, name):
        return User(self.cluster, self.key, self.id, f"/v1/groups/{quote(name)}")

    def send(self, method, path, body=None, headers=None, gateway=None):
        """Returns the status and the body. A path without a leading slash is relative to the session."""
        path = path if path.startswith("/") else f"{self.prefix}/{path}".rstrip("/")
        headers = {"Authorization": f"Bearer {self.key}", **(headers or {})}
        data = None if body is None else json.dumps(body)
        return request(gateway or self.cluster.gateway, method, path, data, headers)[:2]

    def call(self, method, path, body=None, **more):
        """Returns the body of a request that must succeed."""
        status, answer = self.send(method, path, body, **more)
        if status >= 300:
            raise AssertionError(f"{method} {path} returned {status}: {answer}")
        return answer

    def get(self, path=""):
        return self.call("GET", path)

    def try_start(self, workflow, value, **more):
        """Returns the status and the body of a request to start a workflow."""
        return self.send("POST", "/v1/workflows", {"workflow": workflow, "input": value, **more})

    def start(self, workflow, value, **more):
        return self.call("POST", "/v1/workflows", {"workflow": workflow, "input": value, **more})["workflowId"]

    def finish(self, id):
        def find():
            workflow = self.get(f"/v1/workflows/{id}?wait=10s")
            return workflow["status"] in ("completed", "failed", "cancelled") and workflow

        return eventually(f"{id} has ended", find, 120)

    def announce(self, topic, **more):
        """Publishes notifications, and returns when the publishing workflow has completed."""
        workflow = self.finish(self.start("announce", {"topic": topic, **more}))
        if workflow["status"] != "completed":
            raise AssertionError(f"The announcement did not complete: {workflow}")

    def approval_of(self, id):
        def find():
            return next((s["approval"] for s in self.get(f"/v1/workflows/{id}")["steps"] if "approval" in s), None)

        return eventually("the approval is requested", find)

    def subscribe(self, *topics, url=None):
        return self.call("POST", "subscriptions", {"topics": topics} | ({"url": url} if url else {}))

    def inbox(self):
        """Returns all notifications that the user can read."""
        found, page = [], {"cursor": 0, "hasMore": True}
        while page["hasMore"]:
            page = self.get(f"notifications?after={page['cursor']}&limit=1000")
            found += page["notifications"]
        return found

    def receive(self, count):
        """Waits until the inbox has `count` notifications, and returns all of them."""
        return eventually(f"{count} notifications have arrived", lambda: len(found := self.inbox()) >= count and found)

    def before(self, topic):
        """Waits for a topic, and returns the earlier notifications. A tenant's notifications arrive in order."""
        found = eventually(f"{topic} has arrived", lambda: topic in topics(found := self.inbox()) and found)
        return found[: topics(found).index(topic)]

    def deliveries(self, subscription):
        return self.get(f"subscriptions/{subscription['id']}/deliveries")["deliveries"]

    def delivery(self, subscription, condition, index=0):
        """Waits until a delivery meets a condition, and returns the delivery."""

        def find():
            return next(filter(condition, self.deliveries(subscription)[index : index + 1]), None)

        return eventually("the delivery has the expected state", find)

    def revoke(self):
        self.cluster.command("keys", "revoke", self.id)


def key_user(cluster, name, scopes, *arguments):
    """Returns a user with a new API key. Further arguments go to `keys create`."""
    made = cluster.create_key(name, scopes, *arguments)
    return User(cluster, made["key"], made["id"])


def topics(notifications):
    return [notification["type"] for notification in notifications]


class Attempt(collections.namedtuple("Attempt", "headers body time")):
    """A request that a webhook receiver has received."""

    @property
    def id(self):
        return self.headers["webhook-id"]

    @property
    def json(self):
        return json.loads(self.body)

    def is_signed_with(self, secret):
        try:
            standardwebhooks.Webhook(secret).verify(self.body, self.headers)
        except standardwebhooks.WebhookVerificationError:
            return False
        return True


class Hook:
    """One URL of a receiver. `respond` gets each attempt, and returns a status, or a status and headers."""

    def __init__(self, url, respond):
        self.url, self.respond, self.attempts = url, respond, []

    def receive(self, count):
        eventually(f"{count} attempts have arrived", lambda: len(self.attempts) >= count)
        return list(self.attempts)


class Receiver(http.server.ThreadingHTTPServer):
    """A server that records webhooks."""

    request_queue_size = 512

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            length = int(self.headers.get("Content-Length", 0))
            body = self.rfile.read(length)
            if len(body) < length:
                raise ConnectionError("The sender was killed.")
            hook = self.server.hooks[self.path.partition("?")[0]]
            attempt = Attempt({name.lower(): value for name, value in self.headers.items()}, body, time.monotonic())
            hook.attempts.append(attempt)
            result = hook.respond(attempt)
            status, headers = result if isinstance(result, tuple) else (result, {})
            self.send_response(status)
            for name, value in {"Content-Length": "0", **headers}.items():
                self.send_header(name, value)
            self.end_headers()

        # A sender that followed a redirect could change the method.
        do_GET = do_POST

        def handle(self):
            with contextlib.suppress(ConnectionError):
                super().handle()

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Receiver.Handler)
        self.address, self.hooks = f"127.0.0.1:{self.server_port}", {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def hook(self, respond=lambda _: 200):
        path = f"/hook-{len(self.hooks)}"
        self.hooks[path] = Hook(f"http://{self.address}{path}", respond)
        return self.hooks[path]

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


def open_socket(gateway, key=None, path="/v1/ws", **more):
    """Returns a context manager for a connection that sends `key` in the Authorization header."""
    return websockets.sync.client.connect(
        "ws" + gateway.removeprefix("http") + path,
        additional_headers={"Authorization": f"Bearer {key}"} if key else None,
        proxy=None,
        max_queue=None,
        **more,
    )


class Client:
    """A client of the protocol at /v1/ws. It keeps the messages of each request apart."""

    def __init__(self, connection):
        self.connection = connection
        self.unread = collections.defaultdict(collections.deque)
        self.ids = map(str, itertools.count(1))

    def next(self, id):
        """Returns the next message for a request."""
        while not self.unread[id]:
            message = json.loads(self.connection.recv(40))
            self.unread[message["id"]].append(message)
        return self.unread[id].popleft()

    def ask(self, type, **members):
        """Sends a request, and returns its result or error."""
        message = {"type": type, "id": next(self.ids), **members}
        self.connection.send(json.dumps(message))
        return self.next(message["id"])

    def result(self, type, **members):
        reply = self.ask(type, **members)
        if reply["type"] != "result":
            raise AssertionError(f"{type} failed: {reply}")
        return reply

    def call(self, type, **members):
        return self.result(type, **members)["data"]

    def follow(self, kind, **members):
        """Starts a stream and returns its id."""
        return self.result(f"follow{kind}", **members)["id"]

    def refusal(self, type, **members):
        """Returns the error code of a request, or `None` if the request has succeeded."""
        return self.ask(type, **members).get("error", {}).get("code")

    def events(self, stream, until=lambda _: False):
        """Returns a stream's events, up to the first that meets a condition or the end of the stream."""
        found = []
        while (message := self.next(stream))["type"] == "event":
            found.append(message)
            if until(message):
                return found
        if message["type"] != "end":
            raise AssertionError(f"The stream failed: {message}")
        return found

    def close_code(self):
        """Waits until the gateway closes the connection, and returns the code of its close frame."""
        try:
            while True:
                self.connection.recv(40)
        except websockets.ConnectionClosed as closed:
            return closed.rcvd and closed.rcvd.code


def is_answer(event):
    return event["event"] == "message" and event["data"].get("replyTo")


class ChannelCase(ClusterCase):
    """Shares a cluster that requires credentials, and gives each test its own tenant and a webhook receiver."""

    signer = ed25519.Ed25519PrivateKey.generate()
    tenants = itertools.count(1)

    @pytest.fixture
    def channel_options(self, receiver, tmp_path_factory):
        """The cluster options that a subclass extends if it overrides `cluster_options`."""
        keys = tmp_path_factory.getbasetemp() / "keys.json"
        if not keys.exists():
            key = {"kty": "OKP", "crv": "Ed25519", "x": encode(self.signer.public_key().public_bytes_raw())}
            keys.write_text(json.dumps({"keys": [key]}))
        settings = {
            "gateway.auth.mode": "required",
            "gateway.jwt.keys": keys,
            "gateway.jwt.issuer": "tests",
            "gateway.jwt.audience": "orchestra",
            "webhooks.internal.hosts": receiver.address,
        }
        return {"model": scripted_model.Model, "environment": {"OPENAI_MODEL": "script"}, "settings": settings}

    @pytest.fixture
    def cluster_options(self, channel_options):
        return channel_options

    @pytest.fixture(autouse=True)
    def attach_tenant(self, attach_cluster, receiver):
        self.receiver = receiver
        self.tenant = f"tenant-{next(ChannelCase.tenants)}"

    def user(self, name, scopes=RUN, groups=(), **claims):
        """Returns a user with a token. The claim `tenant` defaults to the test's tenant."""
        claims = {"iss": "tests", "aud": "orchestra", "exp": time.time() + 3_600, "tenant": self.tenant, **claims}
        claims |= {"sub": name, "scope": scopes.split(","), "groups": groups}
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
        return User(self.cluster, f"{text}.{encode(self.signer.sign(text.encode()))}")

    def key_user(self, name, scopes=RUN, *arguments):
        """Returns a user of the test's tenant with a new API key."""
        return key_user(self.cluster, name, scopes, *arguments, "--tenant", self.tenant)

    def connect(self, user, gateway=None, **more):
        return Client(self.cleanup.enter_context(open_socket(gateway or self.cluster.gateway, user.key, **more)))

    def connect_tcp(self):
        address = urllib.parse.urlsplit(self.cluster.gateway)
        return self.cleanup.enter_context(socket.create_connection((address.hostname, address.port), 30))

    def begin_request(self, user, line, body=None, *, connection=None, **headers):
        """Sends the head of a request and its JSON body, if it has one. Returns the connection without waiting."""
        headers = {"Host": "localhost", "Authorization": f"Bearer {user.key}", **headers}
        if body is not None:
            headers |= {"Content-Type": "application/json", "Content-Length": len(body.encode())}
        lines = [f"{line} HTTP/1.1", *(f"{name.replace('_', '-')}: {value}" for name, value in headers.items())]
        connection = connection or self.connect_tcp()
        connection.sendall("\r\n".join([*lines, "", body or ""]).encode())
        return connection

    def await_gateways(self):
        """Waits until every gateway can start workflows, accepts credentials and reaches the silos."""

        def are_ready():
            with contextlib.suppress(*DISCONNECTED):
                user = self.user("probe")
                return all(
                    user.send("GET", path, gateway=gateway)[0] == 200
                    for gateway in self.cluster.places["gateways"]
                    for path in ("/health/ready", "/v1/me")
                )

        eventually("the gateways are ready", are_ready)
