"""The pages on configuration and logs agree with the code."""

import re
from pathlib import Path

from kvshim.config.flag_tables import BY_NAME
from kvshim.logs import LogEvent
from tests.config.reference import PAGE, rendered

LOGS = Path(__file__).parents[2] / "docs" / "logs.md"


def test_configuration_page_has_the_present_flag_tables():
    page = PAGE.read_text(encoding="utf-8")
    assert rendered(page) == page, "run: python -m tests.config.reference"


def test_configuration_page_names_every_flag():
    page = PAGE.read_text(encoding="utf-8")
    missing = [name for name in BY_NAME if f"`--{name}`" not in page]
    assert missing == []


def test_logs_page_lists_exactly_the_log_events():
    found = re.findall(r"^\| `([^`]+)` \| (\w+) \|", LOGS.read_text(encoding="utf-8"), re.M)
    rows = [(text, level) for text, level in found if text != "msg"]
    listed = [text for text, _ in rows]
    assert sorted(listed) == sorted(event.value for event in LogEvent)
    assert {level for _, level in rows} <= {"debug", "info", "warn", "error"}
