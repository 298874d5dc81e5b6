"""A local server that implements the parts of Discord's API v10 that a chat bot uses.

The server runs in a background thread. Synchronous tests act as Discord's users through its methods:

    server = DiscordServer()
    guild = server.add_guild()
    channel, ada = server.add_channel(guild), server.add_user("ada")
    question = server.say(channel, ada, f"{server.mention} hello")
    eventually("the bot answers in a thread", lambda: server.messages(question))

`discord_rest.py` has the REST routes, `discord_sessions.py` has the Gateway, and `discord_spec.py` explains how to turn
on validation against the official specification. `test_discord.py` checks that discord.py works with this server.
Permissions, sharding, embeds, uploads by the bot and thread archiving are not implemented.
"""

import asyncio
import collections
import copy
import dataclasses
import datetime
import functools
import pathlib
import re
import secrets
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.parse

import discord_rest
import discord_sessions
from aiohttp import web
from discord_rest import DIRECT_CHANNEL, HAS_THREAD, TEXT_CHANNEL, THREAD
from discord_sessions import DIRECT_MESSAGES, GUILD_MESSAGES, GUILDS

EPOCH_MILLISECONDS = 1_420_070_400_000


@dataclasses.dataclass
class Interaction:
    """A button press or a slash command. The server fills in the last three fields as the bot responds."""

    id: str
    token: str
    channel: str
    created_at: float
    # The message with the button that was pressed.
    message: dict | None
    # The body of the callback, the message that @original refers to, and the text of its last edit.
    callback: dict | None = None
    original: dict | None = None
    reply: str | None = None


def on_loop(method):
    """Makes a method callable from a test's thread by running it on the server's event loop."""

    @functools.wraps(method)
    def call(self, *arguments, **options):
        async def run():
            return method(self, *arguments, **options)

        return asyncio.run_coroutine_threadsafe(run(), self.loop).result(60)

    return call


