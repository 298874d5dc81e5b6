"""Clicks through every view of the web UI in both colour schemes and at two widths, and runs the first-run sample.

Set SCREENSHOTS=FOLDER to save a screenshot of each view.
"""

import base64
import json
import pathlib
import re

import pytest
import scripted_model
from axe_playwright_python.sync_playwright import Axe
from browsing import PageCase
from confluent_kafka import Producer
from playwright.sync_api import expect
from running import BINARY, eventually
from shared_kafka import client_settings

PICTURE = base64.b64decode(
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="
)
MARKDOWN = """## Plan

1. **Check** the `order`
2. See [the shop](https://example.com)

| Item | Price |
|---|---|
| Tea | 3 |"""
PAYLOADS = [
    "<script>window.isHacked = 1</script>",
    "<img src=x onerror='window.isHacked = 1'>",
    "<svg onload='window.isHacked = 1'><a xlink:href='javascript:window.isHacked = 1'>x</a></svg>",
    "\"><iframe srcdoc='<script>parent.isHacked = 1</script>'></iframe>",
    "</textarea></pre><details open ontoggle='window.isHacked = 1'>",
    "<math><mtext><table><mglyph><style><!--</style><img title='--><img src=x onerror=window.isHacked=1>'>",
    "<link rel=stylesheet href=//evil.example/a.css><meta http-equiv=refresh content='0;url=//evil.example'>",
    "<form action=//evil.example><button formaction='javascript:window.isHacked = 1'>x</button></form>",
    "[a](javascript:window.isHacked=1) [b](JaVaScRiPt&#58;window.isHacked=1) [c](<\tjavascript:window.isHacked=1>)",
    "[d](data:text/html;base64,PHNjcmlwdD4=) [e](vbscript:x) [f](//evil.example) <javascript:window.isHacked=1>",
    "[g][ref]\n\n[ref]: javascript:window.isHacked=1",
    '[h](https://example.com/"onmouseover="window.isHacked=1)',
    "![tracker](https://evil.example/pixel.png) ![inline](data:image/svg+xml,%3Csvg%20onload=alert(1)%3E)",
    '```"><img src=x onerror=window.isHacked=1>\n<b>code</b>\n```',
    "| <img src=x onerror=window.isHacked=1> |\n|---|\n| {{constructor.constructor('window.isHacked=1')()}} |",
]
ACTIVE_CONTENT = """() => [...document.querySelectorAll('main *, dialog *')].filter(element =>
  /^(script|iframe|img|math|style|link|meta|object|embed|b)$/.test(element.localName)
  || [...element.attributes].some(({name}) => /^on|action$|^src/.test(name))
  || element.localName === 'a' && !/^(#\\/|https:\\/\\/)/.test(element.getAttribute('href'))
).map(element => element.outerHTML.slice(0, 200))"""


class ViewModel(scripted_model.Model):
    """Repeats the text after `echo`, with reasoning. Generous instructions double the amount of `raise`."""

    def script(self, messages):
        text = messages[-1]["content"]
        if not isinstance(text, str):
            return ["A picture."], None
        if messages[-1]["role"] == "user" and text.startswith("echo "):
            return [text[5:]], None
        words, call = super().script(messages)
        if call and call["name"] == "raise" and "generous" in messages[0]["content"]:
            arguments = json.loads(call["arguments"])
            call["arguments"] = json.dumps(arguments | {"amount": arguments["amount"] * 2})
        return words, call

    def piece(self, delta, reason=None):
        if delta.get("content", "").startswith("## Plan"):
            super().piece({"reasoning_content": "A list fits best."})
        super().piece(delta, reason)


class ViewCase(PageCase):
    axe = Axe()

    def check(self, page, name):
        """Checks the accessibility and the width of what the page shows now."""
        expect(page.locator("#connection")).to_have_text("● live")
        self.picture(page, name)
        assert page.evaluate("document.documentElement.scrollWidth - innerWidth") <= 0, f"{name} scrolls sideways."
        found = self.axe.run(page)
        assert found.violations_count == 0, f"{name}: {found.generate_report()}"

    def go(self, page, title):
        page.get_by_role("navigation").get_by_role("link", name=title).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(title)

    def press(self, page, name, **options):
        page.get_by_role("button", name=name, **options).click()

    def confirm(self, page, name):
        page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()
        expect(page.get_by_role("dialog")).to_have_count(0)


