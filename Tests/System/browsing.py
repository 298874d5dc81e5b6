"""A browser for the tests of the web UI."""

import os
import pathlib
import re

import pytest
from cases import ClusterCase
from playwright.sync_api import expect, sync_playwright

CHROMIUM = "/usr/bin/chromium-headless-shell"


class BrowserCase(ClusterCase):
    """Gives the tests of a class one browser."""

    # Playwright's event loop prevents `asyncio.run` in this thread, so it must not outlive the class.
    @pytest.fixture(scope="class")
    @classmethod
    def chromium(cls):
        expect.set_options(timeout=30_000)
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"])
            yield browser
            browser.close()

    @pytest.fixture(autouse=True)
    def attach_browser(self, attach_cluster, chromium):
        self.browser = chromium
        self.problems = []


class PageCase(BrowserCase):
    """Opens `page` for each test. A test fails if a page logs an error or contacts another host."""

    @pytest.fixture(autouse=True)
    def open_page(self, attach_browser):
        self.gateway = self.cluster.gateway
        self.page = self.open()
        yield
        self.page.context.close()
        assert self.problems == []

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
