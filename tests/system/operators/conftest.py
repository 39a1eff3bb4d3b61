"""`make test-long` runs the bad days that are marked `long`, and `make test-all` the others."""

from pathlib import Path

import pytest


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.timeout(300))
            if not item.get_closest_marker("long"):
                item.add_marker(pytest.mark.nightly(part="clusters"))
