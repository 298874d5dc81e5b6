"""Tests the parts of the web UI that use the WebSocket: chat, notifications, reconnects and API keys.

Set SCREENSHOTS=FOLDER to save screenshots.
"""

import itertools
import json
import os
import pathlib
import re
import signal
import urllib.parse

import pytest
import scripted_model
from axe_playwright_python.sync_playwright import Axe
from browsing import BrowserCase
from channels import key_user
from playwright.sync_api import expect
from running import eventually

SCOPES = "workflows:run,workflows:read,workflows:decide"
# The browser logs these for refused and lost connections, which the tests cause on purpose.
NETWORK_ERROR = re.compile("Failed to load resource|WebSocket connection to")
# Disables the timers with which the views poll, so that only an event can update a view.
NO_POLLING = """for (const name of ['setTimeout', 'setInterval']) {
  const original = window[name];
  window[name] = (run, time) => time === 2000 || time === 5000 ? 0 : original(run, time);
}"""
SET_HIDDEN = """hidden => {
  Object.defineProperty(document, 'hidden', {value: hidden, configurable: true});
  document.dispatchEvent(new Event('visibilitychange'));
}"""
AGENT_FILES = {
    "scout": "instructions: Search.\ntools: [{knowledge: notes}]",
    "verifier": "instructions: Search.\ntools: [{knowledge: notes}]",
    "reporter": "instructions: Summarize.",
    "review": "team: sequential\nmembers: [{person: editor, group: editors}]",
    "pair": "team: concurrent\nmembers: [clerk, review]",
    "team": "team: concurrent\nmembers: [scout, verifier]\nsummarizer: reporter",
}


def words(count):
    return " ".join(f"word{number}" for number in range(count))


