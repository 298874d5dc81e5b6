"""Runs the SupportDesk example as a bot of the local Discord server.

The environment variable SUPPORT_DESK overrides the path of the example's executable.
"""

import contextlib
import functools
import itertools
import json
import re
import urllib.error
import urllib.parse
import urllib.request

import demo
import pytest
import scripted_model
from cases import ClusterCase
from discord_rest import SUPPRESS_EMBEDS
from discord_server import DiscordServer
from running import DISCONNECTED, SUPPORT_DESK, eventually, request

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


class Desk:
    """A Discord server with one guild, and the options for a cluster whose bot connects to it.

    The guild has the text channel `channel`. The user `lead` has the role `role`, which maps to the group `lead`.
    The keys of `settings` omit the prefix `extension.discord.`.
    """

    def __init__(self, **options):
        self.discord = DiscordServer(**options)
        guild = self.discord.add_guild()
        self.channel = self.discord.add_channel(guild)
        self.role = self.discord.add_role(guild)
        self.lead = self.discord.add_user("lead", [self.role])
        self.settings = {
            "token": self.discord.token,
            "agent": "desk",
            "api.url": self.discord.api_url,
            "tenant": TENANT,
            f"server.{guild}.tenant": TENANT,
            f"server.{guild}.roles": f"{self.role}=lead",
        }
        self.environment = {"OPENAI_MODEL": "script", "LEDGER_URL": scripted_model.serve(Ledger)}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.discord.stop()

    def cluster_options(self):
        settings = {f"extension.discord.{key}": value for key, value in self.settings.items()}
        settings["gateway.auth.mode"] = "required"
        return {"binary": SUPPORT_DESK, "model": Model, "settings": settings, "environment": self.environment}


@functools.cache
def staff_keys(cluster):
    """Returns the API keys of an operator and a manager, which are created once for each cluster."""
    operator = cluster.create_key("operator", "cluster:read,cluster:operate,workflows:read")
    manager = cluster.create_key("manager", "workflows:read,workflows:decide", "--tenant", TENANT)
    return operator["key"], manager["key"]


class DeskCase(ClusterCase):
    """Tests that share a cluster and the fixture `desk`. A test fails if the bot violates Discord's protocol."""

    numbers = itertools.count(1)

    @pytest.fixture
    def cluster_options(self, desk):
        return desk.cluster_options()

    @pytest.fixture(autouse=True)
    def attach_desk(self, attach_cluster, desk):
        self.discord = desk.discord
        self.channel = desk.channel
        self.role = desk.role
        self.lead = desk.lead
        self.operator, self.manager = staff_keys(self.cluster)
        yield
        violations = self.discord.violations
        self.discord.violations = []
        assert violations == []

    def wait_until_connected(self):
        eventually("the bot connects", lambda: self.discord.gateway.is_connected)

    def create_key(self, name, scopes="workflows:run"):
        return self.cluster.create_key(name, scopes, "--tenant", TENANT)["key"]

    def send(self, key, method, path, body=None):
        """Returns the status and body from the first gateway that responds. An event stream is returned as text."""

        def attempt():
            for gateway in self.cluster.places["gateways"]:
                with contextlib.suppress(*DISCONNECTED):
                    response = request(gateway, method, path, body, {"Authorization": f"Bearer {key}"})
                    if response.status != 503:
                        return response[:2]
            return None

        return eventually(f"a gateway responds to {method} {path}", attempt)

    def get(self, key, path):
        status, body = self.send(key, "GET", path)
        assert status == 200, body
        return body

    def status(self):
        return self.get(self.operator, "/v1/discord")

    def wait_until_idle(self, seconds=40):
        eventually("no events are pending", lambda: self.status()["pendingEvents"] == 0, seconds)

    def kill_connected_gateway(self):
        self.wait_until_connected()
        holder = eventually("a gateway holds the lease", lambda: self.status()["gateway"])
        self.cluster.kill(holder)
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
            assert self.answers(channel) == list(expected)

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
        assert (interaction.callback["type"], interaction.callback["data"]["flags"] & 64) == (5, 64)
        return reply

    def assert_accepted(self, interaction):
        reply = self.reply_to(interaction)
        assert not re.search("^Error:", reply)
        return reply

    def assert_refused(self, interaction):
        assert re.search("^Error:", self.reply_to(interaction))
