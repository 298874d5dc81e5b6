"""Tests sessions, notifications, webhooks and gateway extensions on clusters of real processes."""

import base64
import collections
import concurrent.futures
import contextlib
import datetime
import hmac
import itertools
import json
import os
import random
import re
import select
import signal
import socket
import threading
import time

import pytest
import standardwebhooks
from channels import DECIDE, READ, RUN, ChannelCase, quote, topics
from running import DISCONNECTED, ONE_OF_EACH, eventually, request, run


def numbers(notifications):
    return [notification["data"]["n"] for notification in notifications]


# One token costs 0.004, so a few answers spend the misers' budget of 0.5.
@pytest.mark.cluster(settings={"agent.prices": "script=4000/4000"})
@pytest.mark.slow
class TestSession(ChannelCase):
    def test_me_describes_the_caller(self):
        ada = self.user("ada", groups=["lead"])
        empty = {"subscriptions": [], "identities": [], "conversations": [], "inbox": {"unread": 0, "lastSequence": 0}}
        assert ada.get() == {"user": "ada", "tenant": self.tenant, "groups": ["lead"], **empty}
        ada.call("POST", "/v1/conversations/chat", {"agent": "clerk", "text": "hello"})
        [conversation] = eventually("the conversation is listed", lambda: ada.get()["conversations"])
        assert (conversation["id"], conversation["agent"]) == (f"~{self.tenant}~chat", "clerk")
        assert ada.send("POST", "link-codes", {})[0] == 201

    def test_subscriptions_are_idempotent_and_can_be_deleted(self):
        ada, key = self.user("ada"), {"Idempotency-Key": "once"}
        first, second = (ada.call("POST", "subscriptions", {"topics": ["a.*"]}, headers=key) for _ in range(2))
        assert first == second
        assert ada.send("POST", "subscriptions", {"topics": ["b"]}, key)[0] == 409
        assert [found["id"] for found in ada.get("subscriptions")["subscriptions"]] == [first["id"]]
        assert [ada.send("DELETE", f"subscriptions/{first['id']}")[0] for _ in range(2)] == [204, 404]
        ada.subscribe("end")
        ada.announce("a.one")
        ada.announce("end")
        assert ada.before("end") == []

    def test_invalid_subscriptions_are_rejected(self):
        ada = self.user("ada")
        for value in ([], ["approval.request"], ["a b"], ["a*"], [1], "a", ["a"] * 21):
            assert ada.send("POST", "subscriptions", {"topics": value})[1]["code"] == "invalidArgument", value
        codes = [ada.send("POST", "subscriptions", {"topics": ["a"]})[1].get("code") for _ in range(21)]
        assert codes == [None] * 20 + ["quotaExceeded"]

    def test_inbox_has_pages_and_read_state(self):
        ada = self.user("ada")
        # A notification that matches two subscriptions is stored once.
        ada.subscribe("memo.*")
        ada.subscribe("memo.local")
        ada.announce("memo.local", count=5)
        assert numbers(ada.receive(5)) == [1, 2, 3, 4, 5]
        pages = [ada.get(f"notifications?after={after}&limit=2") for after in (0, 2, 4, 5)]
        assert [(numbers(page["notifications"]), page["cursor"], page["hasMore"]) for page in pages] == [
            ([1, 2], 2, True),
            ([3, 4], 4, True),
            ([5], 5, False),
            ([], 5, False),
        ]
        assert ada.send("GET", "notifications?after=6")[1]["code"] == "invalidArgument"
        assert ada.call("POST", "notifications/read", {"sequences": [4, 99]}) == {"unread": 4}
        assert ada.call("POST", "notifications/read", {"through": 2}) == {"unread": 2}
        assert [found["isRead"] for found in ada.inbox()] == [True, True, False, True, False]
        assert ada.get()["inbox"] == {"unread": 2, "lastSequence": 5}

    def test_long_poll_waits_for_a_notification(self):
        ada = self.user("ada")
        ada.subscribe("memo")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            poll, start = pool.submit(ada.get, "notifications?wait=60"), time.monotonic()
            assert ada.get("notifications?wait=1")["notifications"] == []
            assert time.monotonic() - start > 0.9
            assert not poll.done()
            ada.announce("memo")
            assert numbers(poll.result(20)["notifications"]) == [1]

    def test_full_inbox_reports_missed_notifications(self):
        ada = self.user("ada")
        ada.subscribe("flood")
        for _ in range(41):
            ada.start("announce", {"topic": "flood", "count": 100})
        eventually("the inbox has rolled over", lambda: ada.get()["inbox"]["lastSequence"] == 4_100, 180)
        assert [found["sequence"] for found in ada.inbox()] == list(range(2_001, 4_101))
        missed = [ada.get(f"notifications?after={after}&limit=1")["missed"] for after in (0, 1_990, 2_000)]
        assert missed == [2_000, 10, 0]
        assert ada.get()["inbox"]["unread"] == 2_100
        client = self.connect(ada)
        stream = client.follow("Notifications", after="1990")
        gap, first = client.next(stream), client.next(stream)
        assert (gap["event"], gap["data"], gap["cursor"]) == ("missed", {"count": 10}, "2000")
        assert first["cursor"] == "2001"

    def test_group_members_share_an_inbox(self):
        ada, bob = (self.user(name, READ, ["lead"]) for name in ("ada", "bob"))
        ada.group("lead").subscribe("approval.requested", "end")
        author = self.user("author")
        for approvers in ("finance", "lead"):
            author.approval_of(author.start("ask-approval", {"details": approvers, "approvers": approvers}))
        author.announce("end", groups=["lead"])
        assert [found["data"]["details"] for found in bob.group("lead").before("end")] == ["lead"]
        bob.group("lead").call("POST", "notifications/read", {"through": 1})
        assert ada.group("lead").get()["inbox"] == {"unread": 1, "lastSequence": 2}
        assert ada.inbox() == []

    def test_approval_is_requested_escalated_and_decided(self):
        author, lead, boss = self.user("author"), self.user("lead", READ, ["lead"]), self.user("bo", DECIDE, ["boss"])
        for user in (author, lead, boss):
            user.subscribe("approval.*")
        id = author.start("ask-approval", {"details": "A refund", "escalateTo": "boss"})
        escalated = boss.receive(1)[0]["data"]
        assert (escalated["workflowId"], escalated["approvers"]) == (id, "boss")
        boss.call("POST", f"/v1/approvals/{quote(escalated['approvalId'])}", {"decision": "approve", "note": "Fine"})
        requested, _, decided = found = author.receive(3)
        assert topics(found) == ["approval.requested", "approval.escalated", "approval.decided"]
        assert (requested["title"], requested["data"]["details"]) == ("Is this allowed?", "A refund")
        assert [decided["data"][key] for key in ("decision", "decidedBy", "note")] == ["approve", "bo", "Fine"]
        assert lead.receive(3) == found
        assert topics(boss.receive(2)) == topics(found)[1:]

    def test_failed_and_cancelled_workflows_are_published(self):
        ada, lead = self.user("ada"), self.user("lead", DECIDE, ["lead"])
        ada.subscribe("workflow.failed", "workflow.cancelled")
        failing, cancelled = (ada.start("ask-approval", {"details": "x"}) for _ in range(2))
        lead.call("POST", f"/v1/approvals/{quote(ada.approval_of(failing))}", {"decision": "reject"})
        assert ada.receive(1)[0]["data"]["errorCode"] == "rejected"
        ada.call("POST", f"/v1/workflows/{cancelled}/cancel")
        assert [(found["type"], found["data"]["workflowId"]) for found in ada.receive(2)] == [
            ("workflow.failed", failing),
            ("workflow.cancelled", cancelled),
        ]

    def test_completion_right_after_subscribing_is_published(self):
        ada, busy, done = self.user("ada"), self.user("busy"), threading.Event()

        # Constant completions keep the silo's cached answer "this tenant has no subscriber" valid.
        def load():
            while not done.is_set():
                busy.announce("noise")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            loads = [pool.submit(load) for _ in range(2)]
            try:
                for count in (1, 2, 3):
                    for _ in range(10):
                        busy.announce("noise")
                    subscription = ada.subscribe("workflow.completed")
                    id = ada.start("announce", {"topic": "noise"})
                    assert ada.receive(count)[-1]["data"]["workflowId"] == id
                    ada.call("DELETE", f"subscriptions/{subscription['id']}")
            finally:
                done.set()
            for future in loads:
                future.result()

    def test_nearly_spent_budget_is_published_once(self):
        spender, reader = self.user("spender", tenant=None), self.user("reader", READ, tenant=None)
        for user in (spender, reader):
            user.subscribe("budget.nearly_spent", "end")
        statuses = []
        while statuses.count("failed") < 3:
            id = spender.start("conversation", {"agent": "miser-1", "input": "say 1"})
            statuses.append(spender.finish(id)["status"])
            assert len(statuses) < 30, "The budget was never spent."
        assert statuses[0] == "completed"
        reader.receive(1)
        spender.announce("end", everyone=True)
        [notification] = reader.before("end")
        assert (notification["data"]["budget"], notification["data"]["limit"]) == ("misers", 0.5)
        assert spender.before("end") == []

    def test_application_topics_reach_their_audience(self):
        users = {
            "owner": self.user("owner"),
            "reader": self.user("reader", READ),
            "named": self.user("named"),
            "member": self.user("member", groups=["sales"]),
        }
        for user in users.values():
            user.subscribe("to.*", "end")
        audiences = {"readers": {}, "users": {"users": ["named"]}, "groups": {"groups": ["sales"]}}
        for name, audience in audiences.items():
            users["owner"].announce(f"to.{name}", **audience)
        for topic in ("tomato", "end"):
            users["owner"].announce(topic, everyone=True)
        assert {name: topics(user.before("end")) for name, user in users.items()} == {
            "owner": ["to.readers"],
            "reader": ["to.readers"],
            "named": ["to.users"],
            "member": ["to.groups"],
        }

    def test_grain_turn_that_throws_publishes_nothing(self):
        ada = self.user("ada", f"{RUN},grains:call")
        ada.subscribe("tally.changed")
        replies = [ada.send("POST", "/v1/grains/tally/t/Add", {"amount": amount}) for amount in (1, -5, 2)]
        assert [status == 200 for status, _ in replies] == [True, False, True]
        assert [found["data"]["count"] for found in ada.receive(2)] == [1, 3]

    def test_a_large_notification_reaches_hundreds_of_subscribers(self):
        leads = [self.user(f"lead-{number}", DECIDE, groups=["lead"]) for number in range(400)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda lead: lead.subscribe("approval.requested"), leads))
        # Each of these characters takes seven bytes in a message to a session.
        details = "\x01" * 8_000
        self.user("ada").start("ask-approval", {"details": details})
        for lead in leads[::57]:
            assert [notification["data"]["details"] for notification in lead.receive(1)] == [details]

    def test_index_with_several_pages_finds_each_subscriber_once(self):
        # Each entry has about 6 KB, and a page of the index holds 96 KiB.
        groups, padding = [f"{n:0200}" for n in range(20)], [f"{n:0100}" for n in range(19)]
        users = [self.user(f"user-{number}", groups=groups) for number in range(50)]
        subscriptions = [user.subscribe("memo.*", *padding) for user in users]
        users[0].announce("memo.first", everyone=True)
        assert [topics(user.receive(1)) for user in users] == [["memo.first"]] * 50
        # The first page gets room, so the entries that change next move there from the last page.
        for user, subscription in zip(users[:5], subscriptions, strict=False):
            user.call("DELETE", f"subscriptions/{subscription['id']}")
        moving = users[0].start("announce", {"topic": "memo.moving", "everyone": True, "count": 10, "pause": 10})
        for user in users[-5:]:
            user.subscribe("other")
        users[0].finish(moving)
        users[0].announce("memo.end", everyone=True)
        assert [numbers(user.before("memo.end")) for user in users[5:]] == [[1, *range(1, 11)]] * 45
        assert [len(user.inbox()) for user in users[:5]] == [1] * 5


