"""Attacks sessions, subscriptions, deliveries and WebSockets as other tenants, other users and narrower keys."""

import json
import urllib.parse

import pytest
from channels import DECIDE, READ, RUN, ChannelCase, is_answer, quote, topics
from running import eventually, request

EVERY_SCOPE = f"{DECIDE},workflows:manage,grains:call,cluster:read,cluster:operate"
DELIVERY = "orchestra.webhook-delivery"


def subscription_requests(id):
    """Returns the method and the relative path of each endpoint for one subscription."""
    path = f"subscriptions/{id}"
    changes = [("POST", f"{path}/{action}") for action in ("renew", "rotate-secret", "deliveries/1/replay")]
    return [("GET", f"{path}/deliveries"), *changes, ("DELETE", path)]


def session_requests(id):
    """Returns the method and the relative path of each endpoint that users and groups have in common."""
    reads = [("GET", path) for path in ("", "notifications", "notifications?wait=1", "subscriptions")]
    return [*reads, ("POST", "notifications/read"), ("POST", "subscriptions"), *subscription_requests(id)]


def statuses(user, requests):
    bodies = {("POST", "subscriptions"): {"topics": ["*"]}}
    return {user.send(method, path, bodies.get((method, path)))[0] for method, path in requests}


class TestSessionAttack(ChannelCase):
    def request_approval(self, author):
        """Starts a workflow that asks the group `lead`, and returns the ids of the workflow and the request."""
        id = author.start("ask-approval", {"details": "confidential"})
        return id, author.approval_of(id)

    def streamed_before_end(self, user, **members):
        client = self.connect(user)
        events = client.events(client.follow("Notifications", **members), lambda event: event["data"]["type"] == "end")
        return [event["data"] for event in events[:-1]]

    def test_every_endpoint_needs_a_credential_and_a_scope(self):
        eve = self.user("eve", "grains:call", ["lead"])
        own = [*session_requests("x"), ("POST", "link-codes"), ("DELETE", "identities/x")]
        for user, requests in ((eve, own), (eve.group("lead"), session_requests("x"))):
            assert statuses(user, requests) == {403}
            for method, path in requests:
                assert request(self.cluster.gateway, method, f"{user.prefix}/{path}".rstrip("/"))[0] == 401

    def test_only_a_manager_of_the_tenant_revokes_a_user(self):
        ada = self.user("ada")
        ada.subscribe("order.*")
        assert self.user("eve").send("POST", "/v1/users/ada/revoke")[0] == 403
        self.user("boss", "workflows:manage", tenant="elsewhere").call("POST", "/v1/users/ada/revoke")
        assert len(ada.get()["subscriptions"]) == 1
        revoked = self.user("boss", "workflows:manage").call("POST", "/v1/users/ada/revoke")
        assert (revoked["subscriptions"], ada.get()["subscriptions"]) == (1, [])

    def test_subscriptions_do_not_cross_tenants(self):
        ada = self.user("ada", READ, ["lead"])
        ada.subscribe("*")
        # The spies have the victim's name and group. One of them operates the whole cluster.
        spies = [self.user("ada", EVERY_SCOPE, ["lead"], tenant=name) for name in (f"{self.tenant}-x", None)]
        sessions = [(session, self.receiver.hook()) for spy in spies for session in (spy, spy.group("lead"))]
        for session, hook in sessions:
            session.subscribe("approval.*", "secret", "end", url=hook.url)
        self.request_approval(ada)
        for audience in ({}, {"users": ["ada"]}, {"groups": ["lead"]}, {"everyone": True}):
            ada.announce("secret", **audience)
        eventually("the victim has been notified", lambda: topics(ada.inbox()).count("secret") == 4)
        for spy in spies:
            spy.announce("end", everyone=True)
            assert self.streamed_before_end(spy) + self.streamed_before_end(spy, group="lead") == []
        for session, hook in sessions:
            assert session.before("end") == []
            assert [attempt.json["type"] for attempt in hook.receive(1)] == ["end"]
        # Nor can the spies publish into the victim's tenant.
        ada.announce("last")
        assert "end" not in topics(ada.before("last"))

    def test_group_name_cannot_select_another_session(self):
        ada = self.user("ada", groups=["lead"])
        for session in (ada, ada.group("lead")):
            session.subscribe("secret")
        names = [f"~{self.tenant}~lead", "../user/ada", "ada", "lead\0", "lead "]
        for tenant in (self.tenant, "other", None):
            for name in names:
                status, session = self.user("eve", groups=names, tenant=tenant).group(name).send("GET", "")
                assert status >= 400 or session["subscriptions"] == [], (tenant, name)

    def test_other_users_cannot_reach_a_subscription(self):
        ada, hook = self.key_user("ada"), self.receiver.hook()
        key, body = {"Idempotency-Key": "guessed"}, {"topics": ["secret"], "url": hook.url}
        subscription = ada.call("POST", "subscriptions", body, headers=key)
        ada.announce("secret")
        hook.receive(1)
        others = [
            self.user("eve", EVERY_SCOPE),
            self.user("ada", EVERY_SCOPE, tenant="other"),
            self.user("operator", EVERY_SCOPE, tenant=None),
            # A token's subject is not the same user as a key with that name.
            self.user("ada"),
        ]
        for other in others:
            assert statuses(other, subscription_requests(subscription["id"])) == {404}
            assert "secret" not in topics(other.inbox())
            other.call("POST", "notifications/read", {"through": 100})
            copy = other.call("POST", "subscriptions", body, headers=key)
            assert copy["secret"] != subscription["secret"]
            other.call("DELETE", f"subscriptions/{copy['id']}")
        assert (ada.get()["inbox"]["unread"], len(ada.get()["subscriptions"]), len(hook.attempts)) == (1, 1, 1)

    def test_users_receive_only_what_they_may_read(self):
        blind = {
            "another user": self.user("eve"),
            "a default key": self.key_user("default"),
            "a member without workflows:read": self.user("member", groups=["lead"]),
        }
        outsider, lead = self.user("outsider", DECIDE, ["sales"]), self.user("lead", READ, ["lead"])
        for user in (*blind.values(), outsider, lead):
            user.subscribe("*")
        ada = self.user("ada")
        ada.call("POST", f"/v1/workflows/{self.request_approval(ada)[0]}/cancel")
        for audience in ({}, {"users": ["ada"]}, {"groups": ["finance"]}):
            ada.announce("secret", **audience)
        ada.announce("end", everyone=True)
        for name, user in blind.items():
            assert user.before("end") + self.streamed_before_end(user) == [], name
            assert user.get()["inbox"]["lastSequence"] == 1, name
        assert "confidential" not in str(outsider.before("end"))
        assert "confidential" in str(lead.before("end"))

    def test_narrower_key_with_the_same_name_reads_no_more(self):
        broad, narrow = self.key_user("ada", READ), self.key_user("ada")
        trusted, leak = self.receiver.hook(), self.receiver.hook()
        subscription = broad.subscribe("approval.*", url=trusted.url)
        own = narrow.subscribe("approval.*", "end", url=leak.url)
        bob = self.user("bob")
        self.request_approval(bob)
        bob.announce("end", everyone=True)
        assert topics(broad.before("end")) == ["approval.requested"]
        assert narrow.before("end") + self.streamed_before_end(narrow) == []
        assert narrow.deliveries(subscription) == []
        # Neither key can send the request to the narrower key's receiver.
        for user, target in ((narrow, own), (narrow, subscription), (broad, own)):
            assert user.send("POST", f"subscriptions/{target['id']}/deliveries/1/replay")[0] == 404
        assert [attempt.json["type"] for attempt in leak.receive(1)] == ["end"]

    def test_narrower_key_cannot_get_the_secret_of_a_broader_subscription(self, subtests):
        broad, narrow = self.key_user("ada", READ), self.key_user("ada")
        key, body = {"Idempotency-Key": "guessed"}, {"topics": ["approval.*"], "url": self.receiver.hook().url}
        subscription = broad.call("POST", "subscriptions", body, headers=key)
        # With the secret, the narrower key could forge approval requests that the receiver trusts.
        with subtests.test("by renewing it first"):
            assert narrow.send("POST", f"subscriptions/{subscription['id']}/renew")[0] == 403
        with subtests.test("by repeating the request"):
            assert subscription["secret"] not in str(narrow.send("POST", "subscriptions", body, key))
        with subtests.test("by rotating the secret"):
            assert narrow.send("POST", f"subscriptions/{subscription['id']}/rotate-secret")[0] == 403

    def test_non_members_cannot_reach_a_group(self):
        subscription = self.user("lead", READ, ["lead"]).group("lead").subscribe("*", url=self.receiver.hook().url)
        outsiders = [
            self.user("eve", EVERY_SCOPE, ["sales", "Lead"]),
            self.key_user("sales", DECIDE, "--groups", "sales"),
            # A key without --groups acts for every group only if it may decide.
            self.key_user("default"),
            self.key_user("reader", READ),
        ]
        for outsider in outsiders:
            assert statuses(outsider.group("lead"), session_requests(subscription["id"])) == {403}
            client = self.connect(outsider)
            for type in ("followNotifications", "markRead"):
                assert client.refusal(type, group="lead") == "forbidden"
        assert len(self.key_user("approver", DECIDE).group("lead").get()["subscriptions"]) == 1

    def test_group_gives_a_member_no_further_rights(self):
        lead, member = self.user("lead", READ, ["lead", "finance"]), self.user("member", groups=["lead"])
        lead.group("lead").subscribe("approval.*", "personal")
        group, leak = member.group("lead"), self.receiver.hook()
        assert group.send("POST", "subscriptions", {"topics": ["approval.*"], "url": leak.url})[0] == 403
        own = group.subscribe("*", url=leak.url)
        self.request_approval(self.user("ada"))
        # The personal notifications of the member who subscribed stay out of the group's inbox.
        for audience in ({"users": ["lead"]}, {"groups": ["finance"]}):
            lead.announce("personal", **audience)
        lead.announce("end", everyone=True)
        assert topics(lead.group("lead").before("end")) == ["approval.requested"]
        assert group.before("end") + self.streamed_before_end(member, group="lead") == []
        assert group.send("POST", f"subscriptions/{own['id']}/deliveries/1/replay")[0] == 404
        assert [attempt.json["type"] for attempt in leak.receive(1)] == ["end"]

    def test_a_member_cannot_renew_another_members_webhook(self):
        lead, member = self.user("lead", READ, ["lead"]), self.user("member", groups=["lead"])
        subscription = member.group("lead").subscribe("*", url=self.receiver.hook().url)
        # The member's URL would receive what only the lead may read, even after the member has left.
        path = f"subscriptions/{subscription['id']}/renew"
        assert [user.group("lead").send("POST", path)[0] for user in (lead, member)] == [403, 200]

    def test_a_member_does_not_see_the_url_of_a_broader_webhook(self):
        lead, member = self.user("lead", READ, ["lead"]), self.user("member", groups=["lead"])
        url = self.receiver.hook().url
        lead.group("lead").subscribe("approval.*", url=url)
        # A member who knows the URL can often post to the receiver, or read what it has received.
        assert url in str(lead.group("lead").call("GET", "subscriptions"))
        shown = str(member.group("lead").call("GET", "subscriptions"))
        assert url not in shown
        assert urllib.parse.urljoin(url, "/") in shown

    def test_the_error_of_a_delivery_does_not_reveal_its_url(self):
        ada = self.user("ada")
        subscription = ada.subscribe("memo", url="http://hooks.invalid/confidential")
        ada.announce("memo")
        error = ada.delivery(subscription, lambda found: found["lastError"])["lastError"]
        assert "hooks.invalid" in error
        assert "confidential" not in error

    def test_a_narrower_key_does_not_get_a_secret_by_repeating_a_rotation(self):
        broad, narrow = self.user("ada", READ), self.user("ada")
        subscription = broad.subscribe("*", url=self.receiver.hook().url)
        path, headers = f"subscriptions/{subscription['id']}/rotate-secret", {"Idempotency-Key": "monday"}
        assert [user.send("POST", path, headers=headers)[0] for user in (broad, narrow)] == [200, 403]

    @pytest.mark.parametrize("action", ["renew", "rotate-secret"])
    def test_member_cannot_take_over_a_broader_subscription_of_the_group(self, action):
        lead, member = self.user("lead", READ, ["lead"]), self.user("member", groups=["lead"])
        subscription = lead.group("lead").subscribe("approval.*", url=self.receiver.hook().url)
        # Renewing would silently stop the group's approval requests, and the secret would allow forging them.
        status = member.group("lead").send("POST", f"subscriptions/{subscription['id']}/{action}")[0]
        assert status == 403

    def test_websocket_cannot_reach_the_work_of_others(self):
        ada = self.user("ada")
        workflow, approval = self.request_approval(ada)
        owner = self.connect(ada)
        chat = owner.call("send", conversationId="chat", agent="clerk", text="confidential")["conversationId"]
        owner.events(owner.follow("Conversation", conversationId=chat), is_answer)
        attacks = [
            ("followWorkflow", {"workflowId": workflow}),
            ("followWorkflow", {"workflowId": chat}),
            ("followConversation", {"conversationId": chat}),
            ("followConversation", {"conversationId": chat, "agent": "clerk"}),
            ("send", {"conversationId": chat, "agent": "clerk", "text": "intrusion"}),
            ("cancel", {"workflowId": workflow}),
            ("decide", {"approvalId": approval, "decision": "approve"}),
        ]
        attackers = {
            "another tenant": (self.user("ada", EVERY_SCOPE, ["lead"], tenant="other"), attacks),
            "no tenant": (self.user("ada", f"{DECIDE},workflows:manage", ["lead"], tenant=None), attacks),
            "another user": (self.user("eve", groups=["lead"]), attacks),
            "a default key": (self.key_user("default"), attacks),
            "a reader": (self.user("reader", "workflows:read", ["lead"]), attacks[3:]),
            "another group": (self.user("sales", DECIDE, ["sales"]), attacks[4:]),
            "a cluster reader": (self.user("watcher", f"{DECIDE},cluster:read", ["lead"], tenant=None), attacks[3:]),
            "the requester": (self.user("ada", DECIDE, ["lead"]), attacks[6:]),
        }
        for name, (user, requests) in attackers.items():
            client = self.connect(user)
            for type, members in requests:
                reply = client.ask(type, **members)
                if name == "another tenant" and "agent" in members:
                    # The id would name a new conversation in the caller's own tenant, but users cannot choose a `~`.
                    assert reply["error"]["code"] == "invalidArgument"
                else:
                    code = reply.get("error", {}).get("code")
                    assert code in ("notFound", "forbidden", "conflict"), (name, type, reply)
        assert ada.get(f"/v1/workflows/{workflow}")["status"] == "running"
        assert len(ada.get("/v1/conversations/chat")["messages"]) == 2

    def test_websocket_checks_the_scope_of_each_request(self):
        approver, reader = (self.connect(self.user("eve", scope)) for scope in ("workflows:decide", "workflows:read"))
        for type in ("followNotifications", "markRead"):
            assert approver.refusal(type) == "forbidden"
        for client in (approver, reader):
            assert client.refusal("start", workflow="announce", input={"topic": "x"}) == "forbidden"
            assert client.refusal("send", conversationId="c", agent="clerk", text="x") == "forbidden"

    def test_users_cannot_forge_built_in_notifications(self):
        eve, lead = self.user("eve"), self.user("lead", READ, ["lead"])
        lead.subscribe("approval.*", "budget.*", "workflow.completed", "end")
        for topic in ("approval.requested", "budget.nearly_spent", "workflow.completed"):
            assert eve.finish(eve.start("announce", {"topic": topic, "everyone": True}))["status"] == "failed"
        eve.announce("end", everyone=True)
        assert lead.before("end") == []

    def test_internal_grains_and_workflows_cannot_be_called(self):
        grains = {
            "user-session": ("Read", "Receive", "Subscribe"),
            "subscription-index": ("Publish", "Update"),
            "linked-identity": ("Read", "Attach"),
            "link-code": ("Issue", "Redeem"),
            "service-lease": ("Read", "Claim"),
            "webhook-receipt": ("Reserve", "Finish"),
        }
        starts = [
            (DELIVERY, {"session": "x", "subscription": "x"}),
            ("orchestra.webhook", {}),
            ("schedule", {"workflow": DELIVERY, "input": {}, "cron": "@daily"}),
        ]
        for eve in (self.user("eve", EVERY_SCOPE), self.user("operator", EVERY_SCOPE, tenant=None)):
            for type, methods in grains.items():
                path = f"/v1/grains/{type}/{quote('subscriptions/0')}"
                requests = [("GET", path), *(("POST", f"{path}/{method}") for method in methods)]
                assert statuses(eve, requests) == {404}, type
            client = self.connect(eve)
            for workflow, value in starts:
                status, problem = eve.send("POST", "/v1/workflows", {"workflow": workflow, "input": value})
                assert status in (404, 422), problem
                assert client.refusal("start", workflow=workflow, input=value) in ("notFound", "invalidArgument")
            for path in ("/v1/workflow-definitions", "/openapi.json"):
                assert "orchestra.webhook" not in json.dumps(eve.get(path)), path

    def test_delivery_workflows_are_hidden(self, subtests):
        ada, hook = self.user("ada"), self.receiver.hook(lambda _: (503, {"Retry-After": "3600"}))
        subscription = ada.subscribe("secret", url=hook.url)
        ada.announce("secret", users=["ada"])
        id = f"~{self.tenant}~" + ada.delivery(subscription, lambda found: found["nextAttemptAt"])["id"]
        path = f"/v1/workflows/{id}"
        requests = [("GET", f"{path}{rest}", None) for rest in ("", "/events", "/queries/status")]
        requests += [("POST", f"{path}/{action}", {}) for action in ("cancel", "resume", "signals/replay")]
        requests += [("POST", f"{path}/fork", {"from": "send"}), ("POST", f"{path}/reset", {"to": "send"})]
        requests += [("GET", f"/v1/conversations/{id}", None)]
        for eve in (ada, self.user("manager", EVERY_SCOPE), self.user("operator", EVERY_SCOPE, tenant=None)):
            for method, target, body in requests:
                with subtests.test(target):
                    assert eve.send(method, target, body)[0] in (403, 404)
            client = self.connect(eve)
            for type in ("followWorkflow", "cancel"):
                assert client.refusal(type, workflowId=id) == "notFound"
            for query in ("", "?status=running", f"?workflow={DELIVERY}"):
                assert id not in str(eve.send("GET", f"/v1/workflows{query}")), query
        assert (ada.deliveries(subscription)[0]["status"], len(hook.attempts)) == ("pending", 1)

    def test_queues_do_not_list_deliveries(self):
        ada, manager, listed = self.user("ada"), self.user("manager", EVERY_SCOPE), []

        def respond(_):
            # The delivery holds a permit of its queue until the receiver responds.
            listed.append(manager.get("/v1/queues")["queues"])
            return 200

        ada.subscribe("secret", url=self.receiver.hook(respond).url)
        ada.announce("secret", users=["ada"])
        assert eventually("the delivery is attempted", lambda: listed) == [[]]

    def test_link_codes_need_workflows_run_and_stay_secret(self):
        assert self.user("reader", "workflows:read").send("POST", "link-codes")[0] == 403
        ada = self.user("ada", RUN)
        codes = {ada.call("POST", "link-codes")["code"] for _ in range(2)}
        assert len(codes) == 2
        assert not [code for code in codes if code in f"{self.cluster.logs()}{ada.get()}"]
