"""How the Discord gateway handles lost connections, failed requests, crashes and a wrong configuration."""

import collections
import os

import pytest
from discord_desk import Desk, DeskCase, echo, payments, words
from discord_rest import CREATE_MESSAGE, CREATE_THREAD, EDIT_MESSAGE
from discord_server import DiscordServer
from running import eventually

pytestmark = pytest.mark.long


@pytest.mark.slow
class TestConnection(DeskCase):
    """The bot connects over TLS and without the content intent."""

    @pytest.fixture(scope="class")
    @classmethod
    def desk(cls):
        with Desk(uses_tls=True) as desk:
            desk.discord.gateway.heartbeat_milliseconds = 1500
            desk.environment["SSL_CERT_FILE"] = desk.discord.certificate
            yield desk

    @pytest.fixture(autouse=True)
    def connected_bot(self, attach_desk):
        self.wait_until_connected()
        self.user = self.new_user()
        yield
        assert self.discord.gateway.peak_connections == 1

    def assert_resumes_after(self, disturb):
        gateway = self.discord.gateway
        identifies, resumes = gateway.identifies, gateway.resumes
        disturb()
        thread = self.mention(self.user, "hello")
        eventually("the bot resumes", lambda: gateway.resumes > resumes)
        self.wait_for_answers(thread, echo("hello"))
        assert gateway.identifies == identifies

    def assert_identifies_after(self, disturb):
        identifies = self.discord.gateway.identifies
        disturb()
        eventually("the bot identifies", lambda: self.discord.gateway.identifies > identifies)
        self.wait_for_answers(self.mention(self.user, "hello"), echo("hello"))
        assert self.discord.gateway.identifies == identifies + 1

    def test_a_message_does_not_run_twice_if_its_sender_links_before_a_failover(self):
        channel, order = self.discord.add_direct_channel(self.user), self.new_order()
        self.discord.say(channel, self.user, f"refund {order}")
        request = self.pending_request(order)
        code = self.send(self.create_key("linker"), "POST", "/v1/me/link-codes")[1]["code"]
        self.reply_to(self.discord.run_command(channel, self.user, "link", code=code))
        self.kill_connected_gateway()
        path = "/v1/approvals/" + request["id"].replace("/", "%2F")
        assert self.send(self.manager, "POST", path, {"decision": "approve"})[0] == 200
        self.wait_for_answers(channel, f"Order {order} is refunded.")

    def assert_one_answer_despite(self, kind):
        faults = [self.discord.inject(kind, operation) for operation in (CREATE_THREAD, CREATE_MESSAGE, EDIT_MESSAGE)]
        # The answer takes long enough to need an edit, even if its first message is delayed.
        thread = self.mention(self.user, "say 150")
        self.wait_for_answers(thread, words(150))
        self.wait_until_idle()
        assert self.answers(thread) == [words(150)]
        assert [fault.operation for fault in faults if not fault.has_occurred] == []
        assert self.discord.exceeded_limits == []

    def test_a_thread_needs_mentions_without_the_content_intent(self):
        thread = self.mention(self.user, "hello")
        self.wait_for_answers(thread, echo("hello"))
        self.discord.say(thread, self.user, "unreadable")
        self.mention(self.user, "again", thread)
        self.wait_for_answers(thread, echo("hello"), echo("again", 3))

    def test_the_bot_resumes_when_asked_to_reconnect(self):
        self.assert_resumes_after(self.discord.request_reconnect)

    def test_the_bot_resumes_after_an_unknown_error(self):
        self.assert_resumes_after(lambda: self.discord.close_connections(4000))

    def test_the_bot_resumes_a_resumable_invalid_session(self):
        self.assert_resumes_after(lambda: self.discord.invalidate_sessions(is_resumable=True))

    def test_the_bot_resumes_when_acks_are_missing(self):
        self.assert_resumes_after(self.discord.withhold_acks)

    def test_the_bot_identifies_after_an_invalid_session(self):
        self.assert_identifies_after(lambda: self.discord.invalidate_sessions(is_resumable=False))

    def test_the_bot_identifies_after_a_session_timeout(self):
        self.assert_identifies_after(lambda: self.discord.close_connections(4009))

    def test_rate_limited_requests_are_retried_after_the_delay(self):
        self.assert_one_answer_despite("429")

    def test_server_errors_are_retried(self):
        self.assert_one_answer_despite("500")

    def test_lost_responses_cause_no_duplicates(self):
        self.assert_one_answer_despite("drop")

    def test_a_restarted_gateway_finds_its_messages_after_their_nonces_expire(self):
        order = self.new_order()
        self.cleanup.callback(setattr, self.discord, "nonce_seconds", self.discord.nonce_seconds)
        self.discord.nonce_seconds = 0
        identifies = self.discord.gateway.identifies
        direct = self.discord.add_direct_channel(self.user)
        self.discord.say(direct, self.user, "one")
        self.wait_for_answers(direct, echo("one"))
        # Discord stores the next message in each channel, but the gateway never learns its id.
        faults = [self.discord.inject("hang", CREATE_MESSAGE) for _ in range(2)]
        self.discord.say(direct, self.user, "two")
        thread = self.mention(self.user, f"refund {order}")
        eventually("both messages are stored", lambda: all(fault.has_occurred for fault in faults))
        self.kill_connected_gateway()
        self.discord.say(direct, self.user, "three")
        self.wait_for_answers(direct, echo("one"), echo("two", 3), echo("three", 5))
        self.discord.press(self.wait_for_approval(thread, order), "Approve", self.lead)
        self.wait_for_answers(thread, f"Order {order} is refunded.")
        self.wait_until_idle()
        assert (len(self.answers(direct)), len(self.answers(thread)), len(self.approvals(thread))) == (3, 1, 1)
        assert self.discord.gateway.identifies == identifies

    def test_a_request_that_is_decided_before_its_message_is_recorded_loses_its_buttons(self):
        order = self.new_order()
        fault = self.discord.inject("hang", CREATE_MESSAGE, text="Approval requested")
        thread = self.mention(self.user, f"refund {order}")
        eventually("the message is stored", lambda: fault.has_occurred)
        approval, request = self.wait_for_approval(thread, order), self.pending_request(order)
        self.cluster.command("workflow", "approve", request["workflowId"], request["step"])
        self.kill_connected_gateway()
        self.wait_for_answers(thread, f"Order {order} is refunded.")
        self.wait_for_decision(approval, "Approved")