def has_status(status):
    return lambda delivery: delivery["status"] == status


class TestWebhook(ChannelCase):
    def subscribe(self, respond=lambda _: 200, user=None):
        """Returns a user, a receiver, and the subscription that connects them."""
        user, hook = user or self.user("ada"), self.receiver.hook(respond)
        return user, hook, user.subscribe("memo", url=hook.url)

    def test_delivery_is_signed_listed_and_replayed(self):
        ada, hook, subscription = self.subscribe()
        ada.announce("memo")
        [attempt], [notification] = hook.receive(1), ada.inbox()
        assert attempt.is_signed_with(subscription["secret"])
        assert attempt.json == {key: notification[key] for key in ("id", "type", "timestamp", "title", "data")}
        delivery = ada.delivery(subscription, has_status("delivered"))
        assert [delivery[key] for key in ("id", "sequence", "attempts")] == [attempt.id, 1, 1]
        assert subscription["secret"][6:] not in f"{ada.get()}{ada.get('subscriptions')}{self.cluster.logs()}"
        path = f"subscriptions/{subscription['id']}/deliveries"
        for count in (2, 3):
            assert ada.send("POST", f"{path}/1/replay") == (202, {"id": attempt.id})
            replayed = hook.receive(count)[-1]
            assert (replayed.id, replayed.body) == (attempt.id, attempt.body)
            assert replayed.is_signed_with(subscription["secret"])
            ada.delivery(subscription, has_status("delivered"))
        assert [ada.send("POST", f"{path}/{bad}/replay")[0] for bad in (0, 2, -1, "x")] == [404] * 4

    def test_rotation_signs_with_old_secrets_only_during_the_overlap(self):
        ada, hook, subscription = self.subscribe()
        secrets = [subscription["secret"]]
        for count, (body, valid) in enumerate((({}, [True, True]), ({"overlapSeconds": 0}, [False, False, True])), 1):
            secrets.append(ada.call("POST", f"subscriptions/{subscription['id']}/rotate-secret", body)["secret"])
            ada.announce("memo")
            assert [hook.receive(count)[-1].is_signed_with(secret) for secret in secrets] == valid

    def test_status_410_disables_the_subscription_until_it_is_renewed(self):
        ada, hook, subscription = self.subscribe(lambda _: 410)
        path = f"subscriptions/{subscription['id']}"
        ada.announce("memo")
        ada.delivery(subscription, has_status("failed"))
        assert ada.get()["subscriptions"][0]["disabledReason"]
        assert ada.send("POST", f"{path}/deliveries/1/replay")[0] == 409
        ada.subscribe("end")
        ada.announce("memo")
        ada.announce("end")
        assert (len(ada.before("end")), len(hook.attempts)) == (1, 1)
        hook.respond = lambda _: 204
        assert ada.call("POST", f"{path}/renew")["disabledReason"] is None
        ada.call("POST", f"{path}/deliveries/1/replay")
        ada.delivery(subscription, has_status("delivered"))

    def test_redirects_are_failures_and_are_not_followed(self):
        target, statuses = self.receiver.hook(), iter((307, 302, 200))
        ada, hook, subscription = self.subscribe(lambda _: (next(statuses), {"Location": target.url}))
        ada.announce("memo")
        assert ada.delivery(subscription, has_status("delivered"))["attempts"] == 3
        assert (len({attempt.id for attempt in hook.attempts}), target.attempts) == (1, [])

    def test_retry_after_delays_the_retry_and_a_replay_ends_the_delay(self):
        responses = iter(((429, {"Retry-After": "2"}), (503, {"Retry-After": "3600"}), 200))
        ada, hook, subscription = self.subscribe(lambda _: next(responses))
        ada.announce("memo")
        waiting = ada.delivery(subscription, lambda found: found["attempts"] == 2 and found["nextAttemptAt"])
        assert hook.attempts[1].time - hook.attempts[0].time > 1.9
        last, due = (datetime.datetime.fromisoformat(waiting[key]) for key in ("lastAttemptAt", "nextAttemptAt"))
        assert (waiting["status"], (due - last).total_seconds()) == ("pending", 3_600)
        ada.call("POST", f"subscriptions/{subscription['id']}/deliveries/1/replay")
        assert ada.delivery(subscription, has_status("delivered"))["attempts"] == 3

    def test_hanging_receiver_delays_no_other(self):
        released = threading.Event()
        self.cleanup.callback(released.set)
        ada, slow, _ = self.subscribe(lambda _: released.wait() and 200)
        ada.announce("memo", count=40)
        first = slow.receive(16)[0]
        others = [self.subscribe(user=user)[1] for user in (ada, self.user("bob"))]
        ada.announce("memo", count=5, everyone=True)
        # An attempt times out after 15 seconds, so nothing has freed a permit of the slow receiver yet.
        assert max(hook.receive(5)[-1].time for hook in others) - first.time < 14
        assert len(slow.attempts) == 16
        released.set()
        eventually("the slow receiver catches up", lambda: len({attempt.id for attempt in slow.attempts}) == 45)

    def test_revoking_the_key_stops_deliveries(self):
        ada, hook, subscription = self.subscribe(user=self.key_user("ada"))
        successor = self.key_user("ada")
        ada.announce("memo")
        ada.delivery(subscription, has_status("delivered"))
        ada.revoke()
        successor.announce("memo")
        eventually("the subscription is disabled", lambda: successor.get()["subscriptions"][0]["disabledReason"])
        assert len(hook.attempts) == 1
        successor.call("POST", f"subscriptions/{subscription['id']}/renew")
        successor.announce("memo")
        hook.receive(2)

    def test_revoking_the_key_of_a_renewal_stops_pending_deliveries(self):
        # The first attempt fails only after the revocation, so that no retry is already on its way.
        revoked = threading.Event()
        self.cleanup.callback(revoked.set)
        ada, hook, subscription = self.subscribe(lambda _: revoked.wait() and 500, user=self.key_user("ada"))
        successor = self.key_user("ada")
        ada.announce("memo")
        hook.receive(1)
        successor.call("POST", f"subscriptions/{subscription['id']}/renew")
        successor.revoke()
        revoked.set()
        ada.delivery(subscription, has_status("failed"))
        assert len(hook.attempts) == 1

    def test_deleting_the_subscription_stops_retries(self):
        # The first attempts fail only after the deletion, so that no retry is already on its way.
        deleted = threading.Event()
        self.cleanup.callback(deleted.set)
        ada, hook, subscription = self.subscribe(lambda _: deleted.wait() and 500)
        _, witness, _ = self.subscribe(lambda _: deleted.wait() and 500)
        ada.announce("memo")
        hook.receive(1)
        ada.call("DELETE", f"subscriptions/{subscription['id']}")
        count = len(hook.attempts)
        deleted.set()
        # Two more delays of the other delivery are longer than the next delay of this one.
        witness.receive(count + 2)
        assert len(hook.attempts) == count

    def test_internal_addresses_are_never_contacted(self):
        listener = self.cleanup.enter_context(socket.create_server(("0.0.0.0", 0)))
        port, ada = listener.getsockname()[1], self.user("ada")
        literals = (
            "127.0.0.1 127.8.9.1 0.0.0.0 10.0.0.1 172.16.0.1 192.168.1.1 169.254.169.254 100.64.0.1 224.0.0.1 "
            "localhost LOCALHOST a.localhost 2130706433 127.1 0177.0.0.1 0 [::1] [::] [fe80::1] [fd00::1] "
            "[::ffff:127.0.0.1] [::ffff:7f00:1] [::127.0.0.1] [64:ff9b::7f00:1] [2002:7f00:1::]"
        )
        for host in literals.split():
            body = {"topics": ["memo"], "url": f"http://{host}:{port}/"}
            assert ada.send("POST", "subscriptions", body)[0] == 403, host
        allowed, target = self.receiver.address, f"127.0.0.1:{port}"
        malformed = (f"http://{allowed}@{target}/", f"http://{allowed}\\@{target}/", f"http://%31{target[1:]}/")
        for url in (*malformed, f"gopher://{allowed}/", "file:///etc/passwd", f"http://{allowed}/\r\nA: b"):
            status, problem = ada.send("POST", "subscriptions", {"topics": ["memo"], "url": url})
            assert problem.get("code") == "invalidArgument", (url, status)

        # These hosts look like names, so only the check of the connection's address can stop them.
        names = ["0x7f000001", "0x7f.0.0.1", "0x7f.1"]
        with contextlib.suppress(OSError):
            if socket.gethostbyname(name := socket.gethostname()).startswith(("127.", "10.", "172.17.", "192.168.")):
                names += [name] if name != "localhost" else []
        subscriptions = [ada.subscribe("memo", url=f"http://{name}:{port}/") for name in names]
        ada.announce("memo")
        for subscription in subscriptions:
            error = ada.delivery(subscription, lambda found: found["lastError"])["lastError"]
            assert "webhooks.internal.hosts" in error, subscription["url"]
            ada.call("DELETE", f"subscriptions/{subscription['id']}")
        assert select.select([listener], [], [], 0)[0] == [], "A connection was made."


