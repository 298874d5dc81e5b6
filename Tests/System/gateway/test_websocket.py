"""Tests the WebSocket gateway with PyPI's `websockets` as the client."""

import asyncio
import contextlib
import http.client
import itertools
import json
import os
import random
import re
import signal
import ssl
import struct
import time

import pytest
import websockets
from channels import DECIDE, ChannelCase, Client, is_answer, open_socket, write_certificate
from running import DISCONNECTED, eventually, request

ORIGIN = "https://desk.example.com"


def frame(first, payload=b"", mask=b"\0\0\0\0"):
    """Returns a short frame. `first` has the flags and the opcode. A mask of zeros leaves the payload unchanged."""
    return bytes([first, len(payload) | (0x80 if mask else 0)]) + mask + payload


def named(name):
    return lambda event: event["event"] == name


def durable(events):
    return [event for event in events if "cursor" in event]


@pytest.mark.cluster(settings={"gateway.cors.origins": ORIGIN})
class TestConnection(ChannelCase):
    def handshake_status(self, key=None, **more):
        try:
            with open_socket(self.cluster.gateway, key, **more) as connection:
                return connection.response.status_code
        except websockets.InvalidStatus as refusal:
            return refusal.response.status_code

    def upgrade(self, link, user):
        """Performs the opening handshake on a TCP connection, and returns a reader for the frames that follow."""
        link.sendall(
            f"GET /v1/ws HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {user.key}\r\nUpgrade: websocket\r\n"
            "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n".encode()
        )
        reader = self.cleanup.enter_context(link.makefile("rb"))
        assert reader.readline().split()[1] == b"101"
        assert http.client.parse_headers(reader)["Sec-WebSocket-Accept"] == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
        return reader

    # The handshake

    def test_credential_is_accepted_in_a_header_or_a_subprotocol(self):
        for user in (self.user("ada"), self.key_user("bob")):
            assert self.connect(user).call("markRead") == {"unread": 0}
            with open_socket(self.cluster.gateway, subprotocols=["orchestra.v1", f"bearer.{user.key}"]) as connection:
                assert connection.subprotocol == "orchestra.v1"
                assert user.key not in str(connection.response.headers)
                assert Client(connection).call("markRead") == {"unread": 0}

    def test_missing_or_invalid_credentials_are_refused(self):
        key = self.user("ada").key
        offer = ["orchestra.v1", f"bearer.{key}"]
        assert self.handshake_status() == 401
        assert self.handshake_status(key[:-8] + "A" * 8) == 401
        assert self.handshake_status(subprotocols=["orchestra.v1", "bearer.wrong"]) == 401
        assert self.handshake_status(key, subprotocols=offer) == 401
        assert self.handshake_status(self.user("eve", "grains:call").key) == 403
        assert self.handshake_status(key, subprotocols=["orchestra.v9"]) == 400
        assert self.user("ada").send("GET", "/v1/ws")[0] == 426

    def test_token_in_the_url_is_refused(self):
        key = self.user("ada").key
        for name in ("token", "access_token", "key"):
            assert self.handshake_status(path=f"/v1/ws?{name}={key}") == 401
        assert key not in self.cluster.logs()

    def test_origin_is_checked(self):
        key = self.user("ada").key
        origins = (self.cluster.gateway, ORIGIN, "https://evil.example", f"{ORIGIN}.evil.example", "null")
        assert [self.handshake_status(key, origin=origin) for origin in origins] == [101, 101, 403, 403, 403]

    def test_reused_keep_alive_connection_can_be_upgraded(self):
        ada, link = self.user("ada"), self.connect_tcp()
        for _ in range(2):
            link.sendall(f"GET /v1/me HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {ada.key}\r\n\r\n".encode())
            with http.client.HTTPResponse(link) as response:
                response.begin()
                assert json.load(response)["user"] == "ada"
        assert self.connect(ada, sock=link).call("markRead") == {"unread": 0}

    # Bad input

    def test_half_a_surrogate_pair_does_not_break_a_message(self):
        ada = self.user("ada")
        self.connect(ada).call("send", conversationId="cut", agent="clerk", text="cut \ud83d")
        eventually("the message is stored", lambda: "cut \ufffd" in str(ada.send("GET", "/v1/conversations/cut")))

    def test_malformed_frames_close_only_their_connection(self):
        ada = self.user("ada")
        ada.subscribe("memo")
        bystander = self.connect(ada)
        stream = bystander.follow("Notifications")
        cases = {
            "not masked": (frame(0x81, b"{}", mask=b""), 1002),
            "reserved bit": (frame(0xC1, b"{}"), 1002),
            "unknown opcode": (frame(0x83), 1002),
            "continuation without a start": (frame(0x80, b"x"), 1002),
            "fragmented ping": (frame(0x09), 1002),
            "invalid close code": (frame(0x88, struct.pack("!H", 999)), 1002),
            "invalid UTF-8": (frame(0x81, b"\xff\xfe"), 1007),
            "announces a terabyte": (b"\x81\xff" + struct.pack("!Q", 1 << 40) + bytes(4), 1009),
        }
        for name, (data, code) in cases.items():
            link = self.connect_tcp()
            reader = self.upgrade(link, ada)
            link.sendall(data)
            reply = reader.read()
            assert (reply[:1], reply[2:4]) == (b"\x88", struct.pack("!H", code)), name
        ada.announce("memo")
        assert bystander.next(stream)["data"]["type"] == "memo"

    def test_malformed_requests_get_an_error_and_the_connection_stays_open(self):
        client = self.connect(self.user("ada"))
        without_id = ("", "{", "[]", "[" * 100_000, b"{}", '{"type": "markRead"}', '{"type": "markRead", "id": 1}')
        for message in without_id:
            client.connection.send(message)
            assert client.next(None)["error"]["code"] == "invalidArgument", message[:50]
        requests = [
            ("unknown", {}),
            ("markRead", {"typo": 1}),
            ("markRead", {"through": "all"}),
            ("start", {}),
            ("start", {"workflow": ""}),
            ("unfollow", {"stream": ""}),
            ("send", {"conversationId": "c", "agent": "", "text": "Hello"}),
            ("send", {"conversationId": "c", "agent": "clerk"}),
            ("decide", {"approvalId": "x", "decision": "maybe"}),
            *(("followNotifications", {"after": after}) for after in ("x", -1, 1, 2**63 - 1, -(2**63), 1.5)),
        ]
        for type, members in requests:
            assert client.refusal(type, **members) == "invalidArgument", (type, members)
        assert client.refusal("followWorkflow", workflowId="missing") == "notFound"
        assert client.call("markRead") == {"unread": 0}

    def test_large_message_closes_with_1009(self):
        text = json.dumps({"type": "markRead", "id": "large"})
        for message in (text.ljust((256 << 10) + 1), [text] + [" " * 1_024] * 256):
            client = self.connect(self.user("ada"))
            client.connection.send(text.ljust(256 << 10))
            assert client.next("large")["type"] == "result"
            with contextlib.suppress(websockets.ConnectionClosed):
                client.connection.send(message)
            assert client.close_code() == 1009

    # Closing

    def test_revoked_key_closes_with_1008(self):
        ada = self.key_user("ada")
        ada.subscribe("memo")
        idle, following = self.connect(ada), self.connect(ada)
        stream = following.follow("Notifications")
        ada.revoke()
        eventually("the key is revoked", lambda: ada.send("GET", "")[0] == 401)
        self.user("bob").announce("memo", everyone=True)
        with pytest.raises(websockets.ConnectionClosed):
            following.next(stream)
        assert [client.close_code() for client in (following, idle)] == [1008, 1008]

    def test_expired_token_closes_with_1008(self):
        # The gateway tolerates a clock skew of 30 seconds.
        assert self.connect(self.user("ada", exp=time.time() - 27)).close_code() == 1008

    def test_sigterm_closes_with_1012(self):
        self.cleanup.callback(self.await_gateways)
        idle, following = (self.connect(self.user("ada")) for _ in range(2))
        following.follow("Notifications")
        following.follow("Conversation", conversationId="chat", agent="clerk")
        start = time.monotonic()
        self.cluster.replace("gateway-1", signal.SIGTERM)
        assert time.monotonic() - start < 10, "The connections have delayed the shutdown."
        assert [client.close_code() for client in (idle, following)] == [1012, 1012]

    # Requests

    def test_notifications_are_followed_marked_and_unfollowed(self):
        ada = self.user("ada", groups=["sales"])
        ada.subscribe("memo")
        ada.group("sales").subscribe("leads")
        ada.announce("memo", count=2)
        ada.receive(2)
        client = self.connect(ada)
        own, shared = client.follow("Notifications", after="1"), client.follow("Notifications", group="sales")
        assert client.refusal("markRead", id=shared) == "conflict"
        ada.announce("memo")
        ada.announce("leads", groups=["sales"])
        events = [client.next(own) for _ in range(2)]
        assert [event["cursor"] for event in events] == ["2", "3"]
        assert [event["data"] for event in events] == ada.inbox()[1:]
        assert client.next(shared)["data"]["type"] == "leads"
        assert client.call("markRead", sequences=[3], through=1) == {"unread": 1}
        assert client.call("markRead", through=1, group="sales") == {"unread": 0}
        client.call("unfollow", stream=own)
        assert client.events(own) == []
        ada.announce("memo")
        ada.announce("leads", groups=["sales"])
        assert client.next(shared)["cursor"] == "2"
        assert not client.unread[own]

    def test_workflow_is_started_followed_and_decided(self):
        ada, lead = self.user("ada"), self.connect(self.user("lead", DECIDE, ["lead"]))
        client = self.connect(ada)
        start = {"workflow": "ask-approval", "input": {"details": "A refund"}, "idempotencyKey": "once"}
        [id] = {client.call("start", **start)["workflowId"] for _ in range(2)}
        stream = client.follow("Workflow", workflowId=id)
        decision = {"approvalId": ada.approval_of(id), "decision": "approve"}
        assert client.refusal("decide", **decision) == "forbidden"
        codes = [lead.refusal("decide", **decision, idempotencyKey=key) for key in ("first", "first", "second")]
        assert codes == [None, None, "conflict"]
        events = client.events(stream)
        assert events[-1]["data"]["result"]["output"] == "A refund"
        # Server-Sent Events have the same ids.
        assert f"id: {events[-1]['cursor']}\n" in ada.get(f"/v1/workflows/{id}/events")
        assert client.events(client.follow("Workflow", workflowId=id, after=events[-1]["cursor"])) == []
        assert re.search(rf"decide by lead .*status=ok.* tenant={self.tenant}", self.cluster.logs())

    def test_workflow_is_cancelled(self):
        client = self.connect(self.user("ada"))
        id = client.call("start", workflow="ask-approval", input={"details": "x"})["workflowId"]
        stream = client.follow("Workflow", workflowId=id)
        client.call("cancel", workflowId=id)
        assert client.events(stream)[-1]["data"]["status"] == "cancelled"

    def test_conversation_streams_tokens_tool_events_and_approvals(self):
        client, lead = self.connect(self.user("ada")), self.connect(self.user("lead", DECIDE, ["lead"]))
        chat = {"conversationId": "chat", "agent": "clerk"}
        stream = client.follow("Conversation", **chat)
        message = client.call("send", **chat, text="say 30")["message"]
        events = client.events(stream, is_answer)
        answer, tokens = events[-1]["data"], [event["data"]["text"] for event in filter(named("text"), events)]
        assert (answer["replyTo"], answer["content"].split()) == (message, [f"word{n}" for n in range(30)])
        assert len(tokens) > 1
        assert answer["content"].startswith("".join(tokens)), tokens

        client.call("send", **chat, text="raise x 500")
        events = client.events(stream, named("approval"))
        lead.call("decide", approvalId=events[-1]["data"]["id"], decision="approve")
        events += client.events(stream, is_answer)
        messages = [event["data"] for event in durable(events)]
        assert [message["role"] for message in messages] == ["user", "assistant", "tool", "assistant"]
        assert messages[1]["toolCalls"][0]["name"] == "raise"
        assert messages[3]["content"] == "The tool says 500."
        client.call("cancel", workflowId="chat")
        assert durable(client.events(stream)) == []

    def test_http_conversation_continues_on_a_websocket(self):
        ada, chat = self.user("ada"), {"conversationId": "chat", "agent": "clerk"}
        ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "one"})
        client = self.connect(ada)
        stream = client.follow("Conversation", conversationId="chat")
        for _ in range(2):
            client.call("send", **chat, text="two", message="repeated")
        events = client.events(stream, is_answer) + client.events(stream, is_answer)
        ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "three"})
        events += client.events(stream, is_answer)
        expected = ["one", "You said one; 1 messages.", "two", "You said two; 3 messages."]
        expected += ["three", "You said three; 5 messages."]
        assert [event["data"]["content"] for event in durable(events)] == expected
        assert [message["content"] for message in ada.get("/v1/conversations/chat")["messages"]] == expected


