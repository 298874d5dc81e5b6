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
import unittest
import unittest.mock
import urllib.error
import urllib.request

import discord
import discord_spec
import websockets.exceptions
import websockets.sync.client
import yarl
from discord_rest import CREATE_MESSAGE
from discord_server import DiscordServer
from running import eventually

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


class ServerTestCase(unittest.TestCase):
    def start_server(self, **options):
        self.server = DiscordServer(**options)
        self.addCleanup(self.server.stop)
        guild = self.server.add_guild()
        self.channel, self.role = self.server.add_channel(guild), self.server.add_role(guild)
        self.ada = self.server.add_user("ada", [self.role])

    def tearDown(self):
        self.assertEqual(self.server.violations, [])


class ServerTests(ServerTestCase):
    def setUp(self):
        self.start_server()
        self.enterContext(unittest.mock.patch.object(discord.http.Route, "BASE", self.server.api_url))
        url = yarl.URL(self.server.gateway_url)
        self.enterContext(unittest.mock.patch.object(discord.gateway.DiscordWebSocket, "DEFAULT_GATEWAY", url))
        self.loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        thread.start()
        self.addCleanup(self.loop.close)
        self.addCleanup(thread.join)
        self.addCleanup(self.loop.call_soon_threadsafe, self.loop.stop)
        self.bot = Bot()
        self.wait(self.bot.login(self.server.token))
        connection = asyncio.run_coroutine_threadsafe(self.bot.connect(), self.loop)
        self.addCleanup(connection.result, 20)
        self.addCleanup(lambda: self.wait(self.bot.close()))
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
        with self.assertRaises(discord.HTTPException) as caught:
            self.wait(coroutine)
        self.assertEqual(caught.exception.code, code)

    def test_login(self):
        self.assertEqual(str(self.bot.user.id), self.server.bot["id"])
        self.assertEqual([str(channel.id) for channel in self.bot.guilds[0].text_channels], [self.channel])
        stranger = Bot()
        with self.assertRaises(discord.LoginFailure):
            self.wait(stranger.login("wrong"))
        self.wait(stranger.close())

    def test_content_arrives_only_in_mentions_and_direct_messages(self):
        self.server.say(self.channel, self.ada, "private")
        self.server.say(self.channel, self.ada, f"{self.server.mention} hi")
        self.server.say(self.server.add_direct_channel(self.ada), self.ada, "look", [("a b.txt", "text/plain", b"abc")])
        hidden, mention, direct = self.receive(), self.receive(), self.receive()
        self.assertEqual([hidden.content, mention.clean_content, direct.content], ["", "@Desk hi", "look"])
        self.assertIsInstance(self.wait(self.bot.fetch_channel(direct.channel.id)), discord.DMChannel)
        self.assertEqual(self.wait(direct.attachments[0].read()), b"abc")

    def test_threads(self):
        self.server.say(self.channel, self.ada, f"{self.server.mention} hi")
        question = self.receive()
        thread = self.wait(question.create_thread(name="Help"))
        self.assertEqual(thread.id, question.id)
        self.assertEqual(self.wait(self.bot.fetch_channel(thread.id)).owner_id, self.bot.user.id)
        self.assert_refused(160004, question.create_thread(name="Again"))
        self.assertEqual(self.receive().type, discord.MessageType.thread_starter_message)
        answer = self.wait(thread.send("Hello"))
        self.assertEqual((self.receive().id, answer.channel.id), (answer.id, thread.id))
        self.assert_refused(50024, self.bot.http.start_thread_with_message(
            thread.id, answer.id, name="Nested", auto_archive_duration=60
        ))  # fmt: skip

    def test_create_edit_list_and_delete(self):
        channel = self.bot.get_channel(int(self.channel))
        self.wait(self.bot.http.send_typing(channel.id))
        sent = [self.wait(channel.send(text, nonce=text, suppress_embeds=True)) for text in "abca"]
        self.assertEqual((sent[0].id, sent[0].nonce), (sent[3].id, "a"))
        edited = self.wait(sent[1].edit(content="B", suppress=True, allowed_mentions=discord.AllowedMentions.none()))
        self.assertEqual((edited.content, edited.flags.value), ("B", 4))
        self.assertEqual([(m.content, m.nonce) for m in self.history(channel)], [(text, None) for text in "cBa"])
        self.assertEqual([message.content for message in self.history(channel, after=sent[0], limit=1)], ["B"])
        self.wait(sent[2].delete())
        self.assert_refused(10008, channel.fetch_message(sent[2].id))
        self.server.nonce_seconds = 0
        self.assertNotEqual(self.wait(channel.send("a", nonce="a")).id, sent[0].id)

    def test_invalid_content_is_a_violation(self):
        channel = self.bot.get_channel(int(self.channel))
        self.wait(channel.send("x" * 2000))
        self.assert_refused(50035, channel.send("x" * 2001))
        self.assert_refused(50006, channel.send(" "))
        self.assertEqual(len(self.server.violations), 2)
        self.server.violations.clear()

    def test_buttons(self):
        async def ask():
            await self.bot.get_channel(int(self.channel)).send("Refund?", view=Buttons(timeout=None))

        self.wait(ask())
        press = self.server.press(self.server.messages(self.channel)[0], "Approve", self.ada)
        eventually("the bot responds", lambda: press.callback)
        [message] = self.server.messages(self.channel)
        self.assertEqual((message["content"], message["components"]), (f"Approved with {[self.role]}", []))

    def test_slash_commands(self):
        for channel in (self.channel, self.server.add_direct_channel(self.ada)):
            command = self.server.run_command(channel, self.ada, "echo", text="hi")
            self.assertEqual(eventually("the bot replies", lambda command=command: command.reply), "ada said hi")
            self.assertEqual(command.callback, {"type": 5, "data": {"flags": 64}})
            self.assertEqual(self.server.messages(channel), [])

    def test_resuming_replays_missed_messages_in_order(self):
        disconnects = (self.server.request_reconnect, lambda: self.server.close_connections(4000))
        for resumes, disconnect in enumerate(disconnects):
            disconnect()
            sent = [self.server.say(self.channel, self.ada, "hi") for _ in range(20)]
            self.assertEqual([str(self.receive().id) for _ in sent], sent)
            eventually("the bot resumes", lambda resumes=resumes: self.server.gateway.resumes > resumes)
        self.assertEqual((self.server.gateway.identifies, self.server.gateway.peak_connections), (1, 1))

    def test_a_client_that_follows_the_headers_is_not_rate_limited(self):
        channel = self.bot.get_channel(int(self.channel))
        fault = self.server.inject("429", CREATE_MESSAGE)
        for number in range(6):
            self.wait(channel.send(str(number)))
        self.assertEqual((fault.has_occurred, self.server.exceeded_limits), (True, []))


