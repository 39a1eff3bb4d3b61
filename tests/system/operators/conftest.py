"""Options for the duration of the operators' tests. `make test-all` runs the short form.

`pytest tests/system/operators --operators-seconds 600` is the long form: it tries seed after seed,
and shortens what fails. `KVSHIM_OPERATORS_SECONDS` does the same for `pytest tests`, which loads
this file too late for options.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

SETUP_SECONDS_MAX = 300.0


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("operators")
    group.addoption("--operators-seconds", type=float, help="how long each kind of cluster suffers")
    group.addoption("--operators-steps", help='take these steps instead: "kill a, start a"')


def _seconds(config: pytest.Config) -> float:
    asked = config.getoption("--operators-seconds", None)
    return float(asked or os.environ.get("KVSHIM_OPERATORS_SECONDS") or 0.0)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.timeout(_seconds(config) + SETUP_SECONDS_MAX))
            if not item.get_closest_marker("long"):
                item.add_marker(pytest.mark.nightly(part="clusters"))


@pytest.fixture
def operators_seconds(pytestconfig: pytest.Config) -> float:
    """0 for the short form."""
    return _seconds(pytestconfig)