@pytest.mark.slow
@pytest.mark.cluster(model=scripted_model.Model, agent_files=AGENT_FILES, settings={"gateway.auth.mode": "required"})
class TestPageSocket(BrowserCase):
    numbers = itertools.count()

    @pytest.fixture(autouse=True)
    def attach_user(self, attach_browser):
        self.sockets = []
        self.tenant = f"tenant{next(self.numbers)}"
        self.user = self.new_user()
        yield
        assert [text for text in self.problems if not NETWORK_ERROR.search(text)] == []

    def new_user(self, scopes=SCOPES):
        return key_user(self.cluster, f"user{next(self.numbers)}", scopes, "--tenant", self.tenant)

    def open(self, view, key=None, prepare=None, width=1280, scheme="light"):
        """Opens a view on a new device. It has the user's key, unless `key` is another key or empty."""
        context = self.browser.new_context(viewport={"width": width, "height": 900}, color_scheme=scheme)
        self.cleanup.callback(context.close)
        page = context.new_page()
        page.on("console", lambda entry: self.problems.append(entry.text) if entry.type == "error" else None)
        page.on("pageerror", lambda error: self.problems.append(str(error)))
        page.on("websocket", lambda socket: self.sockets.append(socket))
        if key != "":
            page.add_init_script(f"sessionStorage.setItem('key', {json.dumps(key or self.user.key)})")
        if prepare:
            prepare(page)
        page.goto(f"{self.cluster.gateway}/#/{view}")
        return page

    def say(self, page, text):
        expect(page.get_by_role("button", name="Send")).to_be_enabled()
        page.get_by_label("Message").fill(text)
        page.get_by_role("button", name="Send").click()

    def subscribe(self, *topics, **more):
        assert self.user.send("POST", "/v1/me/subscriptions", {"topics": topics, **more})[0] == 201

    def session(self):
        return self.user.send("GET", "/v1/me")[1]

    def stop_gateway(self, page, how):
        """Stops the gateway, which `up` then restarts on the same port."""
        self.cluster.kill("gateway-1", how)
        expect(page.locator("#connection")).to_contain_text("Reconnecting")

    def check_appearance(self, page, name):
        if folder := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=pathlib.Path(folder) / f"{name}.png", full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0
        found = Axe().run(page)
        assert found.violations_count == 0, found.generate_report()

    # Chat

    def test_a_conversation_continues_live_on_a_second_device(self):
        desktop = self.open("agents")
        self.say(desktop, "say 2")
        expect(desktop.locator(".message")).to_have_text(["say 2", words(2)])
        phone = self.open("agents", width=360, scheme="dark")
        phone.get_by_label("Continue a conversation").select_option(index=1)
        expect(phone.locator(".message")).to_have_text(["say 2", words(2)])
        self.say(phone, "raise devices 200")
        for name, page in {"desktop": desktop, "phone": phone}.items():
            expect(page.get_by_text("Allow clerk to call raise?")).to_be_visible()
            self.check_appearance(page, f"chat-{name}")
        # Another user decides, because requesters cannot approve their own requests.
        approver = self.new_user()
        path = f"/v1/approvals/{urllib.parse.quote(approver.send('GET', '/v1/approvals')[1][0]['id'], safe='')}"
        assert approver.send("POST", path, {"decision": "approve"})[0] == 200
        for page in [desktop, phone]:
            expect(page.locator(".message")).to_have_text(
                ["say 2", words(2), "raise devices 200", "Let me see.", "The tool says 200."]
            )
            expect(page.locator(".chat details pre")).to_have_text(["200"])
            expect(page.get_by_role("button", name="Approve")).to_have_count(0)
        phone.reload()
        expect(phone.locator(".chat details pre")).to_have_text(["200"])

    def test_a_team_shows_its_members_and_their_sources(self):
        documents = [{"name": "disk.md", "text": f"# <i>Disks</i>\n\n<b>full</b> {words(40)}"}]
        editor = self.new_user("workflows:manage")
        assert editor.send("POST", "/v1/knowledge/notes/documents", {"documents": documents})[0] == 202
        eventually(
            "the document is indexed",
            lambda: "disk.md" in str(editor.send("POST", "/v1/knowledge/notes/search", {"query": "full"})),
        )
        # The relay stops at the first persisted message of a member, so that the page keeps the streamed text.
        held, clients = [], []

        def relay(client):
            def forward(text):
                event = json.loads(text)
                if held is not None and (held or (event.get("event") == "message" and "workflowId" in event["data"])):
                    held.append(text)
                else:
                    client.send(text)

            clients.append(client)
            client.connect_to_server().on_message(forward)

        page = self.open("agents", prepare=lambda page: page.route_web_socket("**/v1/ws", relay))
        page.get_by_label("Agent", exact=True).select_option("team")
        question = 'use search_notes {"query": "full"}'
        self.say(page, question)
        found = re.compile(r"^The tool says \[disk\.md:\d+\].*<b>full</b> word0 .* word39\.$")
        for name in ["scout", "verifier"]:
            member = page.get_by_role("group", name=name)
            expect(member.locator(".message")).to_have_text([found])
            expect(member.locator("details pre")).to_contain_text(["<b>full</b>"])
        expect(page.locator(".member.working")).to_have_count(2)
        texts, held = held, None
        for text in texts:
            clients[0].send(text)

        def check_transcript():
            expect(page.get_by_role("button", name="Send")).to_be_enabled()
            expect(page.locator(".member:not(.working) .speaker")).to_have_text(["scout", "verifier", "reporter"])
            # The team's answer repeats the summarizer's message, which appears only once.
            expect(page.locator(".message")).to_have_text([question, found, found, re.compile(".")])
            expect(page.get_by_role("list", name="Sources")).to_have_text([re.compile("disk.md.*<i>Disks</i>")] * 2)
            expect(page.locator(".chat b, .chat i")).to_have_count(0)

        check_transcript()
        self.check_appearance(page, "team-light")
        page.emulate_media(color_scheme="dark")
        page.reload()
        check_transcript()
        self.check_appearance(page, "team-dark")

    def test_a_killed_gateway_loses_and_repeats_no_message(self):
        page = self.open("agents")
        self.say(page, "say 300")
        expect(page.get_by_text("word0 word1")).to_be_visible()
        self.stop_gateway(page, signal.SIGKILL)
        # Record any moment at which the resumed stream shows the start of the answer twice.
        page.evaluate("""() => {
          const chat = document.querySelector('.chat');
          window.observer = new MutationObserver(() => window.isDoubled ||= /word0.*word0/s.test(chat.textContent));
          observer.observe(chat, {childList: true, subtree: true});
        }""")
        expect(page.locator(".message")).to_have_text(["say 300", words(300)])
        expect(page.get_by_role("button", name="Send")).to_be_enabled()
        assert not page.evaluate("observer.disconnect(), window.isDoubled")
        # This message is sent while the gateway is down.
        self.stop_gateway(page, signal.SIGKILL)
        self.say(page, "say 3")
        expected = ["say 300", words(300), "say 3", words(3)]
        expect(page.locator(".message")).to_have_text(expected)
        # The streamed text is complete before the answer is stored. The button is enabled only after that.
        expect(page.get_by_role("button", name="Send")).to_be_enabled()
        (conversation,) = self.session()["conversations"]
        stored = self.user.send("GET", f"/v1/conversations/{conversation['id']}")[1]["messages"]
        assert [message["content"] for message in stored] == expected

    def test_a_message_is_sent_again_under_its_id_after_close_code_1012(self):
        sent = []

        def relay(client):
            server = client.connect_to_server()

            def forward(text):
                server.send(text)
                if (request := json.loads(text))["type"] == "send":
                    sent.append(request["message"])
                    if len(sent) == 1:
                        client.close(code=1012)

            client.on_message(forward)

        page = self.open("agents", prepare=lambda page: page.route_web_socket("**/v1/ws", relay))
        self.say(page, "say 2")
        self.say(page, "say 3")
        expect(page.locator(".message")).to_have_text(["say 2", words(2), "say 3", words(3)])
        assert (len(sent), sent[0]) == (3, sent[1])

    def test_a_message_over_the_frame_limit_is_refused_and_kept(self):
        page = self.open("agents")
        text = "ééé " * 40_000
        self.say(page, text)
        expect(page.get_by_role("alert").filter(has_text="256 KiB")).to_be_visible()
        assert page.get_by_label("Message").input_value() == text
        self.say(page, "say 2")
        expect(page.locator(".message")).to_have_text(["say 2", words(2)])
        assert len(self.sockets) == 1

    # Workflows and the inbox

    def test_the_workflow_view_follows_events_on_the_same_connection(self):
        self.user.start("ask-approval", {"details": "Ship it"}, id="followed")
        page = self.open("inbox", prepare=lambda page: page.add_init_script(NO_POLLING))
        expect(page.locator("#connection")).to_have_text("● live")
        page.evaluate("location.hash = '#/workflows/followed'")
        expect(page.locator("h1 + .state")).to_have_text("running")
        self.user.send("POST", "/v1/workflows/followed/cancel")
        expect(page.locator("h1 + .state")).to_have_text("cancelled")
        assert len(self.sockets) == 1

    def test_a_members_request_stays_while_another_member_continues(self):
        page = self.open("agents")
        page.get_by_label("Agent", exact=True).select_option("pair")
        self.say(page, "raise pairs 200")
        expect(page.get_by_role("button", name="Approve")).to_have_count(2)
        approver = self.new_user()
        [call] = [request for request in approver.get("/v1/approvals") if request["tool"]]
        approver.call("POST", f"/v1/approvals/{call['id']}", {"decision": "approve"})
        expect(page.get_by_text("Allow clerk to call raise?")).to_have_count(0)
        expect(page.get_by_role("button", name="Approve")).to_have_count(1)

    def test_an_approval_notification_refreshes_the_pending_list(self):
        self.subscribe("approval.*")
        page = self.open("inbox", prepare=lambda page: page.add_init_script(NO_POLLING))
        expect(page.get_by_text("No pending approval requests.")).to_be_visible()
        expect(page.get_by_text("No notifications.")).to_be_visible()
        self.user.start("ask-approval", {"details": "Ship it"})
        expect(page.get_by_role("button", name="Approve")).to_be_visible()
        expect(page.locator("#inbox-count")).to_have_text("1")

    def test_an_approver_is_warned_of_characters_that_reorder_text(self):
        self.user.start("ask-approval", {"details": "Pay \u202e9\u200b00"})
        request = self.open("inbox").locator(".approval")
        expect(request.get_by_text("This request contains invisible characters")).to_be_visible()
        expect(request.locator("pre")).to_contain_text(r"Pay \u202e9\u200b00")

    def test_the_latest_notifications_resume_and_are_marked_as_read(self):
        self.subscribe("memo")
        page = self.open("inbox")
        titles = page.get_by_role("list", name="Notifications").locator(".title")
        self.user.start("announce", {"topic": "memo", "count": 3})
        expect(titles).to_have_text(["Number 3", "Number 2", "Number 1"])
        page.get_by_role("button", name="Mark as read: Number 2").click()
        expect(page.get_by_text("2 unread")).to_be_visible()
        page.reload()
        expect(page.locator(".unread .title")).to_have_text(["Number 3", "Number 1"])
        self.stop_gateway(page, signal.SIGKILL)
        expect(page.locator("#connection")).to_have_text("● live")
        eventually("the gateway is ready", lambda: self.user.send("GET", "/health/ready")[0] == 200)
        self.user.start("announce", {"topic": "memo"})
        expect(titles).to_have_text(["Number 1", "Number 3", "Number 2", "Number 1"])
        self.user.start("announce", {"topic": "memo", "count": 52})
        latest = [f"Number {number}" for number in range(52, 2, -1)]
        expect(titles).to_have_text(latest)
        page.reload()
        expect(titles).to_have_text(latest)
        page.get_by_role("button", name="Mark all as read").click()
        expect(page.locator(".unread")).to_have_count(0)
        assert self.session()["inbox"]["unread"] == 0

    def test_subscriptions_are_added_and_deleted(self):
        page = self.open("subscriptions")
        page.get_by_label("Topics").fill("approval.misspelled")
        page.keyboard.press("Enter")
        expect(page.locator("#alert")).to_contain_text("approval.misspelled")
        page.get_by_label("Topics").fill("memo, order.*")
        page.get_by_label("Webhook URL").fill("https://example.com/hook")
        page.get_by_role("button", name="Subscribe").click()
        expect(page.get_by_role("dialog")).to_contain_text("whsec_")
        self.check_appearance(page, "secret")
        page.get_by_role("button", name="Close").click()
        expect(page.get_by_role("list", name="Subscriptions")).to_contain_text("https://example.com/hook")
        expect(page.locator("body")).not_to_contain_text("whsec_")
        assert [one["topics"] for one in self.session()["subscriptions"]] == [["memo", "order.*"]]
        page.get_by_role("button", name="Delete memo").click()
        page.get_by_role("dialog").get_by_role("button", name="Delete").click()
        expect(page.get_by_text("No subscriptions.")).to_be_visible()

    def test_a_link_code_is_shown_and_an_account_is_unlinked(self):
        # Linking needs a Discord server, so the session's responses are scripted.
        session = self.session() | {"identities": ["discord:42"]}

        def unlink(route):
            if route.request.method == "DELETE":
                session["identities"] = []
            route.fulfill(status=204)

        def prepare(page):
            page.route("**/v1/me", lambda route: route.fulfill(json=session))
            page.route("**/v1/me/identities/discord%3A42", unlink)

        page = self.open("subscriptions", prepare=prepare)
        with page.expect_response("**/link-codes") as response:
            page.get_by_role("button", name="Create link code").click()
        expect(page.get_by_role("dialog")).to_contain_text(response.value.json()["code"])
        expect(page.get_by_role("dialog")).to_contain_text("/link")
        page.get_by_role("button", name="Close").click()
        page.get_by_role("button", name="Unlink discord:42").click()
        page.get_by_role("dialog").get_by_role("button", name="Unlink").click()
        expect(page.get_by_text("No linked accounts.")).to_be_visible()

    def test_a_full_inbox_on_every_screen(self):
        self.subscribe("approval.*", "memo")
        self.subscribe("order.*", url="https://example.com/" + "long" * 20)
        self.user.start("announce", {"topic": "memo", "count": 2})
        self.user.start("ask-approval", {"details": "Ship it"})
        eventually("the notifications arrive", lambda: self.session()["inbox"]["unread"] == 3)
        self.user.send("POST", "/v1/me/notifications/read", {"through": 1})
        for width, scheme in [(1280, "light"), (360, "dark")]:
            page = self.open("inbox", width=width, scheme=scheme)
            expect(page.get_by_text("2 unread")).to_be_visible()
            self.check_appearance(page, f"full-inbox-{width}")
            page.get_by_role("link", name="Subscriptions").click()
            expect(page.get_by_role("list", name="Subscriptions")).to_contain_text("longlong")
            self.check_appearance(page, f"full-subscriptions-{width}")

    # The connection

    def test_the_key_is_requested_at_the_start_and_after_it_is_revoked(self):
        # Without polling, only the WebSocket's close code can reveal that the key was revoked.
        page = self.open("subscriptions", key="", prepare=lambda page: page.add_init_script(NO_POLLING))
        other = self.new_user()
        other.send("POST", "/v1/me/subscriptions", {"topics": ["other.topic"]})
        page.get_by_role("textbox", name="API key").fill(self.user.key)
        page.keyboard.press("Enter")
        expect(page.locator("#connection")).to_have_text("● live")
        expect(page.get_by_text("No subscriptions.")).to_be_visible()
        self.user.revoke()
        page.get_by_role("textbox", name="API key").fill(other.key)
        page.keyboard.press("Enter")
        expect(page.locator("#connection")).to_have_text("● live")
        expect(page.get_by_text("other.topic")).to_be_visible()

    def test_a_key_without_the_scope_stops_reconnecting(self):
        page = self.open("inbox", key=self.new_user("grains:call").key)
        expect(page.locator("#connection")).to_contain_text("does not have the scope")
        attempts = len(self.sockets)
        page.wait_for_timeout(3_000)
        assert len(self.sockets) == attempts

    def test_a_proxy_that_blocks_websockets_is_reported(self):
        # The gateway refuses this upgrade, as a proxy would, and still serves HTTP requests.
        script = """window.suffix = '-blocked';
          WebSocket = class extends WebSocket { constructor(url, names) { super(url + suffix, names); } }"""
        page = self.open("agents", prepare=lambda page: page.add_init_script(script), width=360)
        expect(page.locator("#connection")).to_contain_text("proxy")
        self.say(page, "say 2")
        expect(page.get_by_role("alert").filter(has_text="proxy")).to_be_visible()
        expect(page.get_by_label("Message")).to_have_value("say 2")
        self.check_appearance(page, "blocked")
        page.evaluate("suffix = ''")
        expect(page.locator("#connection")).to_have_text("● live", timeout=40_000)
        self.say(page, "say 2")
        expect(page.locator(".message")).to_have_text(["say 2", words(2)])

    def test_a_hidden_tab_sends_no_requests(self):
        page = self.open("agents")
        self.say(page, "say 100")
        expect(page.get_by_text("word0 word1")).to_be_visible()
        with self.sockets[0].expect_event("close"):
            page.evaluate(SET_HIDDEN, True)
        requests = []
        page.on("request", lambda request: requests.append(request.url))
        page.wait_for_timeout(6_000)
        assert (requests, len(self.sockets)) == ([], 1)
        page.evaluate(SET_HIDDEN, False)
        self.say(page, "say 2")
        expect(page.locator(".message")).to_have_text(["say 100", words(100), "say 2", words(2)])
