"""Runs the SupportDesk example as a bot of the local Discord server.

The environment variable SUPPORT_DESK overrides the path of the example's executable.
"""

import http.server
import itertools
import json
import os
import signal
import threading
import unittest
import unittest.mock
import urllib.error
import urllib.parse
import urllib.request

import demo
import running
import scripted_model
from discord_rest import SUPPRESS_EMBEDS
from discord_server import DiscordServer
from running import eventually

BINARY = os.path.abspath(os.environ.get("SUPPORT_DESK", running.ROOT / ".build/debug/support-desk"))
TENANT = "shop"
# A refund of this size needs the approval of the group `lead`.
CENTS = 6000
# Discord counts each accent as a character, although it combines with the letter before it.
LONG_WORDS = [f"{number}:" + "e\u0301" * 45 for number in range(50)]


class Model(scripted_model.Model):
    """A scripted model that also understands `refund ORDER`, `long` and `everyone`."""

    def script(self, messages):
        text = next(message["content"] for message in reversed(messages) if message["role"] == "user")
        if not isinstance(text, str) or "blob_" in text:
            return ["I see the attachment."], None
        verb, _, order = text.partition(" ")
        if messages[-1]["role"] == "tool":
            is_paid = messages[-1]["content"].startswith("{") and '"cents"' in messages[-1]["content"]
            return f"Order {order} is {'refunded' if is_paid else 'not refunded'}.".split(), None
        if verb == "refund":
            return [], {"name": "refund", "arguments": json.dumps({"order": order, "cents": CENTS})}
        if verb == "long":
            return LONG_WORDS, None
        if verb == "everyone":
            return ["Hello @everyone"], None
        return super().script(messages)


class Ledger(demo.Ledger):
    """A payment service that ignores idempotency keys, so that it records each duplicate payment."""

    def do_POST(self):
        self.paid.append(self.read())
        self.reply({})


def payments(order):
    return sum(refund["order"] == order for refund in Ledger.paid)


def words(count):
    """Returns the model's answer to `say COUNT`."""
    return " ".join(f"word{number}" for number in range(count))


def echo(text, messages=1):
    """Returns the model's answer to other text, in a conversation with the given number of messages."""
    return f"You said {text}; {messages} messages."