def test_open_gateway_serves_wss(clusters, tmp_path):
    files = write_certificate(tmp_path)
    settings = {f"gateway.tls.{part}": file for part, file in files.items()}
    cluster = clusters.start(partitions=2, settings=settings)
    tls = {"ssl": ssl.create_default_context(cafile=files["certificate"]), "server_hostname": "localhost"}
    url = "ws" + cluster.gateway.removeprefix("http") + "/v1/ws"

    # The synchronous client uses one TLS connection from two threads, and its handshake sometimes stalls.
    async def talk():
        async with websockets.connect(url, proxy=None, **tls) as socket:
            start = {"type": "start", "id": "1", "workflow": "announce", "input": {"topic": "memo", "count": 50}}
            await socket.send(json.dumps(start))
            id = json.loads(await socket.recv())["data"]["workflowId"]
            await socket.send(json.dumps({"type": "followWorkflow", "id": "2", "workflowId": id}))
            messages = []
            while (message := json.loads(await socket.recv()))["type"] in ("result", "event"):
                messages.append(message)
            assert (message["type"], messages[-1]["data"]["status"]) == ("end", "completed")
        assert socket.close_code == 1000
        # Without credentials, only the Origin check keeps other web sites out.
        with pytest.raises(websockets.InvalidStatus):
            await websockets.connect(url, proxy=None, origin=ORIGIN, **tls)

    asyncio.run(asyncio.wait_for(talk(), 120))


