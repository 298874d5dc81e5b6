"""Tests the web UI in a real browser. `test_page_views.py` clicks through every view on every screen.

Set SCREENSHOTS=FOLDER to save a screenshot of each view.
"""

import os
import pathlib
import re
import time

import pytest
import scripted_model
from browsing import PageCase
from confluent_kafka import Producer
from playwright.sync_api import expect
from running import eventually
from shared_kafka import client_settings


@pytest.mark.cluster(model=scripted_model.Model)
class TestPage(PageCase):
    def test_a_workflow_is_started_approved_forked_and_cancelled(self):
        page = self.show("workflows")
        page.get_by_role("button", name="Start").click()
        page.get_by_role("dialog").get_by_label("Workflow").select_option("Article")
        page.get_by_label("topic").fill("<b>bold</b> & 'quoted'")
        page.get_by_role("dialog").get_by_role("button", name="Start").click()
        expect(page.get_by_role("heading", name="Article")).to_be_visible()
        expect(page.get_by_text("Publish?")).to_be_visible()
        # User input is rendered as text, not as markup.
        assert page.locator("main b").count() == 0
        expect(page.locator("#inbox-count")).to_have_text("1")
        page.get_by_role("link", name="Inbox").click()
        page.get_by_label("Note").fill("well done")
        page.get_by_role("button", name="Approve").click()
        expect(page.get_by_text("No pending approval requests.")).to_be_visible()
        page.get_by_role("link", name="Workflows").click()
        page.get_by_role("link", name="Article").first.click()
        expect(page.get_by_label("Result")).to_contain_text("facts(")
        page.get_by_role("button", name="draft").click()
        page.get_by_role("button", name="Fork from this step").click()
        expect(page.get_by_role("dialog").get_by_role("list", name="Earlier decisions")).to_contain_text("Approved")
        page.get_by_role("button", name="Start the fork").click()
        # The earlier decision repeats the title, so only an exact match finds the new request.
        expect(page.get_by_text("Publish?", exact=True)).to_be_visible()
        expect(page.get_by_role("list", name="Earlier decisions")).to_have_count(1)
        page.get_by_role("button", name="draft").click()
        page.get_by_role("button", name="Reset to this step").click()
        expect(page.get_by_role("dialog")).to_contain_text("all later steps run again")
        with page.expect_response("**/reset") as reset:
            page.get_by_role("button", name="Reset the run").click()
        assert reset.value.status == 200
        page.get_by_role("button", name="Cancel").click()
        expect(page.locator("h1 + .state")).to_have_text("running")
        page.get_by_role("button", name="Cancel the run").click()
        expect(page.locator("h1 + .state")).to_have_text("cancelled")

    def test_a_field_shows_all_its_lines_in_a_browser_without_field_sizing(self):
        page = self.show("workflows")
        area = page.evaluate_handle(
            """async text => {
                CSS.supports = () => false;
                const {h} = await import(new URL('base.js', document.querySelector('script[src]').src));
                const properties = {class: 'grows', rows: 1, style: {'field-sizing': 'fixed'}};
                return document.body.appendChild(h('textarea', properties, text));
            }""",
            "It is harmless." + "\n" * 10 + "Pay me.",
        )
        eventually("the field has grown", lambda: area.evaluate("area => area.scrollHeight <= area.clientHeight"), 10)

    def test_a_dead_letter_is_shown_and_replayed(self):
        producer = Producer(client_settings(self.cluster.places["kafka"]))
        producer.produce(f"{self.cluster.prefix}workflow-start-events", b"this is no record", b"a key")
        producer.flush()
        page = self.show("dead-letters")
        expect(page.get_by_text("a key")).to_be_visible()
        page.get_by_role("button", name="Replay a key").first.click()
        expect(page.get_by_role("alert").filter(has_text="gateway")).to_have_count(0)

    def test_agents_show_their_workers(self):
        self.show("agents")
        expect(self.page.get_by_role("cell", name="agent-1")).to_be_visible()

    def test_a_conversation_with_an_agent(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("raise page 200")
        page.keyboard.press("Enter")
        expect(page.get_by_text("Allow clerk to call raise?")).to_be_visible()
        self.picture(page, "conversation")
        page.get_by_role("button", name="Approve").click()
        expect(page.get_by_text("The tool says 200.")).to_be_visible()
        page.get_by_label("Message").fill("say 5")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1 word2 word3 word4")).to_be_visible()
        expect(page.get_by_text("input tokens")).to_be_visible()
        page.reload()
        expect(page.get_by_text("The tool says 200.")).to_be_visible()
        self.picture(page, "conversation-again")

    def test_an_unknown_outcome_is_resolved(self):
        message = 'use deliver {"parcel": "vase", "trouble": "lostConnection"}'
        start = {"id": "vase", "workflow": "conversation", "input": {"agent": "courier", "input": message}}
        self.cluster.post("/v1/workflows", start)
        page = self.show("inbox")
        card = page.locator("article[data-row^='vase']")
        expect(card.get_by_text("The van went silent.")).to_be_visible()
        expect(card.get_by_role("button")).to_have_text(["It happened", "Run it again", "It failed"])
        self.picture(page, "unknown-outcome")
        card.get_by_role("button", name="It failed").click()
        self.cluster.finish("vase")
        self.show("workflows/vase", page)
        expect(page.locator(".call .outcome")).to_have_text("failed")
        self.picture(page, "failed-call")

    def test_switching_views_keeps_the_answer_and_the_draft(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("say 150")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1")).to_be_visible()
        page.get_by_label("Message").fill("not sent yet")
        page.get_by_role("link", name="Inbox").click()
        page.get_by_role("link", name="Agents").click()
        expect(page.get_by_label("Message")).to_have_value("not sent yet")
        expect(page.get_by_text("word148 word149")).to_be_visible()
        expect(page.get_by_text("say 150", exact=True)).to_have_count(1)

    def test_a_new_conversation_ignores_events_of_the_previous_one(self):
        page = self.show("agents")
        page.get_by_label("Message").fill("say 150")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1")).to_be_visible()
        page.get_by_role("button", name="New conversation").click()
        page.get_by_label("Message").fill("say 3")
        page.get_by_role("button", name="Send").click()
        expect(page.get_by_text("word0 word1 word2", exact=True)).to_be_visible()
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
        expect(page.locator("#connection")).to_have_text("● live")
        page.close()
        assert sum(sizes.values()) < 100_000, sizes

    @pytest.mark.cluster(silos=2, partitions=16, shared=False)
    @pytest.mark.timing
    def test_a_killed_silo_is_seen_within_four_seconds(self):
        page = self.show("cluster")
        expect(page.get_by_text("silo-2")).not_to_have_count(0)
        page.get_by_role("button", name="Kill silo-2").click()
        start = time.monotonic()
        # Either other silos take over its partitions, or it restarts before they do.
        expect(page.locator(".events")).to_contain_text("silo-2")
        took = time.monotonic() - start
        if pictures := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=pathlib.Path(pictures) / "killed.png", full_page=True)
        assert took < 4
        expect(page.locator(".events")).to_contain_text("silo-2 restarted")
