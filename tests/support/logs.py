"""Checks of a server's log."""

from pathlib import Path

from kvshim.config.model import LogConfig, LogFormat, LogLevel
from kvshim.logs import LogEvent

QUIET = LogConfig(LogLevel.ERROR, LogFormat.JSON, ("/dev/null",))
TRACEBACK = b"Traceback (most recent call last)"
EXCERPT_BYTES = 4000


def require_no_traceback(log: Path) -> None:
    """Raise AssertionError if the log holds a traceback: operators get sentences."""
    text = log.read_bytes() if log.exists() else b""
    at = text.find(TRACEBACK)
    if at >= 0:
        excerpt = text[max(0, at - 500) : at + EXCERPT_BYTES].decode(errors="replace")
        raise AssertionError(f"a traceback in {log.name}:\n{excerpt}")


def log_tail(log: Path) -> str:
    """The end of a log, for messages."""
    if not log.exists():
        return f"(no log at {log})"
    return log.read_bytes()[-EXCERPT_BYTES:].decode(errors="replace")


def require_no_unexpected_error(log: Path) -> None:
    """Like `require_no_traceback`, and also for errors that are logged without one.

    After `storage failed`, tasks may fail until the process has exited.
    """
    require_no_traceback(log)
    for run in log.read_text(errors="replace").split(f'"msg":"{LogEvent.STARTING}"'):
        if f'"msg":"{LogEvent.STORAGE_FAILED}"' in run:
            continue
        for line in run.splitlines():
            if f'"msg":"{LogEvent.FAULT}"' in line:
                raise AssertionError(f"in {log.name}: {line}")
