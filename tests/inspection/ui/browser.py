"""Debian's Chromium on the page, driven by Playwright. No browser is downloaded."""

import shutil
from contextlib import contextmanager

import pytest

CHROMIUM = shutil.which("chromium")
WAIT_MS = 60_000
ROWS = "#changes .change"

IN_BROWSER = [
    pytest.mark.nightly(part="users"),
    pytest.mark.skipif(CHROMIUM is None, reason="needs chromium"),
    pytest.mark.timeout(300),
]


@contextmanager
def chromium(*flags):
    from playwright.sync_api import expect, sync_playwright

    expect.set_options(timeout=WAIT_MS)
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=CHROMIUM, args=flags) as it,
    ):
        yield it


def new_page(browser, **options):
    """A page with storage of its own."""
    usual = {"viewport": {"width": 1440, "height": 900}, "timezone_id": "UTC"}
    context = browser.new_context(**usual | options)
    context.set_default_timeout(WAIT_MS)
    return context.new_page()


def settle(page):
    """Wait until every part shows its answer."""
    page.wait_for_selector("body:has(#timeline > *):has(#health > *):not(:has([aria-busy]))")


def sign_in(page, ui, query=""):
    page.goto(f"{ui.url}{query}#{ui.token}")
    settle(page)