def serve(handler):
    class Server(http.server.ThreadingHTTPServer):
        request_queue_size = 512

    server = Server(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


class DeskTestCase(unittest.TestCase):
    """Tests that share a Discord server and a cluster. A test fails if the bot violates Discord's protocol.

    The guild has the text channel `channel`. The user `lead` has the role `role`, which maps to the group `lead`.
    """

    numbers = itertools.count(1)

    @classmethod
    def start_discord(cls, **options):
        cls.discord = DiscordServer(**options)
        cls.addClassCleanup(cls.discord.stop)
        cls.guild = cls.discord.add_guild()
        cls.channel, cls.role = cls.discord.add_channel(cls.guild), cls.discord.add_role(cls.guild)
        cls.lead = cls.discord.add_user("lead", [cls.role])

    @classmethod
    def start_cluster(cls, settings=None, gateways=1, environment=None):
        """Starts the cluster. The keys of `settings` omit the prefix `extension.discord.`."""
        defaults = {
            "token": cls.discord.token,
            "agent": "desk",
            "api.url": cls.discord.api_url,
            "tenant": TENANT,
            f"server.{cls.guild}.tenant": TENANT,
            f"server.{cls.guild}.roles": f"{cls.role}=lead",
        }
        settings = {f"extension.discord.{key}": value for key, value in (defaults | (settings or {})).items()}
        model, ledger = serve(Model), serve(Ledger)
        for server in (model, ledger):
            cls.addClassCleanup(server.server_close)
            cls.addClassCleanup(server.shutdown)
        variables = {
            "OPENAI_BASE_URL": f"http://127.0.0.1:{model.server_port}/v1",
            "OPENAI_API_KEY": "none",
            "OPENAI_MODEL": "script",
            "LEDGER_URL": f"http://127.0.0.1:{ledger.server_port}",
        }
        with unittest.mock.patch.dict(os.environ, variables | (environment or {})):
            cls.cluster = running.Cluster(
                *("--silos", "1", "--agents", "1", "--gateways", str(gateways)),
                *running.options(settings | {"gateway.auth.mode": "required"}),
                binary=BINARY,
            )
        cls.addClassCleanup(cls.cluster.stop)
        cls.operator = cls.create_key("operator", "cluster:read,cluster:operate,workflows:read", tenant=None)
        cls.manager = cls.create_key("manager", "workflows:read,workflows:decide")

    @classmethod
    def wait_until_connected(cls):
        eventually("the bot connects", lambda: cls.discord.gateway.is_connected)

    @classmethod
    def create_key(cls, name, scopes="workflows:run", tenant=TENANT):
        options = ["--scopes", scopes, "--json", "--data-dir", str(cls.cluster.folder)]
        options += ["--tenant", tenant] if tenant else []
        key = json.loads(cls.cluster.command("keys", "create", name, *options))["key"]
        eventually("the gateway knows the key", lambda: cls.send(key, "GET", "/v1/models")[0] in (200, 403))
        return key

    @classmethod
    def send(cls, key, method, path, body=None):
        """Returns the status and body from the first gateway that responds. An event stream is returned as text."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}

        def attempt():
            for gateway in cls.cluster.places["gateways"]:
                try:
                    request = urllib.request.Request(gateway + path, data, headers, method=method)
                    response = urllib.request.urlopen(request, timeout=70)
                except urllib.error.HTTPError as error:
                    response = error
                except OSError:
                    continue
                with response:
                    text, is_json = response.read().decode(), "json" in response.headers.get("Content-Type", "")
                    if response.status != 503:
                        return response.status, json.loads(text) if text and is_json else text
            return None

        return eventually(f"a gateway responds to {method} {path}", attempt)

    def tearDown(self):
        violations, self.discord.violations = self.discord.violations, []
        self.assertEqual(violations, [])

    def get(self, key, path):
        status, body = self.send(key, "GET", path)
        self.assertEqual(status, 200, body)
        return body

    def status(self):
        return self.get(self.operator, "/v1/discord")

    def wait_until_idle(self, seconds=40):
        eventually("no events are pending", lambda: self.status()["pendingEvents"] == 0, seconds)

    def kill_connected_gateway(self):
        self.wait_until_connected()
        holder = eventually("a gateway holds the lease", lambda: self.status()["gateway"])
        os.kill(self.cluster.pids()[holder], signal.SIGKILL)
        eventually("the connection closes", lambda: not self.discord.gateway.is_connected)

    def new_user(self, roles=()):
        return self.discord.add_user(f"user{next(self.numbers)}", roles)

    def new_order(self):
        return f"order-{next(self.numbers)}"

    def mention(self, user, text, channel=None, files=()):
        """Mentions the bot, and returns the id of the message, which is also the id of its thread."""
        return self.discord.say(channel or self.channel, user, f"{self.discord.mention} {text}", files)

    def approvals(self, channel):
        """Returns the approval requests in a channel, including those whose buttons were removed."""
        return [message for message in self.discord.messages(channel) if message["writes"][0].get("components")]

    def answer_messages(self, channel):
        messages = self.discord.messages(channel)
        return [m for m in messages if m["flags"] & SUPPRESS_EMBEDS and not m["writes"][0].get("components")]

    def answers(self, channel):
        return [message["content"] for message in self.answer_messages(channel)]

    def wait_for_answers(self, channel, *expected):
        """Waits until a channel has exactly the expected answers."""
        try:
            eventually("the answers arrive", lambda: self.answers(channel) == list(expected))
        except AssertionError:
            self.assertEqual(self.answers(channel), list(expected))

    def wait_for_approval(self, channel, order):
        def find():
            return next((message for message in self.approvals(channel) if f'{order}"' in message["content"]), None)

        return eventually(f"the approval of {order} is requested", find)

    def wait_for_decision(self, approval, word):
        """Waits until an approval request shows `word` and has no buttons."""

        def is_decided():
            [message] = [other for other in self.approvals(approval["channel_id"]) if other["id"] == approval["id"]]
            return word in message["content"] and message["components"] == []

        eventually(f"the approval request says {word}", is_decided)

    def pending_request(self, order):
        """Returns the approval request for an order from the HTTP API."""

        def find():
            return next((r for r in self.get(self.manager, "/v1/approvals") if f'{order}"' in r["details"]), None)

        return eventually(f"the approval of {order} is pending", find)

    def workflow(self, id):
        return self.get(self.manager, f"/v1/workflows/{urllib.parse.quote(id, safe='')}")

    def reply_to(self, interaction):
        """Waits for the reply to an interaction, and checks that it was deferred and is ephemeral."""
        reply = eventually("the bot replies to the interaction", lambda: interaction.reply)
        self.assertEqual((interaction.callback["type"], interaction.callback["data"]["flags"] & 64), (5, 64))
        return reply

    def assert_accepted(self, interaction):
        self.assertNotRegex(reply := self.reply_to(interaction), "^Error:")
        return reply

    def assert_refused(self, interaction):
        self.assertRegex(self.reply_to(interaction), "^Error:")
