"""Stores the PostgreSQL timelines that a front end has seen in `member.json`. Any thread."""

from dataclasses import replace
from pathlib import Path

from kvshim.store.backend.member_file import FrontEndNote, change_front_end
from pglog.identity import Acceptance, SeenTimelines, WalTimeline


def load_timelines(note: FrontEndNote) -> SeenTimelines:
    """Read the timelines from the contents of `member.json`."""
    acceptance = Acceptance(WalTimeline.parse(note.accepted_timeline), note.accepted_at)
    return SeenTimelines(note.timelines, note.system, acceptance)


def save_timelines(directory: Path, seen: SeenTimelines, flag: str | None = None) -> None:
    """Write durably. `flag`, if given, is recorded as the used value of --datastore-accept-server.

    Raises `StartupError`, `StorageError`.
    """

    def change(note: FrontEndNote) -> FrontEndNote:
        return replace(
            note,
            timelines=seen.highest,
            system=seen.in_use,
            accepted_server=note.accepted_server if flag is None else flag,
            accepted_timeline=str(seen.acceptance.timeline),
            accepted_at=seen.acceptance.at,
        )

    change_front_end(directory, change)
