"""Identifies the PostgreSQL server behind a connection, and tracks the timelines seen so far."""

import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, Self
from zlib import crc32

SYSTEMS_MAX: Final = 16
"""The number of system identifiers whose timelines are remembered."""

REPLACED: Final = 1 << 32
"""Higher than any timeline. Recorded for a system whose log has moved to another system."""


@dataclass(frozen=True, slots=True)
class WalTimeline:
    """A system identifier and one of its timelines; "" and 0 if the server hides them."""

    system: str = ""
    number: int = 0

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the result of `str`. Any other text counts as a system identifier."""
        system, _, number = text.partition("/")
        try:
            return cls(system, int(number or "0", 16))
        except ValueError:
            return cls(text)

    def __str__(self) -> str:
        if not self.number:
            return self.system and f"{self.system}/"
        return f"{self.system}/{self.number:08X}"

    def differs_from(self, other: WalTimeline) -> bool:
        """Do the two differ in a part that is known for both?"""
        parts = ((self.system, other.system), (self.number, other.number))
        return any(mine and theirs and mine != theirs for mine, theirs in parts)


@dataclass(frozen=True, slots=True)
class ServerRun:
    """One run of one PostgreSQL server. `started` is in microseconds, and 0 if it is hidden."""

    timeline: WalTimeline = WalTimeline()
    started: int = 0

    @property
    def id(self) -> str:
        """A short name by which an operator accepts this server."""
        return f"{crc32(f'{self.timeline}/{self.started}'.encode()):08x}"


@dataclass(frozen=True, slots=True)
class Stamp:
    """The database of a session, or the one on which an epoch began.

    `tables` changes when a dump is restored, `run` when the server restarts. Both are hashes, and 0
    if they are unknown.
    """

    timeline: WalTimeline = WalTimeline()
    tables: int = 0
    run: int = 0

    @classmethod
    def of(cls, server: ServerRun, database_oid: int, table_oid: int) -> Self:
        """Make the stamp of a log's tables on a server."""
        run = crc32(b"%d" % server.started) >> 4 | 1 if server.started else 0
        tables = crc32(b"%d/%d" % (database_oid, table_oid)) | 1 if database_oid else 0
        return cls(server.timeline, tables, run)

    @property
    def history(self) -> str:
        """A text that changes with a failover or a restore."""
        return f"{self.timeline}:{self.tables:x}"

    def has_history_of(self, other: Stamp) -> bool:
        """False if a failover or a restore happened between the two."""
        tables_differ = self.tables and other.tables and self.tables != other.tables
        return not tables_differ and not self.timeline.differs_from(other.timeline)

    def matches(self, other: Stamp) -> bool:
        """Like `has_history_of`, but also False after a restart, which may hide a replaced disk."""
        runs_differ = self.run and other.run and self.run != other.run
        return not runs_differ and self.has_history_of(other)


@dataclass(frozen=True, slots=True)
class Acceptance:
    """Records that an operator went back to `timeline`, at server time `at` in microseconds."""

    timeline: WalTimeline = WalTimeline()
    at: int = 0

    def passes_over(self, timeline: WalTimeline) -> bool:
        """Is this a later timeline of the same system?"""
        accepted = self.timeline
        return timeline.system == accepted.system and 0 < accepted.number < timeline.number

    def abandoned(self, used_on: WalTimeline, epoch: int) -> bool:
        """Was the log whose last epoch began on this timeline abandoned?

        A later failover reuses the abandoned timeline numbers, but has newer epochs.
        """
        return self.passes_over(used_on) and epoch < self.at


class SeenTimelines:
    """The highest timeline that a front end has seen, by system identifier. Any thread.

    `in_use` is the system on which it last found its log.
    """

    def __init__(
        self,
        highest: Mapping[str, int] | None = None,
        in_use: str = "",
        acceptance: Acceptance | None = None,
    ) -> None:
        self.acceptance = acceptance or Acceptance()
        self.highest: Mapping[str, int] = dict(highest or {})
        """Replaced, never modified in place. The most recently changed system comes last."""
        self.in_use = in_use
        self._lock = threading.Lock()
        self._listeners: list[Callable[[WalTimeline], None]] = []

    def on_change(self, listener: Callable[[WalTimeline], None]) -> None:
        """Call `listener` synchronously after each change, on the thread that made it."""
        self._listeners.append(listener)

    def is_superseded(self, timeline: WalTimeline) -> bool:
        """Has a later timeline of the same system been seen, or has the system been replaced?"""
        highest = self.highest.get(timeline.system, 0)
        return highest == REPLACED or 0 < timeline.number < highest

    def see(self, timeline: WalTimeline) -> None:
        """Remember a timeline if it is the highest one of its system."""
        with self._lock:
            if timeline.number > self.highest.get(timeline.system, 0):
                self._set(timeline)

    def use(self, timeline: WalTimeline) -> None:
        """Remember that the log is on this system now."""
        with self._lock:
            if timeline.system in ("", self.in_use):
                return
            before, self.in_use = self.in_use, timeline.system
            if before:
                self._set(WalTimeline(before, REPLACED))
            else:
                self._notify(timeline)

    def accept(self, acceptance: Acceptance) -> None:
        """Abandon all later timelines of a system."""
        with self._lock:
            self.acceptance = acceptance
            self._set(acceptance.timeline)

    def _set(self, timeline: WalTimeline) -> None:
        others = [item for item in self.highest.items() if item[0] != timeline.system]
        self.highest = dict([*others[1 - SYSTEMS_MAX :], (timeline.system, timeline.number)])
        self._notify(timeline)

    def _notify(self, timeline: WalTimeline) -> None:
        for listener in self._listeners:
            listener(timeline)
