"""Decides which messages are due. Pure: the caller passes the time, and does the sending.

A problem begins when it has been seen for the delay in total, without a pause of that length. It
ends when no member has seen it for the delay. Each relapse within a day makes that wait four times
as long, so a flapping problem soon stays open. Problems that end close together are one message,
with the repairs that ended them.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.notifications.incidents import may_end_by_repair
from kvshim.notifications.ledger import OWN, Ledger, LedgerEntry, merged
from kvshim.notifications.messages import Occasion
from kvshim.notifications.problems import Observation

DAY_SECONDS: Final = 86400.0
RELAPSES_MAX: Final = 4

WAIT_DELAYS_MAX: Final = 3
"""Good news waits this many delays at most for the end of its incident."""


@dataclass(frozen=True, slots=True)
class Notice:
    """A message that is due, and the ledger's new entries once it has been sent."""

    event: Occasion
    causes: Collection[Cause]
    entries: Ledger
    repairs: Collection[Cause] = ()
    """Those that have ended the causes."""


@dataclass(slots=True)
class _Sighting:
    problem: Cause
    version: int
    """Of its entry in the ledger, when it was last seen."""
    seen_seconds: float = 0.0
    absent_seconds: float = 0.0


class Schedule:
    """One member's observations, and its copy of the ledger."""

    def __init__(
        self, delay_seconds: float, ledger: Ledger, start_seconds: float = math.inf
    ) -> None:
        """`start_seconds` limits the delay of critical problems until the node first has none."""
        self.ledger = ledger
        self.current = Observation()
        self._delay_seconds = delay_seconds
        self._critical_seconds = min(delay_seconds, start_seconds)
        self._sightings: dict[str, _Sighting] = {}
        self._quiet_seconds: dict[str, float] = {}
        self._observed_seconds = 0.0
        self._repairs_since: dict[str, float] = {}
        """For each unsent repair, `_observed_seconds` when it was first seen."""

    @property
    def is_ending_own(self) -> bool:
        """True while this node, which had reported that it did not serve, is about to end that."""
        return self._may_wait(0.0) and any(key.startswith(OWN) for key in self._open())

    def record(self, entries: Ledger) -> None:
        """Note what this member or another has sent."""
        self.ledger = merged(self.ledger, entries)

    def observe(self, found: Observation, seconds: float) -> None:
        """Take an observation that was made `seconds` after the previous one."""
        self.current = found
        self._observed_seconds += seconds
        if all(each.severity is not Severity.CRITICAL for each in found.problems.values()):
            self._critical_seconds = self._delay_seconds
        for key, sighting in list(self._sightings.items()):
            sighting.absent_seconds += seconds
            if key in found.problems:
                sighting.seen_seconds += seconds
            elif self._is_over(key, sighting):
                del self._sightings[key]
        for key, problem in found.problems.items():
            seen = self._sightings[key].seen_seconds if key in self._sightings else 0.0
            self._sightings[key] = _Sighting(problem, self._version(key), seen)
        self._quiet_seconds = {
            key: self._quiet_seconds.get(key, -seconds) + seconds
            for key, problem in self._open().items()
            if key not in found.keys and found.would_show(problem)
        }

    def keep_open(self, keys: Collection[str]) -> None:
        """Another member still sees these problems."""
        for key in keys:
            self._quiet_seconds.pop(key, None)

    def leave_to(self, member: int) -> None:
        """A member `is_ending_own`: its message will also end the problems of its absence."""
        self.keep_open([key for key, told in self._open().items() if told.member_id == member])

    def due(self, now: float, repairs: Mapping[str, Cause]) -> Iterator[Notice]:
        """The messages to send at this Unix time. They stay due until they are recorded."""
        opened = self._open()
        if begun := self._begun():
            yield self._notice(Occasion.PROBLEM, begun, now)
        unsent = {key: repair for key, repair in repairs.items() if key not in self.ledger}
        self._repairs_since = {
            key: self._repairs_since.get(key, self._observed_seconds) for key in unsent
        }
        if ended := self._ended():
            notice = self._notice(Occasion.RESOLVED, ended, now)
            cures = {key: repair for key, repair in unsent.items() if _belongs(repair, ended)}
            entries = {**notice.entries, **dict.fromkeys(cures, LedgerEntry(1, now))}
            yield replace(notice, entries=entries, repairs=list(cures.values()))
        for key, repair in unsent.items():
            waits = _belongs(repair, opened) and self._may_wait(self._repairs_since[key])
            if not waits:
                yield Notice(Occasion.REPAIRED, [repair], {key: LedgerEntry(1, now)})
        lasting = {k: p for k, p in self.current.problems.items() if k in opened and k not in begun}
        if any(abs(now - self.ledger[key].sent_at) >= DAY_SECONDS for key in lasting):
            yield self._notice(Occasion.REMINDER, lasting, now)

    def _begun(self) -> dict[str, Cause]:
        """The problems that are news, and the same ones of other members, which soon would be."""
        news = {key: s.problem for key, s in self._sightings.items() if self._is_news(key, s)}
        codes, opened = {problem.code for problem in news.values()}, self._open()
        for key, problem in self.current.problems.items():
            if problem.code in codes and key not in opened:
                news[key] = problem
        return news

    def _ended(self) -> dict[str, Cause]:
        """The problems that have ended, unless another one is about to."""
        opened = self._open()
        if any(self._quiet_seconds.get(key, math.inf) < self._delay_seconds for key in opened):
            return {}
        return {key: problem for key, problem in opened.items() if self._has_ended(key)}

    def _may_wait(self, since: float) -> bool:
        return self._observed_seconds - since < WAIT_DELAYS_MAX * self._delay_seconds

    def _has_told_crashes(self, crash_loop: Cause) -> bool:
        told = self._open().get(StatusCode.UNCLEAN_STARTS)
        return told is not None and told.member_id == crash_loop.member_id

    def _is_news(self, key: str, sighting: _Sighting) -> bool:
        is_critical = sighting.problem.severity is Severity.CRITICAL
        delay = self._critical_seconds if is_critical else self._delay_seconds
        if (
            sighting.problem.code == StatusCode.UNCLEAN_STARTS
        ):  # the node may not last for the delay
            delay = 0.0
        if sighting.seen_seconds < delay or sighting.version != self._version(key):
            return False
        if sighting.problem.code == StatusCode.CRASH_LOOP and self._has_told_crashes(
            sighting.problem
        ):
            return False
        told = self._open().get(key)
        return told is None or (is_critical and told.severity is not Severity.CRITICAL)

    def _is_over(self, key: str, sighting: _Sighting) -> bool:
        """A problem that could not be sent while it lasted is sent afterwards."""
        return sighting.absent_seconds >= self._delay_seconds and not self._is_news(key, sighting)

    def _has_ended(self, key: str) -> bool:
        needed = min(DAY_SECONDS, self._delay_seconds * 4.0 ** self.ledger[key].relapses)
        return key in self._quiet_seconds and self._quiet_seconds[key] >= needed

    def _notice(self, event: Occasion, problems: Mapping[str, Cause], now: float) -> Notice:
        entries = {}
        for key, problem in problems.items():
            last = self.ledger.get(key)
            entry = LedgerEntry(
                self._version(key) + 1, now, None if event is Occasion.RESOLVED else problem
            )
            if last is not None and last.problem is not None:
                entry = replace(entry, relapses=last.relapses)
            elif last is not None and abs(now - last.sent_at) < DAY_SECONDS:
                entry = replace(entry, relapses=min(RELAPSES_MAX, last.relapses + 1))
            entries[key] = entry
        return Notice(event, list(problems.values()), entries)

    def _open(self) -> dict[str, Cause]:
        return {key: entry.problem for key, entry in self.ledger.items() if entry.problem}

    def _version(self, key: str) -> int:
        return self.ledger[key].version if key in self.ledger else 0


def _belongs(repair: Cause, problems: Mapping[str, Cause]) -> bool:
    return any(may_end_by_repair(problem, repair.member_id) for problem in problems.values())
