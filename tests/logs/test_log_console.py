"""The console format is that of structlog, which released versions used."""

import pytest
from structlog.dev import ConsoleRenderer

from kvshim.logs.console import console_line

FIELDS = [{}, {"z": 1, "a": "two words", "m": "", "b": True, "f": 0.5, "q": "it's", "e": "a=b"}]


@pytest.mark.parametrize("colored", [False, True])
def test_console_line_is_laid_out_as_by_structlog(colored):
    render = ConsoleRenderer(colors=colored, event_key="msg", timestamp_key="ts")
    for level in ("debug", "info", "warn", "error"):
        for message in ("short", "a message that is longer than its column"):
            for more in FIELDS:
                fields = {"level": level, "ts": "2026-01-02T03:04:05.6Z", "msg": message, **more}
                assert console_line(fields, colored=colored) == render(None, level, dict(fields))
