"""Writes which of the tiers' selections take each test. A pytest plugin, for test_tiers.py.

It reads a JSON list of `-m` expressions from the file `$TEST_LISTING`, and replaces it by the
expressions that match each collected test. Collecting once for each would take minutes.
"""

import json
import os
from pathlib import Path

import pytest
from _pytest.mark import MarkMatcher
from _pytest.mark.expression import Expression


def pytest_collection_finish(session: pytest.Session) -> None:
    path = Path(os.environ["TEST_LISTING"])
    expressions = {text: Expression.compile(text) for text in json.loads(path.read_text())}
    matches = {}
    for item in session.items:
        marks = MarkMatcher.from_markers(item.iter_markers())
        matches[item.nodeid] = [text for text, each in expressions.items() if each.evaluate(marks)]
    path.write_text(json.dumps(matches))
