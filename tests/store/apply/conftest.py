"""Every test of apply also checks the rules of docs/dev/threads.md."""

import pytest


@pytest.fixture(autouse=True)
def _checked(thread_rules: None) -> None:
    pass