@pytest.mark.slow
@pytest.mark.cluster(model=ViewModel, settings={"agent.prices": "*=300/1200"})
class TestViews(ViewCase):
    def say(self, page, text):
        expect(page.get_by_role("button", name="Send")).to_be_enabled()
        page.get_by_label("Message", exact=True).fill(text)
        self.press(page, "Send")

    def test_every_view_on_every_screen(self):
        producer = Producer(client_settings(self.cluster.places["kafka"]))
        producer.produce(f"{self.cluster.prefix}workflow-start-events", b"this is no record", b"a key")
        producer.flush()
        for scheme, width in [("light", 1280), ("dark", 360), ("dark", 1280), ("light", 360)]:
            page, name = self.open(width, scheme), f"{scheme}-{width}"
            self.cleanup.callback(page.context.close)
            for tour in (
                self.chat,
                self.approve,
                self.inspect,
                self.evaluate,
                self.remember,
                self.search,
                self.operate,
            ):
                tour(page, name, lambda view, page=page, name=name: self.check(page, f"{view}-{name}"))
            page.goto("about:blank")

    def chat(self, page, name, check):
        self.go(page, "Agents")
        self.say(page, f"echo {name}\n\nHello")
        expect(page.locator(".message.assistant")).to_contain_text("Hello")
        self.say(page, f"echo {MARKDOWN}")
        expect(page.locator(".message.assistant ol strong")).to_have_text("Check")
        expect(page.locator(".message.assistant td")).to_have_text(["Tea", "3"])
        expect(page.get_by_text("A list fits best.")).to_be_hidden()
        page.get_by_text("Reasoning").click()
        expect(page.get_by_text("A list fits best.")).to_be_visible()
        with page.expect_file_chooser() as chooser:
            self.press(page, "Attach a file")
        chooser.value.set_files({"name": "dot.png", "mimeType": "image/png", "buffer": PICTURE})
        expect(page.get_by_role("button", name="Remove dot.png")).to_be_visible()
        self.say(page, "What is this?")
        expect(page.get_by_role("img", name="Preview of dot.png")).to_be_visible()
        expect(page.get_by_text("A picture.")).to_be_visible()
        with page.expect_download() as download:
            self.press(page, "dot.png")
        assert pathlib.Path(download.value.path()).read_bytes() == PICTURE
        self.press(page, "Pause raise")
        self.confirm(page, "Pause")
        expect(page.locator(".state.paused")).to_be_visible()
        check("agents")
        self.press(page, "Resume raise")
        expect(page.locator(".state.paused")).to_have_count(0)
        self.say(page, f"raise {name} 200")
        expect(page.get_by_text("Allow clerk to call raise?")).to_be_visible()

    def approve(self, page, name, check):
        self.go(page, "Inbox")
        expect(page.get_by_role("group", name="Adds to a counter.")).to_be_visible()
        expect(page.locator("article .message.user").last).to_have_text(f"raise {name} 200")
        check("inbox")
        page.get_by_label("amount").fill("150")
        self.press(page, "Approve")
        expect(page.get_by_text("No pending approval requests.")).to_be_visible()

    def inspect(self, page, name, check):
        self.go(page, "Conversations")
        page.get_by_label("First message or ID").fill(f"ECHO {name}")
        self.press(page, "Search")
        expect(page.locator("tbody tr")).to_have_count(1)
        expect(page.locator("tbody tr")).to_contain_text(re.compile(r"clerk.*0\.\d+"))
        check("conversations")
        page.get_by_role("link", name=f"echo {name}").click()
        expect(page.get_by_text("The tool says 150.")).to_be_visible()
        self.press(page, "model call 4")
        expect(page.get_by_text("You are a clerk who looks after counters.")).to_be_visible()
        check("inspector")

    def evaluate(self, page, name, check):
        self.press(page, "Edit and replay this turn")
        page.get_by_label("Instructions").fill("Be generous.")
        check("replay-dialog")
        self.confirm(page, "Replay")
        expect(page.get_by_text(f"added: raise {name}/400")).to_be_visible()
        check("evaluation")
        assert self.cluster.post(f"/v1/grains/counter/{name}/Read", {}) == 150
        self.go(page, "Evaluations")
        expect(page.locator("tbody tr").first).to_contain_text("raise: 1 more")
        check("evaluations")
        self.press(page, "New evaluation")
        page.get_by_role("dialog").get_by_role("combobox").select_option("clerk")
        page.get_by_label("Latest conversations").fill("1")
        self.confirm(page, "Start")
        expect(page.get_by_text("No side effect differs.")).to_be_visible()
        expect(page.locator("article .state.same")).to_have_count(4)

    def remember(self, page, name, check):
        self.go(page, "Memory")
        page.get_by_label("Whose memories").select_option("tenant")
        expect(page).to_have_url(re.compile("scope=tenant"))
        self.press(page, "Add a memory")
        page.get_by_label("Text").fill("The shop opens at 9.")
        self.confirm(page, "Save")
        self.press(page, "Edit: The shop opens at 9.")
        page.get_by_role("dialog").get_by_role("textbox").fill("The shop opens at 10.")
        self.confirm(page, "Save")
        expect(page.get_by_role("list", name="Memories")).to_contain_text("opens at 10.")
        check("memory")
        self.press(page, "Delete: The shop opens at 10.")
        self.confirm(page, "Delete")
        expect(page.get_by_text("There are no memories.")).to_be_visible()

    def add_document(self, page, text):
        self.go(page, "Knowledge")
        self.press(page, "Add documents")
        page.get_by_label("Collection name").fill("handbook")
        page.get_by_label("Text or Markdown files").set_input_files(
            {"name": "returns.md", "mimeType": "text/markdown", "buffer": text.encode()}
        )
        self.confirm(page, "Add")
        page.get_by_label("Question").fill("returns")
        self.press(page, "Search")

    def search(self, page, name, check):
        self.add_document(page, f"# Returns\n\nReturns are free in {name}.")
        expect(page.get_by_text(f"Returns are free in {name}.")).to_be_visible()
        check("knowledge")

    def operate(self, page, name, check):
        self.go(page, "Schedules")
        self.press(page, "New schedule")
        page.get_by_role("dialog").get_by_role("combobox").first.select_option("Article")
        page.get_by_label("topic").fill("News")
        page.get_by_label("Times").fill("0 8 29 2 *")
        self.confirm(page, "Create")
        expect(page.locator("tbody tr")).to_contain_text("0 8 29 2 *")
        check("schedules")
        self.press(page, re.compile("^End "))
        self.confirm(page, "End the schedule")
        expect(page.get_by_text("There are no active schedules.")).to_be_visible()
        self.go(page, "Subscriptions")
        page.get_by_label("Topics").fill("workflow.failed")
        self.press(page, "Subscribe")
        expect(page.get_by_role("list", name="Subscriptions")).to_be_visible()
        check("subscriptions")
        self.press(page, "Delete workflow.failed")
        self.confirm(page, "Delete")
        expect(page.get_by_text("No subscriptions.")).to_be_visible()
        for title, content in [
            ("Workflows", "tbody tr"),
            ("Cluster", ".ring"),
            ("Dead letters", "tbody tr"),
            ("Overview", ".chart:last-child rect:not(.column)"),
        ]:
            self.go(page, title)
            expect(page.locator(content).first).to_be_visible()
            check(title.lower().replace(" ", "-"))

    def test_script_injection_is_harmless(self):
        # The content security policy would hide a mistake in the page's own code, so this test turns it off.
        context = self.browser.new_context(bypass_csp=True)
        self.cleanup.callback(context.close)
        page, everything = context.new_page(), "\n\n".join(PAYLOADS)
        page.on("request", self.check_host)
        page.on("pageerror", lambda error: self.problems.append(str(error)))

        def assert_harmless(evidence="isHacked"):
            expect(page.locator("main")).to_contain_text(evidence)
            assert (page.evaluate(ACTIVE_CONTENT), page.evaluate("window.isHacked")) == ([], None)

        self.show("agents", page)
        for number, payload in enumerate(PAYLOADS, 1):
            self.say(page, f"echo {payload}")
            expect(page.locator(".message.assistant.markdown")).to_have_count(number)
        assert_harmless("Image: tracker")
        self.say(page, "use raise " + json.dumps({"counter": " ".join(PAYLOADS[:5]), "amount": 500}))
        expect(page.get_by_text("Allow clerk to call raise?")).to_be_visible()
        self.go(page, "Inbox")
        assert_harmless("use raise")
        page.get_by_label("Note").fill(PAYLOADS[1])
        self.press(page, "Reject")
        expect(page.get_by_text("No pending approval requests.")).to_be_visible()
        self.go(page, "Conversations")
        assert_harmless()
        page.get_by_role("link", name="isHacked").click()
        self.press(page, "model call 17")
        assert_harmless("You are a clerk")
        self.press(page, "Edit and replay this turn")
        page.get_by_role("dialog").get_by_label("Message").fill(f"echo {everything}")
        self.confirm(page, "Replay")
        assert_harmless("Image: tracker")
        memory = self.cluster.post("/v1/me/memories", {"text": everything})
        self.go(page, "Memory")
        assert_harmless(memory["text"][:20])
        self.add_document(page, f"# Returns {PAYLOADS[1]}\n\n{everything}")
        assert_harmless()
        self.cluster.post(
            "/v1/workflows", {"workflow": "Tagged", "id": PAYLOADS[1], "input": {"attributes": {"agent": PAYLOADS[1]}}}
        )
        self.go(page, "Workflows")
        page.get_by_role("link", name="Tagged").click()
        assert_harmless("Result")