SECRET = "whsec_" + base64.b64encode(b"the secret of the sample extension").decode()


def signed(scheme, body, id="event", age=0, secret=SECRET):
    """Returns the headers with which a sender of one of the three schemes signs a body."""
    seconds = int(time.time()) - age
    if scheme == "standard":
        signature = standardwebhooks.Webhook(secret).sign(
            id, datetime.datetime.fromtimestamp(seconds, datetime.UTC), body
        )
        return {"webhook-id": id, "webhook-timestamp": str(seconds), "webhook-signature": signature}
    message = body if scheme == "github" else f"v0:{seconds}:{body}"
    digest = hmac.new(secret.encode(), message.encode(), "sha256").hexdigest()
    if scheme == "github":
        return {"X-Hub-Signature-256": f"sha256={digest}"}
    return {"X-Slack-Request-Timestamp": str(seconds), "X-Slack-Signature": f"v0={digest}"}


@pytest.mark.cluster(gateways=2, settings={"extension.sample.secret": SECRET})
class TestExtension(ChannelCase):
    def deliver(self, scheme, body, headers, gateway=0):
        return request(self.cluster.places["gateways"][gateway], "POST", f"/sample/hooks/{scheme}", body, headers)

    def test_routes_check_credentials_and_scopes(self):
        assert request(self.cluster.gateway, "GET", "/sample/caller")[0] == 401
        ada = self.user("ada")
        assert "ada" in ada.get("/sample/caller")
        assert ada.send("POST", "/sample/tallies/t", {"amount": 1})[0] == 403
        assert self.user("bob", "grains:call").send("GET", "/sample/caller")[0] == 403

    def test_routes_isolate_tenants_and_owners(self):
        ada, eve = self.user("ada", f"{RUN},grains:call"), self.user("ada", f"{READ},grains:call", tenant="other")
        sums = [user.call("POST", "/sample/tallies/t", {"amount": 1}) for user in (ada, ada, eve)]
        assert sums == [1, 2, 1]
        eve.send("POST", f"/sample/tallies/~{self.tenant}~t", {"amount": 10})
        assert ada.call("POST", "/sample/tallies/t", {"amount": 1}) == 3
        id = ada.finish(ada.start("announce", {"topic": "memo"}))["workflowId"]
        statuses = [user.send("GET", f"/sample/workflows/{id}")[0] for user in (ada, self.user("bob"), eve)]
        assert statuses == [200, 404, 404]

    def test_routes_reject_bad_bodies_and_are_audited(self):
        ada = self.user("audited", "grains:call")
        bodies = ({"amount": 1}, {"amount": "one"}, {"amount": 1, "padding": "x" * (1 << 20)})
        assert [ada.send("POST", "/sample/tallies/t", body)[0] for body in bodies] == [200, 400, 413]
        for status in (200, 400):
            assert re.search(
                rf"sample\.post\S+ by audited .*status={status}.* tenant={self.tenant}", self.cluster.logs()
            )

    def test_routes_are_in_the_openapi_document(self):
        document = request(self.cluster.gateway, "GET", "/openapi.json")[1]
        paths = document["paths"]
        assert {"/v1/me", "/v1/groups/{group}/notifications", "/sample/hooks/slack"} <= set(paths)
        operation = paths["/sample/tallies/{key}"]["post"]
        assert [parameter["name"] for parameter in operation["parameters"]] == ["key"]
        schema = operation["requestBody"]["content"]["application/json"]["schema"]
        schema = document["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
        assert schema["properties"]["amount"]["type"] == "integer"

    def test_incoming_webhooks_are_verified_and_deduplicated(self):
        body, other = json.dumps({"amount": 1}), json.dumps({"amount": 10})
        for scheme in ("standard", "github", "slack"):
            forged = [{}, signed(scheme, other), signed(scheme, body, secret="whsec_b3RoZXI=")]
            forged += [signed(scheme, body, age=age) for age in (400, -400) if scheme != "github"]
            forged += [signed(scheme, body) | {"webhook-id": "changed"}] if scheme == "standard" else []
            assert {self.deliver(scheme, body, headers)[0] for headers in forged} == {401}, scheme
            with concurrent.futures.ThreadPoolExecutor(8) as pool:
                racing = [pool.submit(self.deliver, scheme, body, signed(scheme, body), n % 2) for n in range(8)]
            assert {future.result()[:2] for future in racing if future.result()[0] != 503} == {(200, 1)}
            for gateway in (0, 1):
                status, total, headers = self.deliver(scheme, body, signed(scheme, body, age=5), gateway)
                assert (status, total, headers["Idempotency-Replayed"]) == (200, 1, "true")
            assert self.deliver(scheme, other, signed(scheme, other, "next"))[:2] == (200, 11)
        # A failed delivery is not recorded, so the sender's retry runs the handler.
        assert self.deliver("standard", "{}", signed("standard", "{}", "retried"))[0] == 400
        assert self.deliver("standard", body, signed("standard", body, "retried"), 1)[:2] == (200, 12)

    def test_another_gateway_takes_over_the_lease(self):
        operator = self.user("operator", "cluster:read", tenant=None)
        addresses = dict(zip(("gateway-1", "gateway-2"), self.cluster.places["gateways"], strict=True))
        first = eventually("a gateway leads", lambda: operator.get("/sample/leader"))
        [second] = set(addresses) - {first}

        def leader():
            return operator.call("GET", "/sample/leader", gateway=addresses[second])

        # `up` would restart a killed gateway, which could then win the lease again. A paused one cannot.
        pid = self.cluster.pids()[first]
        os.kill(pid, signal.SIGSTOP)
        try:
            eventually("the other gateway leads", lambda: leader() == second, 20)
        finally:
            os.kill(pid, signal.SIGCONT)
        eventually("the first gateway stops its service", lambda: "has lost the lease" in self.cluster.logs())
        assert leader() == second
        terms = self.cluster.logs().count("now runs the exclusive service")
        self.cluster.replace(second)
        eventually("a new term begins", lambda: self.cluster.logs().count("now runs the exclusive service") > terms, 20)
        self.await_gateways()

    def test_setting_of_an_unknown_extension_is_rejected(self, tmp_path):
        status, output = run(
            "up", "--ports", "auto", "--data-dir", tmp_path, *ONE_OF_EACH, "--set", "extension.smple.a=b"
        )
        assert status != 0
        assert "extension.smple.a" in output


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.cluster(silos=2, agents=2, gateways=2, shared=False)
class TestDeliveryCrash(ChannelCase):
    def test_1000_approval_requests_arrive_through_crashes(self):
        count, seed = 1_000, int(os.environ.get("SEED", 34))
        tries, accepted = collections.defaultdict(itertools.count), set()

        def respond(attempt):
            details = attempt.json["data"]["details"]
            if random.Random(f"{seed}/{details}/{next(tries[details])}").random() < 0.3:
                return 500
            accepted.add(details)
            return 200

        author, lead, hook = self.user("author"), self.key_user("lead", READ), self.receiver.hook(respond)
        subscription = lead.subscribe("approval.requested", url=hook.url)
        gateways = itertools.cycle(self.cluster.places["gateways"])

        def raise_request(number):
            body = {"workflow": "ask-approval", "input": {"details": str(number)}, "id": f"request-{number}"}

            def is_started():
                with contextlib.suppress(*DISCONNECTED):
                    return author.send("POST", "/v1/workflows", body, gateway=next(gateways))[0] in (200, 202)

            eventually(f"request {number} is accepted", is_started, 120)

        victims = [f"{role}-{number}" for role in ("silo", "agent", "gateway") for number in (1, 2)]
        generator, batch = random.Random(seed), -(-count // len(victims))
        generator.shuffle(victims)
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            for index, victim in enumerate(victims):
                raising = [pool.submit(raise_request, n) for n in range(count)[index * batch : (index + 1) * batch]]
                # A gateway dies while it accepts requests, and a silo or worker while deliveries are in progress.
                if victim.startswith("gateway"):
                    raising[generator.randrange(batch // 2)].result()
                else:
                    goal = index * batch + generator.randrange(1, batch // 4)
                    eventually("this batch is being delivered", lambda goal=goal: len(tries) >= goal, 180)
                self.cluster.replace(victim)
                for future in raising:
                    future.result()
        eventually("all requests have been delivered", lambda: len(accepted) == count, 240)

        ids = collections.defaultdict(set)
        for attempt in list(hook.attempts):
            ids[attempt.json["data"]["details"]].add(attempt.id)
            assert attempt.is_signed_with(subscription["secret"]), attempt
        assert {details: len(found) for details, found in ids.items()} == {str(n): 1 for n in range(count)}
        assert len(set.union(*ids.values())) == count
        assert len(hook.attempts) > count * 1.3
        self.await_gateways()
        assert sorted(int(found["data"]["details"]) for found in lead.inbox()) == list(range(count))
