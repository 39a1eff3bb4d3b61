"""One `kvshim ui` on a stopped store, for all tests that only ask it; and a browser."""

import pytest

from tests.inspection.ui.browser import chromium, new_page
from tests.inspection.ui.support import running_ui, write_shop


@pytest.fixture(scope="session")
def shop(tmp_path_factory):
    return write_shop(tmp_path_factory.mktemp("ui") / "my data")


@pytest.fixture(scope="session")
def ui(shop):
    remote = {"SSH_CONNECTION": "192.0.2.9 50000 192.0.2.1 2222", "SUDO_USER": "operator"}
    with running_ui(shop.parent, "--data-dir", shop, environment=remote) as running:
        yield running


@pytest.fixture(scope="module")
def expect():
    return pytest.importorskip("playwright.sync_api", reason="needs playwright").expect


@pytest.fixture(scope="module")
def browser(expect):
    with chromium() as running:
        yield running


@pytest.fixture
def page(browser):
    """The test fails for a script's error, a breach of the policy, or a request to another host."""
    page, problems = new_page(browser, permissions=["clipboard-read", "clipboard-write"]), []
    page.on("pageerror", lambda error: problems.append(str(error)))
    page.on("console", lambda line: "Failed to load" in line.text or problems.append(line.text))
    page.on("request", lambda it: it.url.startswith("http://127.0.0.1:") or problems.append(it.url))
    yield page
    page.context.close()
    assert problems == []


@pytest.fixture(scope="module")
def demo(tmp_path_factory):
    with running_ui(tmp_path_factory.mktemp("demo"), "--demo") as running:
        yield running
