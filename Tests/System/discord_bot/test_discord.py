"""Checks the local Discord server with discord.py, a client that is known to work with the real Discord.

`test_discord_chat.py` and `test_discord_recovery.py` test Orchestra against that server.
"""

import asyncio
import contextlib
import json
import logging
import queue
import ssl
import threading
import urllib.error
import urllib.request

import discord
import discord_spec
import pytest
import websockets.exceptions
import websockets.sync.client
import yarl
from discord_rest import CREATE_MESSAGE
from discord_server import DiscordServer
from running import eventually, request

logging.getLogger("discord").setLevel(logging.ERROR)


class Bot(discord.Client):
    """A bot that queues the messages it receives, and has the slash command /echo."""

    def __init__(self):
        super().__init__(intents=discord.Intents.default(), guild_ready_timeout=0.1)
        self.received = queue.Queue()
        self.tree = discord.app_commands.CommandTree(self)

        @self.tree.command(description="Repeats a text.")
        async def echo(interaction: discord.Interaction, text: str):
            await interaction.response.defer(ephemeral=True, thinking=True)
            await interaction.edit_original_response(content=f"{interaction.user.name} said {text}")

    async def setup_hook(self):
        await self.tree.sync()

    async def on_message(self, message):
        self.received.put(message)


class Buttons(discord.ui.View):
    @discord.ui.button(label="Approve")
    async def approve(self, interaction, button):
        roles = [str(role.id) for role in interaction.user.roles if not role.is_default()]
        await interaction.response.edit_message(content=f"Approved with {roles}", view=None)


class ServerCase:
    """Gives each test its own server. A test fails if it leaves a violation of Discord's protocol behind."""

    @pytest.fixture(autouse=True)
    def start_server(self):
        self.server = DiscordServer()
        guild = self.server.add_guild()
        self.channel = self.server.add_channel(guild)
        self.role = self.server.add_role(guild)
        self.ada = self.server.add_user("ada", [self.role])
        yield
        self.server.stop()
        assert self.server.violations == []


