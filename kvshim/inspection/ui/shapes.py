"""The JSON that several answers share. Stored text is escaped as on a terminal, and bounded."""

from typing import Final

from kvshim.base.json_values import JsonObject
from kvshim.base.text import printable
from kvshim.inspection.history import HistoryRow
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.periods import Window
from kvshim.inspection.source import Reach
from kvshim.inspection.ui.parameters import key_parameter

_LABEL_CHARACTERS: Final = 600


def label(text: str) -> str:
    """One line, in which no character reorders or hides the text around it."""
    return printable(text[:_LABEL_CHARACTERS]) + "…" * (len(text) > _LABEL_CHARACTERS)


def name_json(name: Name) -> JsonObject:
    return {field: label(text) for field, text in name._asdict().items()}


def reach_json(reach: Reach) -> JsonObject:
    return {
        "origin": reach.origin,
        "oldest": reach.oldest._asdict(),
        "newest": reach.newest._asdict(),
        "gaps": [[each._asdict() for each in gap] for gap in reach.gaps],
        "notes": list(map(printable, reach.notes)),
    }


def window_json(window: Window) -> JsonObject:
    return {
        "after": window.after._asdict(),
        "through": window.through._asdict(),
        "gaps": [[each._asdict() for each in gap] for gap in window.gaps],
        "is_clipped": window.is_clipped,
        "minutes": window.minutes,
    }


def change_json(row: HistoryRow) -> JsonObject:
    return {
        **name_json(row.name),
        "key": key_parameter(row.change.key),
        "revision": row.change.revision,
        "time_ms": row.change.time_ms,
        "action": row.action.value,
        "manager": label(row.manager),
        "summary": label(row.summary),
        "warning": label(row.warning),
        "is_status_only": row.is_status_only,
    }
