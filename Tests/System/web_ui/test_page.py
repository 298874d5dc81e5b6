"""Tests the web UI in a real browser. `test_page_views.py` clicks through every view on every screen.

Set SCREENSHOTS=FOLDER to save a screenshot of each view.
"""

import os
import pathlib
import re
import time
import unittest

import scripted_model
from confluent_kafka import Producer
from playwright.sync_api import expect, sync_playwright
from running import Cluster
from shared_kafka import client_settings

CHROMIUM = "/usr/bin/chromium-headless-shell"


class PageTestCase(unittest.TestCase):
    @classmethod
    def start_cluster(cls):
        os.environ.update(OPENAI_BASE_URL=scripted_model.serve() + "/v1", OPENAI_API_KEY="none")
        return Cluster()

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.start_cluster()
        cls.gateway = cls.cluster.gateway
        cls.playwright = sync_playwright().start()
        cls.browser = cls.playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])

    @classmethod
    def tearDownClass(cls):
        cls.browser.close()
        cls.playwright.stop()
        cls.cluster.stop()

    def setUp(self):
        self.problems = []
        self.page = self.open()

    def tearDown(self):
        self.page.context.close()
        self.assertEqual(self.problems, [])

    def open(self, width=1280, scheme="light"):
        context = self.browser.new_context(viewport={"width": width, "height": 900}, color_scheme=scheme)
        page = context.new_page()
        page.on("console", self.check_console)
        page.on("pageerror", lambda error: self.problems.append(str(error)))
        page.on("request", self.check_host)
        page.goto(self.gateway)
        return page

    def check_console(self, entry):
        # The browser logs each response with 503 or 504, which a gateway sends during a failover. The views retry them.
        if entry.type == "error" and not re.search("responded with a status of 50[34]", entry.text):
            self.problems.append(entry.text)

    def check_host(self, request):
        if not request.url.startswith((self.gateway, "data:")):
            self.problems.append(f"a request to {request.url}")

    def show(self, path, page=None):
        page = page or self.page
        page.goto(f"{self.gateway}/#/{path}")
        return page

    def picture(self, page, name):
        if folder := os.environ.get("SCREENSHOTS"):
            page.evaluate("scrollTo(0, 0)")
            page.screenshot(path=pathlib.Path(folder) / f"{name}.png", full_page=True)