@pytest.mark.slow
@pytest.mark.cluster(gateways=2, shared=False)
class TestFailover(DeskCase):
    USERS = 100

    @pytest.fixture
    def desk(self):
        with Desk() as desk:
            yield desk

    def test_a_hundred_users_get_refunds_while_the_connected_gateway_is_killed_twice(self):
        self.wait_until_connected()
        gateway = self.discord.gateway
        users, orders, pressed = {}, {}, set()

        def arrive(count):
            for _ in range(count):
                user, order = self.new_user(), self.new_order()
                thread = self.mention(user, f"refund {order}")
                users[thread], orders[thread] = user, order

        def approve():
            """Presses each new Approve button once, and has its user send a second message. Returns the total."""
            for thread in orders.keys() - pressed:
                if approvals := self.approvals(thread):
                    self.discord.press(approvals[0], "Approve", self.lead)
                    self.mention(users[thread], "thanks", thread)
                    pressed.add(thread)
            return len(pressed)

        def wrong_answers():
            # Before the second message, the conversation has the request, the tool call, its result and the answer.
            expected = {thread: [f"Order {order} is refunded.", echo("thanks", 5)] for thread, order in orders.items()}
            return {thread: found for thread in orders if (found := self.answers(thread)) != expected[thread]}

        arrive(self.USERS // 2)
        eventually("some refunds are approved", lambda: approve() >= self.USERS // 10, 90)
        self.kill_connected_gateway()
        arrive(self.USERS - len(users))
        eventually("more refunds are approved", lambda: approve() >= self.USERS * 6 // 10 and gateway.resumes, 90)
        self.kill_connected_gateway()
        eventually("all refunds are approved", lambda: approve() == self.USERS, 120)
        try:
            eventually("all messages are answered", lambda: not wrong_answers(), 120)
        except AssertionError:
            assert wrong_answers() == {}
        self.wait_until_idle()

        assert wrong_answers() == {}
        assert collections.Counter(payments(order) for order in orders.values()) == {1: self.USERS}
        for thread in orders:
            [approval] = self.approvals(thread)
            self.wait_for_decision(approval, "Approved")
        assert (gateway.identifies, gateway.peak_connections) == (1, 1)
        assert gateway.resumes >= 2
        exceeded = collections.Counter(self.discord.exceeded_limits)
        print(f"\n  {len(self.discord.requests)} requests, {exceeded.total()} of them rate limited", flush=True)
        # A gateway that takes over does not know how much of each limit its predecessor used.
        assert exceeded.total() <= 10, exceeded


@pytest.mark.cluster(shared=False)
class TestRejectedToken(DeskCase):
    @pytest.fixture
    def desk(self):
        with Desk() as desk:
            desk.settings["token"] = "wrong-token-5f2c9a81"
            yield desk

    def test_a_rejected_token_stops_only_the_discord_service(self):
        error = eventually("the service stops", lambda: self.status()["error"])
        assert "token" in error
        status, events = self.send(
            self.create_key("ada"), "POST", "/v1/conversations/c", {"agent": "desk", "text": "hi"}
        )
        assert status == 200
        assert echo("hi") in events
        assert self.cluster.pids()["gateway-1"] == self.cluster.places["pids"]["gateway-1"]
        # Discord bans an address that keeps sending unauthorized requests.
        assert self.discord.rejected_tokens <= 3
        logs = self.cluster.logs()
        assert "wrong-token-5f2c9a81" not in logs + error, "The token was disclosed."


@pytest.mark.cluster(shared=False)
class TestUntrustedCertificate(DeskCase):
    @pytest.fixture
    def impostor(self):
        server = DiscordServer(uses_tls=True)
        yield server
        server.stop()

    @pytest.fixture
    def desk(self, impostor):
        # The REST API needs no certificate, so the WebSocket's own check decides the outcome.
        with Desk() as desk:
            desk.discord.gateway_url = impostor.gateway_url
            yield desk

    def test_the_token_is_not_sent_to_an_untrusted_gateway(self, impostor):
        eventually("the bot tries to connect twice", lambda: impostor.handshakes >= 2)
        assert impostor.gateway.peak_connections == 0


@pytest.mark.cluster(shared=False, settings={"quota.tenant.bytes": "hoarder=20000"})
class TestTenantOverItsQuota(DeskCase):
    @pytest.fixture
    def desk(self):
        with Desk() as desk:
            guild = desk.discord.add_guild()
            desk.settings[f"server.{guild}.tenant"] = "hoarder"
            desk.settings[f"server.{guild}.roles"] = f"{desk.discord.add_role(guild)}=lead"
            yield desk

    def test_the_bot_still_starts_for_other_tenants(self):
        self.wait_until_connected()
        key = self.cluster.create_key("eve", "workflows:run", "--tenant", "hoarder")["key"]
        eventually(
            "the tenant is at its quota",
            lambda: self.send(key, "POST", "/v1/me/memories", {"text": os.urandom(100).hex()})[0] == 429,
        )
        # These requests are allowed beyond the quota, and their stored replies use up the rest of it.
        for _ in range(20):
            self.send(key, "POST", "/v1/me/notifications/read", {"through": 1})
        self.kill_connected_gateway()
        self.wait_until_connected()
        self.wait_for_answers(self.mention(self.new_user(), "hello"), echo("hello"))
        assert "Could not subscribe to the approval requests" in self.cluster.logs()