class TestServer(ServerCase):
    @pytest.fixture(autouse=True)
    def connect_bot(self, start_server, monkeypatch, cleanup):
        monkeypatch.setattr(discord.http.Route, "BASE", self.server.api_url)
        monkeypatch.setattr(discord.gateway.DiscordWebSocket, "DEFAULT_GATEWAY", yarl.URL(self.server.gateway_url))
        self.loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        thread.start()
        cleanup.callback(self.loop.close)
        cleanup.callback(thread.join)
        cleanup.callback(self.loop.call_soon_threadsafe, self.loop.stop)
        self.bot = Bot()
        self.wait(self.bot.login(self.server.token))
        connection = asyncio.run_coroutine_threadsafe(self.bot.connect(), self.loop)
        cleanup.callback(connection.result, 20)
        cleanup.callback(lambda: self.wait(self.bot.close()))
        self.wait(self.bot.wait_until_ready())

    def wait(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(20)

    def receive(self):
        return self.bot.received.get(timeout=20)

    def history(self, channel, **options):
        async def read():
            return [message async for message in channel.history(**options)]

        return self.wait(read())

    def assert_refused(self, code, coroutine):
        with pytest.raises(discord.HTTPException) as caught:
            self.wait(coroutine)
        assert caught.value.code == code

    def test_login(self):
        assert str(self.bot.user.id) == self.server.bot["id"]
        assert [str(channel.id) for channel in self.bot.guilds[0].text_channels] == [self.channel]
        stranger = Bot()
        with pytest.raises(discord.LoginFailure):
            self.wait(stranger.login("wrong"))
        self.wait(stranger.close())

    def test_content_arrives_only_in_mentions_and_direct_messages(self):
        self.server.say(self.channel, self.ada, "private")
        self.server.say(self.channel, self.ada, f"{self.server.mention} hi")
        self.server.say(self.server.add_direct_channel(self.ada), self.ada, "look", [("a b.txt", "text/plain", b"abc")])
        hidden, mention, direct = self.receive(), self.receive(), self.receive()
        assert [hidden.content, mention.clean_content, direct.content] == ["", "@Desk hi", "look"]
        assert isinstance(self.wait(self.bot.fetch_channel(direct.channel.id)), discord.DMChannel)
        assert self.wait(direct.attachments[0].read()) == b"abc"

    def test_threads(self):
        self.server.say(self.channel, self.ada, f"{self.server.mention} hi")
        question = self.receive()
        thread = self.wait(question.create_thread(name="Help"))
        assert thread.id == question.id
        assert self.wait(self.bot.fetch_channel(thread.id)).owner_id == self.bot.user.id
        self.assert_refused(160004, question.create_thread(name="Again"))
        assert self.receive().type == discord.MessageType.thread_starter_message
        answer = self.wait(thread.send("Hello"))
        assert (self.receive().id, answer.channel.id) == (answer.id, thread.id)
        self.assert_refused(50024, self.bot.http.start_thread_with_message(
            thread.id, answer.id, name="Nested", auto_archive_duration=60
        ))  # fmt: skip

    def test_create_edit_list_and_delete(self):
        channel = self.bot.get_channel(int(self.channel))
        self.wait(self.bot.http.send_typing(channel.id))
        sent = [self.wait(channel.send(text, nonce=text, suppress_embeds=True)) for text in "abca"]
        assert (sent[0].id, sent[0].nonce) == (sent[3].id, "a")
        edited = self.wait(sent[1].edit(content="B", suppress=True, allowed_mentions=discord.AllowedMentions.none()))
        assert (edited.content, edited.flags.value) == ("B", 4)
        assert [(m.content, m.nonce) for m in self.history(channel)] == [(text, None) for text in "cBa"]
        assert [message.content for message in self.history(channel, after=sent[0], limit=1)] == ["B"]
        self.wait(sent[2].delete())
        self.assert_refused(10008, channel.fetch_message(sent[2].id))
        self.server.nonce_seconds = 0
        assert self.wait(channel.send("a", nonce="a")).id != sent[0].id

    def test_invalid_content_is_a_violation(self):
        channel = self.bot.get_channel(int(self.channel))
        self.wait(channel.send("x" * 2000))
        self.assert_refused(50035, channel.send("x" * 2001))
        self.assert_refused(50006, channel.send(" "))
        assert len(self.server.violations) == 2
        self.server.violations.clear()

    def test_buttons(self):
        async def ask():
            await self.bot.get_channel(int(self.channel)).send("Refund?", view=Buttons(timeout=None))

        self.wait(ask())
        press = self.server.press(self.server.messages(self.channel)[0], "Approve", self.ada)
        eventually("the bot responds", lambda: press.callback)
        [message] = self.server.messages(self.channel)
        assert (message["content"], message["components"]) == (f"Approved with {[self.role]}", [])

    def test_slash_commands(self):
        for channel in (self.channel, self.server.add_direct_channel(self.ada)):
            command = self.server.run_command(channel, self.ada, "echo", text="hi")
            assert eventually("the bot replies", lambda command=command: command.reply) == "ada said hi"
            assert command.callback == {"type": 5, "data": {"flags": 64}}
            assert self.server.messages(channel) == []

    def test_resuming_replays_missed_messages_in_order(self):
        disconnects = (self.server.request_reconnect, lambda: self.server.close_connections(4000))
        for resumes, disconnect in enumerate(disconnects):
            disconnect()
            sent = [self.server.say(self.channel, self.ada, "hi") for _ in range(20)]
            assert [str(self.receive().id) for _ in sent] == sent
            eventually("the bot resumes", lambda resumes=resumes: self.server.gateway.resumes > resumes)
        assert (self.server.gateway.identifies, self.server.gateway.peak_connections) == (1, 1)

    def test_a_client_that_follows_the_headers_is_not_rate_limited(self):
        channel = self.bot.get_channel(int(self.channel))
        fault = self.server.inject("429", CREATE_MESSAGE)
        for number in range(6):
            self.wait(channel.send(str(number)))
        assert (fault.has_occurred, self.server.exceeded_limits) == (True, [])


class TestProtocol(ServerCase):
    """Checks how the server treats mistakes that discord.py does not make.

    The threaded client of `websockets` reads and writes one TLS socket from two threads, which OpenSSL does not
    support. Its handshake then hangs occasionally, so these tests do not use TLS.
    """

    @property
    def messages(self):
        return f"/channels/{self.channel}/messages"

    def request(self, method, path, body=None):
        headers = {"Authorization": f"Bot {self.server.token}", "User-Agent": "DiscordBot (test, 1)"}
        response = request(self.server.api_url, method, path, body, headers, timeout=20)
        return response.status, response.body or {}

    @contextlib.contextmanager
    def connect(self, op, **data):
        url = self.server.resume_url if op == 6 else self.server.gateway_url
        with websockets.sync.client.connect(f"{url}/?v=10&encoding=json", proxy=None) as socket:
            assert json.loads(socket.recv(20))["op"] == 10
            socket.send(json.dumps({"op": op, "d": {"token": self.server.token} | data}))
            yield socket

    def identify(self, **data):
        return self.connect(2, **{"intents": 0, "properties": {"os": "", "browser": "", "device": ""}} | data)

    def test_a_normal_close_ends_the_session(self):
        for code, expected in ((4000, (0, "RESUMED")), (1000, (9, None))):
            with self.identify() as socket:
                session = json.loads(socket.recv(20))["d"]["session_id"]
                socket.close(code)
            with self.connect(6, session_id=session, seq=1) as socket:
                frame = json.loads(socket.recv(20))
                assert (frame["op"], frame["t"]) == expected

    def test_a_wrong_token_or_intent_closes_the_connection(self):
        for data, code in (({"token": "wrong"}, 4004), ({"intents": 1 << 15}, 4014)):
            with self.identify(**data) as socket, pytest.raises(websockets.exceptions.ConnectionClosed) as caught:
                socket.recv(20)
            assert caught.value.rcvd.code == code

    def test_the_certificate_is_not_trusted_by_default(self, cleanup):
        cleanup.callback((server := DiscordServer(uses_tls=True)).stop)
        with pytest.raises(urllib.error.URLError) as caught:
            urllib.request.urlopen(server.api_url, timeout=20, context=ssl.create_default_context())
        assert isinstance(caught.value.reason, ssl.SSLCertVerificationError)
        assert (server.handshakes, server.requests) == (1, [])

    def test_heartbeats_are_acknowledged_until_acks_are_withheld(self):
        with self.identify() as socket:
            socket.recv(20)
            socket.send('{"op": 1, "d": 1}')
            assert json.loads(socket.recv(20))["op"] == 11
            self.server.withhold_acks()
            socket.send('{"op": 1, "d": 1}')
            eventually("the heartbeat arrives", lambda: self.server.gateway.heartbeats == 2)
            self.server.invalidate_sessions(is_resumable=True)
            assert json.loads(socket.recv(20)) == {"op": 9, "d": True, "s": None, "t": None}

    def test_an_interaction_takes_one_callback_within_three_seconds(self):
        row = {"type": 1, "components": [{"type": 2, "style": 1, "label": "Yes", "custom_id": "yes"}]}
        message = self.request("POST", self.messages, {"content": "?", "components": [row]})[1]
        timely, late = (self.server.press(message, "Yes", self.ada, seconds_ago) for seconds_ago in (0, 4))
        responses = [
            self.request("POST", f"/interactions/{press.id}/{press.token}/callback", {"type": 5})
            for press in (timely, timely, late)
        ]
        assert [(s, body.get("code")) for s, body in responses] == [(204, None), (400, 40060), (404, 10062)]

    def test_the_sixth_message_in_five_seconds_is_rate_limited(self):
        statuses = [self.request("POST", self.messages, {"content": "x"})[0] for _ in range(6)]
        assert (statuses, len(self.server.exceeded_limits)) == ([200] * 5 + [429], 1)

    def test_a_dropped_request_is_processed_and_a_failed_one_is_not(self):
        self.server.inject("500", CREATE_MESSAGE)
        self.server.inject("drop", CREATE_MESSAGE)
        assert self.request("POST", self.messages, {"content": "failed"})[0] == 500
        with pytest.raises(OSError):
            self.request("POST", self.messages, {"content": "dropped"})
        assert [message["content"] for message in self.server.messages(self.channel)] == ["dropped"]

    @pytest.mark.skipif(not discord_spec.load(), reason="DISCORD_SPEC is not set.")
    def test_requests_are_validated_against_the_specification(self):
        for arguments in (
            ("POST", self.messages, {"content": "x", "allowed_mentions": {"parse": ["nobody"]}}),
            ("GET", f"{self.messages}?newest=1"),
            ("GET", f"{self.messages}?limit=many"),
            ("GET", "/channels/general"),
        ):
            assert self.request(*arguments)[0] == 400, arguments
        assert len(self.server.violations) == 4
        self.server.violations.clear()