class ProtocolTests(ServerTestCase):
    """Checks how the server treats mistakes that discord.py does not make."""

    def setUp(self):
        # The threaded client of `websockets` reads and writes one TLS socket from two threads, which OpenSSL does not
        # support. Its handshake then hangs occasionally, so these tests do not use TLS.
        self.start_server()
        self.messages = f"/channels/{self.channel}/messages"

    def request(self, method, path, body=None):
        headers = {"Authorization": f"Bot {self.server.token}", "User-Agent": "DiscordBot (test, 1)"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            self.server.api_url + path, data, headers | {"Content-Type": "application/json"}, method=method
        )
        try:
            response = urllib.request.urlopen(request, timeout=20)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, json.loads(response.read() or "{}")

    @contextlib.contextmanager
    def connect(self, op, **data):
        url = self.server.resume_url if op == 6 else self.server.gateway_url
        with websockets.sync.client.connect(f"{url}/?v=10&encoding=json", proxy=None) as socket:
            self.assertEqual(json.loads(socket.recv(20))["op"], 10)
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
                self.assertEqual((frame["op"], frame["t"]), expected)

    def test_a_wrong_token_or_intent_closes_the_connection(self):
        for data, code in (({"token": "wrong"}, 4004), ({"intents": 1 << 15}, 4014)):
            with self.identify(**data) as socket, self.assertRaises(websockets.exceptions.ConnectionClosed) as caught:
                socket.recv(20)
            self.assertEqual(caught.exception.rcvd.code, code)

    def test_the_certificate_is_not_trusted_by_default(self):
        self.addCleanup((server := DiscordServer(uses_tls=True)).stop)
        with self.assertRaises(urllib.error.URLError) as caught:
            urllib.request.urlopen(server.api_url, timeout=20, context=ssl.create_default_context())
        self.assertIsInstance(caught.exception.reason, ssl.SSLCertVerificationError)
        self.assertEqual((server.handshakes, server.requests), (1, []))

    def test_heartbeats_are_acknowledged_until_acks_are_withheld(self):
        with self.identify() as socket:
            socket.recv(20)
            socket.send('{"op": 1, "d": 1}')
            self.assertEqual(json.loads(socket.recv(20))["op"], 11)
            self.server.withhold_acks()
            socket.send('{"op": 1, "d": 1}')
            eventually("the heartbeat arrives", lambda: self.server.gateway.heartbeats == 2)
            self.server.invalidate_sessions(is_resumable=True)
            self.assertEqual(json.loads(socket.recv(20)), {"op": 9, "d": True, "s": None, "t": None})

    def test_an_interaction_takes_one_callback_within_three_seconds(self):
        row = {"type": 1, "components": [{"type": 2, "style": 1, "label": "Yes", "custom_id": "yes"}]}
        message = self.request("POST", self.messages, {"content": "?", "components": [row]})[1]
        timely, late = (self.server.press(message, "Yes", self.ada, seconds_ago) for seconds_ago in (0, 4))
        responses = [
            self.request("POST", f"/interactions/{press.id}/{press.token}/callback", {"type": 5})
            for press in (timely, timely, late)
        ]
        self.assertEqual([(s, body.get("code")) for s, body in responses], [(204, None), (400, 40060), (404, 10062)])

    def test_the_sixth_message_in_five_seconds_is_rate_limited(self):
        statuses = [self.request("POST", self.messages, {"content": "x"})[0] for _ in range(6)]
        self.assertEqual((statuses, len(self.server.exceeded_limits)), ([200] * 5 + [429], 1))

    def test_a_dropped_request_is_processed_and_a_failed_one_is_not(self):
        self.server.inject("500", CREATE_MESSAGE)
        self.server.inject("drop", CREATE_MESSAGE)
        self.assertEqual(self.request("POST", self.messages, {"content": "failed"})[0], 500)
        with self.assertRaises(OSError):
            self.request("POST", self.messages, {"content": "dropped"})
        self.assertEqual([message["content"] for message in self.server.messages(self.channel)], ["dropped"])

    @unittest.skipUnless(discord_spec.load(), "DISCORD_SPEC is not set.")
    def test_requests_are_validated_against_the_specification(self):
        for request in (
            ("POST", self.messages, {"content": "x", "allowed_mentions": {"parse": ["nobody"]}}),
            ("GET", f"{self.messages}?newest=1"),
            ("GET", f"{self.messages}?limit=many"),
            ("GET", "/channels/general"),
        ):
            self.assertEqual(self.request(*request)[0], 400, request)
        self.assertEqual(len(self.server.violations), 4)
        self.server.violations.clear()