class DiscordServer:
    """A Discord with one bot. Users, roles, guilds, channels and messages are passed by their ids.

    `allows_content` says whether the bot may use the privileged content intent. With `uses_tls`, the server has a
    self-signed certificate, whose path is in `certificate`.
    """

    def __init__(self, allows_content=False, uses_tls=False):
        self.allows_content = allows_content
        self.token = "test-" + secrets.token_hex(16)
        # How long `enforce_nonce` remembers a nonce.
        self.nonce_seconds = 120
        # The protocol and specification violations, by the client or by this server.
        self.violations = []
        # One entry for each 429 response that was not injected.
        self.exceeded_limits = []
        # The method, path and status of each REST request.
        self.requests = []
        self.rejected_tokens = 0
        # The number of TLS handshakes that clients started, including those that failed.
        self.handshakes = 0
        self.is_stopping = False

        self._last_id = 0
        self.users, self.guilds, self.channels, self.commands, self.files, self.interactions = {}, {}, {}, {}, {}, {}
        self.history = collections.defaultdict(dict)
        # The request bodies that created and edited each of the bot's messages.
        self.writes = collections.defaultdict(list)
        self.member_roles = collections.defaultdict(list)
        self.application = self.new_id()
        self.bot, self.owner = self._new_user("Desk", is_bot=True), self._new_user("owner", is_bot=False)
        self.mention = f"<@{self.bot['id']}>"
        self.gateway, self.rest = discord_sessions.Gateway(self), discord_rest.Rest(self)

        self._folder = tempfile.TemporaryDirectory(prefix="orchestra-discord-")
        self.certificate = None
        context = self._create_certificate() if uses_tls else None
        self.loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._listen(context), self.loop).result(60)

    def _create_certificate(self):
        self.certificate, key = (str(pathlib.Path(self._folder.name, name)) for name in ("server.pem", "server.key"))
        command = "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost"
        names = "subjectAltName=DNS:localhost,IP:127.0.0.1"
        subprocess.run(
            [*command.split(), "-addext", names, "-keyout", key, "-out", self.certificate],
            check=True,
            capture_output=True,
        )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, key)
        context.sni_callback = self._count_handshake
        return context

    def _count_handshake(self, *_):
        self.handshakes += 1

    async def _listen(self, context):
        application = web.Application()
        application.router.add_get("/", self.gateway.serve)
        self.rest.add_routes(application.router)
        self._runner = web.AppRunner(application, access_log=None, shutdown_timeout=2)
        await self._runner.setup()
        # Sessions resume on a second port, to detect clients that ignore resume_gateway_url.
        listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
        for listener in listeners:
            await web.SockSite(self._runner, listener, ssl_context=context, backlog=512).start()
        port, self.resume_port = (listener.getsockname()[1] for listener in listeners)
        prefix = "s://localhost" if context else "://127.0.0.1"
        self.origin = f"http{prefix}:{port}"
        self.api_url = self.origin + discord_rest.PREFIX
        self.gateway_url, self.resume_url = f"ws{prefix}:{port}", f"ws{prefix}:{self.resume_port}"

    def stop(self):
        self.is_stopping = True
        self.close_connections(1001)
        asyncio.run_coroutine_threadsafe(self._runner.cleanup(), self.loop).result(60)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()
        self._folder.cleanup()

    # Setting up. Add guilds, roles and channels before the bot connects.

    @on_loop
    def add_guild(self):
        guild = self.new_id()
        # The role @everyone has the id of its guild.
        self.guilds[guild] = {"roles": [guild]}
        return guild

    @on_loop
    def add_role(self, guild):
        self.guilds[guild]["roles"].append(role := self.new_id())
        return role

    @on_loop
    def add_channel(self, guild):
        channel = self.new_id()
        self.channels[channel] = {
            "id": channel, "type": TEXT_CHANNEL, "flags": 0, "guild_id": guild, "name": f"channel-{len(self.channels)}",
            "position": len(self.channels), "permission_overwrites": [], "parent_id": None, "nsfw": False,
        }  # fmt: skip
        return channel

    @on_loop
    def add_user(self, name, roles=(), is_bot=False):
        """Adds a user who is a member of all guilds."""
        user = self._new_user(name, is_bot)["id"]
        self.member_roles[user] = list(roles)
        return user

    @on_loop
    def add_direct_channel(self, user):
        channel = self.new_id()
        self.channels[channel] = {"id": channel, "type": DIRECT_CHANNEL, "flags": 0, "recipients": [self.users[user]]}
        return channel

    # Acting as a user.

    @on_loop
    def say(self, channel, user, text, files=()):
        """Posts a message and returns its id. Each file is a tuple of a name, a media type and the contents."""
        message = self.new_message(channel, self.users[user])
        mentioned = dict.fromkeys(re.findall(r"<@!?(\d+)>", text))
        message["content"] = text
        message["mentions"] = [self.users[other] for other in mentioned if other in self.users]
        for name, media_type, data in files:
            file, signature = self.new_id(), secrets.token_hex(16)
            self.files[file] = {"data": data, "media_type": media_type, "signature": signature}
            url = f"{self.origin}/attachments/{channel}/{file}/{urllib.parse.quote(name)}?ex=0&is=0&hm={signature}&"
            attachment = {"id": file, "filename": name, "size": len(data), "content_type": media_type}
            message["attachments"].append(attachment | {"url": url, "proxy_url": url})
        self.publish("MESSAGE_CREATE", message)
        return message["id"]

    @on_loop
    def press(self, message, label, user, seconds_ago=0):
        """Presses a button of a message that `messages` returned, even if an edit has since removed the button."""
        button = next(item for row in message["components"] for item in row["components"] if item["label"] == label)
        data = {"component_type": 2, "id": button["id"], "custom_id": button["custom_id"]}
        current = self.history[message["channel_id"]][message["id"]]
        return self._interact(message["channel_id"], user, data, current, seconds_ago)

    @on_loop
    def run_command(self, channel, user, name, **options):
        """Runs a slash command that the bot has registered."""
        command = self.commands[name]
        declared = {option["name"]: option for option in command["options"]}
        missing = [key for key, option in declared.items() if option.get("required") and key not in options]
        assert not missing, f"/{name} requires the options {missing}."
        given = [{"name": key, "type": declared[key]["type"], "value": value} for key, value in options.items()]
        data = {"id": command["id"], "name": name, "type": 1} | ({"options": given} if given else {})
        return self._interact(channel, user, data, None, 0)

    @on_loop
    def messages(self, channel):
        """Returns the bot's messages in a channel, oldest first. Each also has the request bodies in `writes`."""
        found = [message for message in self.history[channel].values() if message["id"] in self.writes]
        return copy.deepcopy([message | {"writes": self.writes[message["id"]]} for message in found])

    # Causing failures.

    @on_loop
    def inject(self, kind, operation, channel=None, text=""):
        """Makes the next request of an operation, such as `discord_rest.CREATE_MESSAGE`, fail. Returns the fault.

        "429" and "500" respond with that status and do not process the request. "drop" processes the request and then
        closes the connection. "hang" processes the request and never responds. With `text`, only a request whose
        body contains that text fails.
        """
        self.rest.faults.append(fault := discord_rest.Fault(kind, operation, channel, text))
        return fault

    @on_loop
    def request_reconnect(self):
        for connection in self.gateway.connections:
            connection.send(discord_sessions.RECONNECT)

    @on_loop
    def invalidate_sessions(self, is_resumable):
        for connection in self.gateway.connections:
            self.gateway.invalidate(connection, is_resumable)

    @on_loop
    def withhold_acks(self):
        """Stops acknowledging heartbeats on the open connections. Later connections are not affected."""
        for connection in self.gateway.connections:
            connection.is_acknowledging = False

    @on_loop
    def close_connections(self, code):
        for connection in list(self.gateway.connections):
            self.gateway.close(connection, code)

    # The remaining methods run on the event loop. The REST routes and the Gateway use them.

    def new_id(self):
        """Returns a snowflake, which is an increasing number that contains the current time."""
        self._last_id = max(self._last_id + 1, (int(time.time() * 1000) - EPOCH_MILLISECONDS) << 22)
        return str(self._last_id)

    def timestamp(self):
        return datetime.datetime.now(datetime.UTC).isoformat()

    def _new_user(self, name, is_bot):
        user = {
            "id": self.new_id(), "username": name, "global_name": None, "avatar": None, "discriminator": "0",
            "public_flags": 0, "flags": 0, "primary_guild": None,
        } | ({"bot": True} if is_bot else {})  # fmt: skip
        self.users[user["id"]] = user
        return user

    def _member(self, guild, user):
        roles = [role for role in self.member_roles[user] if role in self.guilds[guild]["roles"]]
        return {"roles": roles, "joined_at": self.timestamp(), "deaf": False, "mute": False, "flags": 0}

    def describe_guild(self, guild):
        channels = [channel for channel in self.channels.values() if channel.get("guild_id") == guild]
        role = {"permissions": "0", "position": 0, "color": 0, "hoist": False, "managed": False, "mentionable": False}
        return {
            "id": guild, "name": "Shop", "owner_id": self.owner["id"], "unavailable": False, "large": False,
            "joined_at": self.timestamp(), "member_count": len(self.users), "emojis": [], "stickers": [],
            "features": [], "roles": [role | {"id": id, "name": f"role-{id}"} for id in self.guilds[guild]["roles"]],
            "members": [self._member(guild, self.bot["id"]) | {"user": self.bot}],
            "channels": [channel for channel in channels if channel["type"] == TEXT_CHANNEL],
            "threads": [channel for channel in channels if channel["type"] == THREAD],
        }  # fmt: skip

    def new_message(self, channel, author):
        return {
            "id": self.new_id(), "type": 0, "channel_id": channel, "author": author, "content": "", "flags": 0,
            "timestamp": self.timestamp(), "edited_timestamp": None, "mentions": [], "mention_roles": [],
            "mention_everyone": False, "attachments": [], "embeds": [], "components": [], "pinned": False, "tts": False,
        }  # fmt: skip

    def without_content(self, message):
        """Returns a message as a bot without the content intent sees it."""
        is_direct = self.channels[message["channel_id"]]["type"] == DIRECT_CHANNEL
        if is_direct or self.bot in (message["author"], *message["mentions"]):
            return message
        return message | {"content": "", "attachments": [], "embeds": [], "components": []}

    def publish(self, name, message, extra=None):
        """Stores a new or edited message, and sends its event with the fields in `extra`."""
        channel = message["channel_id"]
        self.history[channel][message["id"]] = message
        event = message | (extra or {})
        if guild := self.channels[channel].get("guild_id"):
            event["member"] = self._member(guild, message["author"]["id"])
        self.dispatch_in(channel, name, event, self.without_content(event))

    def dispatch_in(self, channel, name, event, without_content=None):
        if guild := self.channels[channel].get("guild_id"):
            place = {"guild_id": guild}
            self.gateway.dispatch(name, event | place, GUILD_MESSAGES, (without_content or event) | place)
        else:
            self.gateway.dispatch(name, event, DIRECT_MESSAGES)

    def open_thread(self, message, name, owner):
        parent, now = self.channels[message["channel_id"]], self.timestamp()
        metadata = {"archived": False, "archive_timestamp": now, "auto_archive_duration": 1440, "locked": False}
        thread = self.channels[message["id"]] = {
            "id": message["id"], "type": THREAD, "flags": 0, "guild_id": parent["guild_id"], "parent_id": parent["id"],
            "name": name, "owner_id": owner["id"], "thread_metadata": metadata, "message_count": 0, "member_count": 1,
            "total_message_sent": 0,
        }  # fmt: skip
        message.update(flags=message["flags"] | HAS_THREAD, thread=thread)
        self.gateway.dispatch("THREAD_CREATE", thread | {"newly_created": True}, GUILDS)
        self.publish("MESSAGE_UPDATE", message)
        # A thread begins with an empty system message from its owner, which refers to the original message.
        reference = {"type": 0, "channel_id": parent["id"], "message_id": message["id"], "guild_id": parent["guild_id"]}
        starter = self.new_message(thread["id"], owner) | {"type": 21, "message_reference": reference}
        self.publish("MESSAGE_CREATE", starter)
        return thread

    def _interact(self, channel, user, data, message, seconds_ago):
        token = secrets.token_urlsafe(120)
        interaction = Interaction(self.new_id(), token, channel, time.monotonic() - seconds_ago, message)
        self.interactions[token] = interaction
        event = {
            "id": interaction.id, "application_id": self.application, "type": 3 if message else 2, "token": token,
            "version": 1, "data": data, "channel_id": channel, "channel": self.channels[channel], "locale": "en-US",
            "app_permissions": "0", "entitlements": [], "authorizing_integration_owners": {},
            "attachment_size_limit": 10 << 20,
        } | ({"message": message} if message else {})  # fmt: skip
        if guild := self.channels[channel].get("guild_id"):
            member = self._member(guild, user) | {"user": self.users[user], "permissions": "0"}
            event |= {"context": 0, "guild_id": guild, "member": member}
        else:
            event |= {"context": 1, "user": self.users[user]}
        self.gateway.dispatch("INTERACTION_CREATE", event)
        return interaction