@pytest.mark.cluster(gateways=2, shared=False)
class TestResume(ChannelCase):
    def test_each_durable_event_arrives_once_and_in_order_while_gateways_are_killed(self):
        ada, generator = self.user("ada"), random.Random(int(os.environ.get("SEED", 34)))
        ada.subscribe("memo")
        count, kills = 150, 6
        workflow = ada.start("announce", {"topic": "memo", "count": count, "pause": 40})
        streams = {
            "inbox": {"type": "followNotifications"},
            "workflow": {"type": "followWorkflow", "workflowId": workflow},
            "chat": {"type": "followConversation", "conversationId": "chat", "agent": "clerk"},
        }
        seen, ended = {name: [] for name in streams}, set()
        questions = [f"say {number + 5}" for number in range(kills * 2)]

        def answers():
            return len(list(filter(is_answer, seen["chat"])))

        def is_complete():
            return len(seen["inbox"]) >= count and "workflow" in ended and answers() == len(questions)

        def ask(connection):
            """Sends the first unanswered question. Its id makes a repeat after a reconnect harmless."""
            if (number := answers()) < len(questions):
                message = {"type": "send", "conversationId": "chat", "agent": "clerk", "text": questions[number]}
                connection.send(json.dumps(message | {"id": "send", "message": f"question-{number}"}))

        def read(connection, victim):
            """Resumes all streams, and reads until the work is complete or the gateway has been killed."""
            for name, message in streams.items():
                cursor = {"after": seen[name][-1]["cursor"]} if seen[name] else {}
                connection.send(json.dumps(message | cursor | {"id": name}))
            ask(connection)
            remaining = generator.randint(30, 70)
            while not is_complete():
                message = json.loads(connection.recv(60))
                assert message["type"] != "error", message
                if message["type"] == "end":
                    ended.add(message["id"])
                if "cursor" in message:
                    seen[message["id"]].append(message)
                    if is_answer(message):
                        ask(connection)
                    if (remaining := remaining - 1) == 0 and len(killed) < kills:
                        killed.append(self.cluster.kill(victim))
                        # The events that were still in transit are lost, as they would be on a real network.
                        return

        killed, gateways = [], itertools.cycle(enumerate(self.cluster.places["gateways"], 1))

        def resume():
            number, gateway = next(gateways)
            with contextlib.ExitStack() as stack:
                try:
                    # A restarted gateway accepts connections before it has reached the silos.
                    if request(gateway, "GET", "/health/ready")[0] != 200:
                        return False
                    connection = stack.enter_context(open_socket(gateway, ada.key))
                except (*DISCONNECTED, websockets.WebSocketException):
                    return False
                read(connection, f"gateway-{number}")
            return is_complete()

        eventually("all events have arrived", resume, 180)
        assert len(set(killed)) == kills
        self.await_gateways()

        assert [event["data"] for event in seen["inbox"]] == ada.inbox()
        assert [event["data"]["data"]["n"] for event in seen["inbox"]] == list(range(1, count + 1))

        def journal(events):
            # A status event is a snapshot, so a reader that comes later gets only the last one.
            return [(event["event"], event["data"]) for event in events if event["event"] != "status"]

        client = self.connect(ada)
        reference = client.events(client.follow("Workflow", workflowId=workflow))
        assert len(journal(reference)) >= 2 * count
        assert journal(seen["workflow"]) == journal(reference)
        assert seen["workflow"][-1]["data"] == reference[-1]["data"]
        assert len({event["cursor"] for event in seen["workflow"]}) == len(seen["workflow"])

        expected = [(text, " ".join(f"word{n}" for n in range(int(text[4:])))) for text in questions]
        assert [event["data"]["content"] for event in seen["chat"]] == list(itertools.chain(*expected))
