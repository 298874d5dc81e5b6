"""Conversations, approvals, slash commands and account linking in Discord, with the SupportDesk example."""

import base64
import json
import re
import urllib.parse

import pytest
from discord_desk import CENTS, LONG_WORDS, TENANT, Desk, DeskCase, Model, echo, payments, words
from running import eventually


class TestChat(DeskCase):
    """A second guild has an approvals channel, and a third guild is not configured."""

    @pytest.fixture(scope="class")
    @classmethod
    def desk(cls):
        with Desk(allows_content=True) as desk:
            discord = desk.discord
            office = cls.office = discord.add_guild()
            role = discord.add_role(office)
            cls.office_channel = discord.add_channel(office)
            cls.approvals_channel = discord.add_channel(office)
            cls.office_lead = discord.add_user("office-lead", [role])
            cls.unknown_channel = discord.add_channel(discord.add_guild())
            desk.settings |= {
                "content.intent": "true",
                f"server.{office}.tenant": TENANT,
                f"server.{office}.roles": f"{discord.add_role(office)}=manager,{role}=lead",
                f"server.{office}.approvals.channel": cls.approvals_channel,
            }
            yield desk

    @pytest.fixture(autouse=True)
    def connected_bot(self, attach_desk):
        self.wait_until_connected()
        eventually("the bot registers its commands", lambda: self.discord.commands)
        yield
        exceeded = self.discord.exceeded_limits
        self.discord.exceeded_limits = []
        assert exceeded == []

    def command(self, user, name, channel=None, **options):
        return self.discord.run_command(channel or self.channel, user, name, **options)

    def request_refund(self, user):
        """Returns the order, the thread and the message with the approval request."""
        order = self.new_order()
        thread = self.mention(user, f"refund {order}")
        return order, thread, self.wait_for_approval(thread, order)

    def start(self, user, text):
        value = json.dumps({"agent": "desk", "input": text})
        reply = self.assert_accepted(self.command(user, "start", workflow="conversation", input=value))
        return re.findall(r"`([^`]+)`", reply)[-1]

    def new_key(self):
        return self.create_key(f"customer{next(self.numbers)}")

    def link(self, user, key):
        status, body = self.send(key, "POST", "/v1/me/link-codes", {})
        assert status == 201, body
        self.assert_accepted(self.command(user, "link", code=body["code"]))
        return body["code"]

    def unlink(self, user, key):
        assert self.send(key, "DELETE", f"/v1/me/identities/discord:{user}")[0] in (200, 204)

    def say_over_http(self, key, conversation, text):
        path = f"/v1/conversations/{urllib.parse.quote(conversation, safe='')}"
        status, events = self.send(key, "POST", path, {"agent": "desk", "text": text})
        assert status == 200, events
        return self.get(key, path)["messages"][-1]["content"]

    # Conversations

    def test_the_status_names_the_connected_gateway(self):
        status = self.status()
        assert (status["gateway"], status["error"]) == ("gateway-1", None)

    def test_a_mention_opens_a_thread_with_its_own_conversation(self):
        user = self.new_user()
        first, second = self.mention(user, "hello"), self.mention(user, "hi")
        self.wait_for_answers(first, echo("hello"))
        self.wait_for_answers(second, echo("hi"))
        self.discord.say(first, user, "again")
        self.mention(user, "once more", second)
        self.wait_for_answers(first, echo("hello"), echo("again", 3))
        self.wait_for_answers(second, echo("hi"), echo("once more", 3))
        assert self.answers(self.channel) == []

    def test_a_user_who_takes_the_id_of_a_threads_conversation_receives_nothing(self):
        user, attacker = self.new_user(), self.new_key()
        administrator = self.create_key("remover", "workflows:read,workflows:manage")
        thread = self.mention(user, "hello")
        self.wait_for_answers(thread, echo("hello"))
        conversations = self.get(administrator, "/v1/conversations")["conversations"]
        (id,) = (conversation["id"] for conversation in conversations if f"discord-{thread}-" in conversation["id"])
        quoted = urllib.parse.quote(id, safe="")
        assert self.send(administrator, "DELETE", f"/v1/workflows/{quoted}")[0] < 300
        self.say_over_http(attacker, id, "planted")

        self.discord.say(thread, user, "my secret")
        self.wait_for_answers(thread, echo("hello"), echo("my secret"))
        assert "my secret" not in json.dumps(self.get(attacker, f"/v1/conversations/{quoted}"))

    def test_direct_messages_are_answered_in_order(self):
        user = self.new_user()
        channel = self.discord.add_direct_channel(user)
        for text in ("one", "two", "three"):
            self.discord.say(channel, user, text)
        self.wait_for_answers(channel, echo("one"), echo("two", 3), echo("three", 5))

    def test_bots_other_guilds_and_other_messages_are_ignored(self):
        user = self.new_user()
        ignored = [
            self.mention(self.discord.add_user("robot", is_bot=True), "ignore this"),
            self.mention(user, "ignore this", self.unknown_channel),
            self.discord.say(self.channel, user, "ignore this"),
        ]
        self.wait_for_answers(self.mention(user, "hello"), echo("hello"))
        self.wait_until_idle()
        assert [message for message in ignored if message in self.discord.channels] == []
        assert "ignore this" not in json.dumps(Model.requests)

    def test_an_answer_streams_by_editing_one_message(self):
        thread = self.mention(self.new_user(), "say 200")
        self.wait_for_answers(thread, words(200))
        [message] = self.answer_messages(thread)
        parts = {write["content"] for write in message["writes"] if write["content"].startswith("word0")}
        assert len(parts) >= 3

    def test_a_long_answer_is_split(self):
        thread = self.mention(self.new_user(), "long")
        # Discord trims each message, so the comparison ignores spaces.
        eventually("the answer ends", lambda: "".join(self.answers(thread)).replace(" ", "") == "".join(LONG_WORDS))
        assert len(self.answers(thread)) == 3

    def test_an_answer_cannot_notify_users_or_embed_links(self):
        thread = self.mention(self.new_user(), "everyone")
        self.wait_for_answers(thread, "Hello @everyone")
        [message] = self.answer_messages(thread)
        assert (message["flags"], message["components"]) == (4, [])
        for write in message["writes"]:
            assert write["allowed_mentions"]["parse"] == []

    def test_attachments_reach_the_model(self):
        image = b"\x89PNG\r\n\x1a\n" + bytes(range(256))
        files = [("my note.txt", "text/plain; charset=utf-8", b"The vase is cracked."), ("a.png", "image/png", image)]
        self.wait_for_answers(self.mention(self.new_user(), "look", files=files), "I see the attachment.")
        requests = json.dumps(Model.requests)
        assert "The vase is cracked." in requests, "The text file is missing."
        assert base64.b64encode(image).decode() in requests, "The image is missing."

    # Approvals

    def test_a_member_of_the_role_approves(self):
        order, thread, approval = self.request_refund(self.new_user())
        [row] = approval["components"]
        assert [button["label"] for button in row["components"]] == ["Approve", "Reject"]
        for text in ("Allow desk to call refund?", str(CENTS)):
            assert text in approval["content"]
        assert len(eventually("the answer shows that it is waiting", lambda: self.answers(thread))) == 1
        self.assert_accepted(self.discord.press(approval, "Approve", self.lead))
        self.wait_for_answers(thread, f"Order {order} is refunded.")
        self.wait_for_decision(approval, f"**Approved** by <@{self.lead}>")
        self.assert_refused(self.discord.press(approval, "Reject", self.new_user([self.role])))
        assert (payments(order), len(self.approvals(thread))) == (1, 1)

    def test_a_member_of_the_role_rejects(self):
        order, thread, approval = self.request_refund(self.new_user())
        self.assert_accepted(self.discord.press(approval, "Reject", self.lead))
        self.wait_for_answers(thread, f"Order {order} is not refunded.")
        self.wait_for_decision(approval, "Rejected")
        assert payments(order) == 0

    def test_requests_go_to_the_approvals_channel(self):
        order = self.new_order()
        thread = self.mention(self.new_user(), f"refund {order}", self.office_channel)
        approval = self.wait_for_approval(self.approvals_channel, order)
        self.assert_refused(self.discord.press(approval, "Approve", self.lead))
        self.assert_accepted(self.discord.press(approval, "Approve", self.office_lead))
        self.wait_for_answers(thread, f"Order {order} is refunded.")
        self.wait_for_decision(approval, "Approved")
        assert self.approvals(thread) == []

    def test_deleting_the_inbox_of_a_server_does_not_stop_the_bot(self):
        def request_and_reject():
            order = self.new_order()
            self.mention(self.new_user(), f"refund {order}", self.office_channel)
            approval = self.wait_for_approval(self.approvals_channel, order)
            self.assert_accepted(self.discord.press(approval, "Reject", self.office_lead))
            self.wait_for_decision(approval, "Rejected")

        request_and_reject()
        administrator = self.create_key("administrator", "workflows:read,workflows:manage")
        _, deletion = self.send(administrator, "DELETE", f"/v1/users/discord:server-{self.office}")
        eventually("the deletion ends", lambda: self.workflow(deletion["workflowId"])["status"] == "completed")
        request_and_reject()

    def test_a_decision_over_http_updates_the_message(self):
        order, thread, approval = self.request_refund(self.new_user())
        path = f"/v1/approvals/{urllib.parse.quote(self.pending_request(order)['id'], safe='')}"
        assert self.send(self.manager, "POST", path, {"decision": "approve"})[0] == 200
        self.wait_for_decision(approval, "Approved")
        self.wait_for_answers(thread, f"Order {order} is refunded.")

    def test_a_late_press_is_applied_and_answered_in_the_channel(self):
        order, thread, approval = self.request_refund(self.new_user())
        self.discord.press(approval, "Approve", self.lead, seconds_ago=4)
        self.wait_for_answers(thread, f"Order {order} is refunded.")

        def replies():
            return [m for m in self.discord.messages(thread) if m["id"] != approval["id"] and not m["flags"] & 4]

        [reply] = eventually("the bot replies in the thread", replies)
        assert "Error:" not in reply["content"]

    def test_the_requester_and_users_without_the_role_cannot_decide(self):
        requester = self.new_user([self.role])
        order, _, approval = self.request_refund(requester)
        for user in (requester, self.new_user()):
            for label in ("Approve", "Reject"):
                self.assert_refused(self.discord.press(approval, label, user))
        self.pending_request(order)
        assert payments(order) == 0

    def test_linking_or_unlinking_does_not_let_the_requester_decide(self):
        requester, key = self.new_user([self.role]), self.new_key()
        _, _, before_linking = self.request_refund(requester)
        self.link(requester, key)
        _, _, while_linked = self.request_refund(requester)
        for approval in (before_linking, while_linked):
            self.assert_refused(self.discord.press(approval, "Approve", requester))
        self.unlink(requester, key)
        for approval in (before_linking, while_linked):
            self.assert_refused(self.discord.press(approval, "Approve", requester))
            self.assert_accepted(self.discord.press(approval, "Reject", self.lead))

    def test_a_requester_cannot_approve_over_http_after_linking(self):
        requester, key = self.new_user(), self.create_key("late-linker", "workflows:run,workflows:decide")
        order, _, approval = self.request_refund(requester)
        self.link(requester, key)
        path = "/v1/approvals/" + self.pending_request(order)["id"].replace("/", "%2F")
        assert self.send(key, "POST", path, {"decision": "approve"})[0] == 403
        self.assert_accepted(self.discord.press(approval, "Reject", self.lead))

    def test_an_approver_does_not_see_an_accounts_users_in_other_tenants(self):
        requester = self.new_user()
        key = self.cluster.create_key("stranger", "workflows:run", "--tenant", "other")["key"]
        self.link(requester, key)
        order, _, approval = self.request_refund(requester)
        assert self.pending_request(order)["contributors"] == []
        # The hidden user still keeps the requester from deciding with a second account.
        second_account = self.new_user([self.role])
        self.link(second_account, key)
        self.assert_refused(self.discord.press(approval, "Approve", second_account))
        self.assert_accepted(self.discord.press(approval, "Reject", self.lead))

    def test_an_approver_does_not_see_an_accounts_users_without_a_tenant(self):
        requester = self.new_user()
        key = self.cluster.create_key("operator", "workflows:run")["key"]
        self.link(requester, key)
        order, _, approval = self.request_refund(requester)
        assert self.pending_request(order)["contributors"] == []
        self.assert_accepted(self.discord.press(approval, "Reject", self.lead))

    def test_the_answer_is_posted_again_if_its_draft_was_deleted(self):
        order, thread, approval = self.request_refund(self.new_user())
        [draft] = eventually("the draft is posted", lambda: self.answer_messages(thread))
        del self.discord.history[thread][draft["id"]]
        self.assert_accepted(self.discord.press(approval, "Approve", self.lead))
        self.wait_for_answers(thread, f"Order {order} is refunded.")

    def test_a_forged_button_is_refused(self):
        order, _, approval = self.request_refund(self.new_user())
        approval["components"][0]["components"][0]["custom_id"] = "forged"
        self.assert_refused(self.discord.press(approval, "Approve", self.lead))
        self.pending_request(order)
        self.assert_accepted(self.discord.press(approval, "Reject", self.lead))

    # Slash commands

    def test_the_commands_are_registered(self):
        assert set(self.discord.commands) == {"start", "status", "cancel", "link", "continue"}

    def test_start_and_status(self):
        user = self.new_user()
        id = self.start(user, "hello")
        eventually("the workflow completes", lambda: self.workflow(id)["status"] == "completed")
        assert self.workflow(id)["owner"] == f"discord:{user}"
        assert "completed" in self.assert_accepted(self.command(user, "status", id=id)).lower()
        self.assert_refused(self.command(self.new_user(), "status", id=id))
        self.assert_refused(self.command(user, "start", workflow="unknown", input="some text"))

    def test_a_user_cancels_only_their_own_workflows(self):
        user, order = self.new_user(), self.new_order()
        id = self.start(user, f"refund {order}")
        self.pending_request(order)
        self.assert_refused(self.command(self.lead, "cancel", id=id))
        assert self.workflow(id)["status"] != "cancelled"
        self.assert_accepted(self.command(user, "cancel", id=id))
        eventually("the workflow is cancelled", lambda: self.workflow(id)["status"] == "cancelled")

    # Linking

    def test_a_link_code_works_once(self):
        user, key = self.new_user(), self.new_key()
        self.assert_refused(self.command(user, "link", code="wrong"))
        code = self.link(user, key)
        self.assert_refused(self.command(self.new_user(), "link", code=code))
        assert self.get(key, "/v1/me")["identities"] == [f"discord:{user}"]
        self.unlink(user, key)
        assert self.get(key, "/v1/me")["identities"] == []

    def test_a_linked_user_continues_a_thread_over_http(self):
        user, key = self.new_user(), self.new_key()
        self.link(user, key)
        thread = self.mention(user, "hello")
        self.wait_for_answers(thread, echo("hello"))
        [conversation] = eventually("the conversation is listed", lambda: self.get(key, "/v1/me")["conversations"])
        assert conversation["agent"] == "desk"
        assert self.say_over_http(key, conversation["id"], "from the web") == echo("from the web", 3)
        self.discord.say(thread, user, "back")
        self.wait_for_answers(thread, echo("hello"), echo("back", 5))

    def test_a_thread_cannot_be_continued_in_a_direct_message(self):
        user, key = self.new_user(), self.new_key()
        channel = self.discord.add_direct_channel(user)
        self.link(user, key)
        self.wait_for_answers(self.mention(user, "hello"), echo("hello"))
        (conversation,) = eventually("it is listed", lambda: self.get(key, "/v1/conversations")["conversations"])
        self.assert_refused(self.command(user, "continue", channel))
        self.assert_refused(self.command(user, "continue", channel, conversation=conversation["id"]))

    def test_a_linked_user_continues_an_http_conversation_in_a_direct_message(self):
        user, key = self.new_user(), self.new_key()
        channel = self.discord.add_direct_channel(user)
        for conversation in ("older", "newer", "newer"):
            self.say_over_http(key, conversation, "hello")
        self.assert_refused(self.command(user, "continue", channel, conversation="older"))
        self.link(user, key)
        self.assert_refused(self.command(user, "continue"))
        self.assert_accepted(self.command(user, "continue", channel))
        self.discord.say(channel, user, "one")
        self.wait_for_answers(channel, echo("one", 5))
        self.assert_accepted(self.command(user, "continue", channel, conversation="older"))
        self.discord.say(channel, user, "two")
        self.wait_for_answers(channel, echo("one", 5), echo("two", 3))
