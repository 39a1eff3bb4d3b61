"""Says what an answer was read from, and how far back that source can see."""

import sys
from collections.abc import Iterator

from kvshim.backup.layout.times import format_start
from kvshim.base.advice import labelled
from kvshim.cli.inspecting.source_options import Where
from kvshim.cli.output import say
from kvshim.config.backup_url import BackupUrl
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.opening import describe_backups
from kvshim.inspection.periods import Window
from kvshim.inspection.source import Moment, Reach


def say_reach(
    where: Where,
    inspector: Inspector,
    reach: Reach,
    subject: str,
    *more: str,
    window: Window | None = None,
) -> None:
    """Print on stderr, so that stdout holds only the answer. `subject` is as in "As of ...".

    A gap within `window` makes the answer incomplete, so it gets a warning instead of a note.
    """
    lines = [f"{subject}, from {reach.origin}. History goes back to {reach.oldest}."]
    if inspector.may_see_further and reach.oldest.revision > 1:
        data_dir = where.data_dir or BackupUrl(where.source or "").folder
        assert data_dir is not None  # only a node has a second source
        lines.append(describe_backups(data_dir, where.backups))
    other_gaps = [gap for gap in reach.gaps if window is None or gap not in window.gaps]
    lines += (f"Note: history has a gap from {last} to {first}." for last, first in other_gaps)
    lines += labelled("Note: {}", (*reach.notes, *inspector.prefix_notes()))
    if window is not None:
        lines += _window_warnings(window)
    say(*lines, *more, file=sys.stderr)


def _window_warnings(window: Window) -> Iterator[str]:
    """A line for each reason why a window lacks changes that were asked for."""
    if window.is_clipped:
        yield f"Warning: changes up to {window.after} are not known, and are missing here."
    for last, first in window.gaps:
        yield f"Warning: changes from {last} to {first} are not known, and are missing here."


def moment_json(moment: Moment) -> dict[str, object]:
    time = None if moment.time_ms is None else format_start(moment.time_ms)
    return {"revision": moment.revision, "time": time}


def reach_json(reach: Reach) -> dict[str, object]:
    periods = [
        {"first": moment_json(each.first), "last": moment_json(each.last)} for each in reach.periods
    ]
    return {"periods": periods, "notes": reach.notes}


def window_json(window: Window) -> dict[str, object]:
    return {
        "after": moment_json(window.after),
        "through": moment_json(window.through),
        "complete": window.is_complete,
    }