@pytest.mark.cluster(binary=pathlib.Path(BINARY).with_name("orchestra"), silos=2, partitions=8, shared=False)
class TestSample(ViewCase):
    def test_the_sample_survives_a_killed_silo_and_is_forked(self):
        page = self.page
        expect(page.get_by_text("scripted model")).to_be_visible()
        self.check(page, "first-run")
        self.press(page, "Run the sample")
        expect(page.get_by_text("Allow sample.refunds to call sampleRefund?")).to_be_visible()
        expect(page.get_by_text("The amount to refund, in cents.")).to_be_visible()
        self.check(page, "sample-approval")
        before = self.cluster.pids()["silo-1"]
        self.press(page, "Kill silo-1")
        eventually("the silo restarts", lambda: self.cluster.pids().get("silo-1", before) != before)
        page.get_by_label("cents").fill("9900")
        eventually("the approval is accepted", lambda: self.approve(page), 90)
        expect(page.get_by_label("Result").locator("strong")).to_contain_text("We have refunded 99.00 for order")
        expect(page.get_by_role("button", name=re.compile(r"^model \d"))).to_have_count(6)
        page.get_by_role("button", name="model 1").first.click()
        expect(page.get_by_text("scripted (not a real model)")).to_be_visible()
        expect(page.get_by_role("heading", name="Response")).to_be_visible()
        self.check(page, "sample-done")
        page.get_by_role("button", name="Child steps").last.click()
        expect(page.get_by_role("button", name=re.compile(r"^model \d"))).to_have_count(5)
        original = page.url
        self.press(page, "write the reply")
        self.press(page, "Edit the input and fork")
        self.confirm(page, "Fork")
        expect(page).not_to_have_url(original)
        # The fork has another order number, so it needs its own approval.
        expect(page.get_by_label("cents")).to_have_value("12900")

    def approve(self, page):
        """Presses the button, and returns whether the decision has arrived."""
        with page.expect_response("**/v1/approvals/*") as response:
            self.press(page, "Approve")
        return response.value.status in (200, 409)