class PageTests(PageTestCase):
    def test_a_workflow_is_started_approved_forked_and_cancelled(self):
        page = self.show("workflows")
        page.get_by_role("button", name="Start").click()
        page.get_by_role("dialog").get_by_label("Workflow").select_option("Article")
        page.get_by_label("topic").fill("<b>bold</b> & 'quoted'")
        page.get_by_role("dialog").get_by_role("button", name="Start").click()
        expect(page.get_by_role("heading", name="Article")).to_be_visible()
        expect(page.get_by_text("Publish?")).to_be_visible(timeout=10_000)
        # User input is rendered as text, not as markup.
        self.assertEqual(page.locator("main b").count(), 0)
        expect(page.locator("#inbox-count")).to_have_text("1", timeout=10_000)
        page.get_by_role("link", name="Inbox").click()
        page.get_by_label("Note").fill("well done")
        page.get_by_role("button", name="Approve").click()
        expect(page.get_by_text("No pending approval requests.")).to_be_visible(timeout=10_000)
        page.get_by_role("link", name="Workflows").click()
        page.get_by_role("link", name="Article").first.click()
        expect(page.get_by_label("Result")).to_contain_text("facts(", timeout=10_000)
        page.get_by_role("button", name="draft").click()
        page.get_by_role("button", name="Fork from this step").click()
        # The earlier decision repeats the title, so only an exact match finds the new request.
        expect(page.get_by_text("Publish?", exact=True)).to_be_visible(timeout=10_000)
        expect(page.get_by_role("list", name="Earlier decisions")).to_have_count(1)
        page.get_by_role("button", name="draft").click()
        with page.expect_response("**/reset") as reset:
            page.get_by_role("button", name="Reset to this step").click()
        self.assertEqual(reset.value.status, 200)
        page.get_by_role("button", name="Cancel").click()
        expect(page.locator("h1 + .state")).to_have_text("cancelled", timeout=10_000)

    def test_a_dead_letter_is_shown_and_replayed(self):
        producer = Producer(client_settings(self.cluster.places["kafka"]))
        producer.produce(f"{self.cluster.prefix}workflow-start-events", b"this is no record", b"a key")
        producer.flush()
        page = self.show("dead-letters")
        expect(page.get_by_text("a key")).to_be_visible(timeout=15_000)
        page.get_by_role("button", name="Replay a key").first.click()
        expect(page.get_by_role("alert").filter(has_text="gateway")).to_have_count(0)

    def test_agents_show_their_workers(self):
        self.show("agents")
        expect(self.page.get_by_role("cell", name="agent-1")).to_be_visible(timeout=10_000)

    def test_a_conversation_with_an_agent(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("raise page 200")
        page.keyboard.press("Enter")
        expect(page.get_by_text("Allow clerk to call raise?")).to_be_visible(timeout=10_000)
        self.picture(page, "conversation")
        page.get_by_role("button", name="Approve").click()
        expect(page.get_by_text("The tool says 200.")).to_be_visible(timeout=10_000)
        page.get_by_label("Message").fill("say 5")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1 word2 word3 word4")).to_be_visible(timeout=10_000)
        expect(page.get_by_text("input tokens")).to_be_visible()
        page.reload()
        expect(page.get_by_text("The tool says 200.")).to_be_visible(timeout=10_000)
        self.picture(page, "conversation-again")

    def test_switching_views_keeps_the_answer_and_the_draft(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("say 150")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1")).to_be_visible(timeout=10_000)
        page.get_by_label("Message").fill("not sent yet")
        page.get_by_role("link", name="Inbox").click()
        page.get_by_role("link", name="Agents").click()
        expect(page.get_by_label("Message")).to_have_value("not sent yet")
        expect(page.get_by_text("word148 word149")).to_be_visible(timeout=15_000)
        expect(page.get_by_text("say 150", exact=True)).to_have_count(1)

    def test_a_new_conversation_ignores_events_of_the_previous_one(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("say 150")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1")).to_be_visible(timeout=10_000)
        page.get_by_role("button", name="New conversation").click()
        page.get_by_label("Message").fill("say 3")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1 word2", exact=True)).to_be_visible(timeout=10_000)
        expect(page.get_by_text("word149")).to_have_count(0)

    def test_keyboard_shortcuts_open_every_view(self):
        titles = "Overview Conversations Workflows Inbox Agents Evaluations Memory Knowledge Cluster".split()
        for key, title in enumerate(titles, 1):
            self.page.keyboard.press(str(key))
            expect(self.page.get_by_role("heading", level=1)).to_have_text(title)
        self.page.keyboard.press("?")
        expect(self.page.get_by_role("dialog")).to_contain_text("next row")

    def test_download_size_is_under_100_kb(self):
        sizes = {}
        page = self.browser.new_page()
        files = re.compile(r"^(?!.*/v1/)")
        page.on("response", lambda answer: files.match(answer.url) and sizes.update({answer.url: len(answer.body())}))
        page.goto(self.gateway)
        expect(page.locator("#connection")).to_have_text("● live", timeout=10_000)
        page.close()
        self.assertLess(sum(sizes.values()), 100_000, sizes)

    # The name makes this test run last, because it briefly kills a silo.

    def test_zz_a_killed_silo_is_seen_within_four_seconds(self):
        page = self.show("cluster")
        expect(page.get_by_text("silo-2")).not_to_have_count(0, timeout=10_000)
        page.get_by_role("button", name="Kill silo-2").click()
        start = time.monotonic()
        # Either other silos take over its partitions, or it restarts before they do.
        expect(page.locator(".events")).to_contain_text("silo-2", timeout=10_000)
        took = time.monotonic() - start
        if pictures := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=pathlib.Path(pictures) / "killed.png", full_page=True)
        self.assertLess(took, 4)
        expect(page.locator(".events")).to_contain_text("silo-2 restarted", timeout=20_000)


if __name__ == "__main__":
    unittest.main()
