"""One `kvshim ui` on a stopped store, for all tests that only ask it."""

import pytest

from tests.inspection.ui.support import running_ui, write_shop


@pytest.fixture(scope="session")
def shop(tmp_path_factory):
    return write_shop(tmp_path_factory.mktemp("ui") / "my data")


@pytest.fixture(scope="session")
def ui(shop):
    remote = {"SSH_CONNECTION": "192.0.2.9 50000 192.0.2.1 2222", "SUDO_USER": "operator"}
    with running_ui(shop.parent, "--data-dir", shop, environment=remote) as running:
        yield running
