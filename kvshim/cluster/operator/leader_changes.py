"""Logs changes of leader and a lost quorum, for the operator. Event loop."""

import asyncio
from collections.abc import Callable
from typing import Final

from kvshim.admin.status import Cause
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.logs import LogEvent, Logger

GRACE_SECONDS: Final = 2.0
"""How long to wait after `Leadership` has reported a missing leader, which takes three elections. A
member that has just become a spare learns in this time who leads."""


class LeaderChangeLog:
    """Logs each new leader, and a missing leader once that takes longer than elections do.

    `why` returns the cause of the missing leader, or None if there is nothing to log.
    """

    def __init__(
        self,
        leadership: Leadership,
        logger: Logger,
        why: Callable[[], Cause | None],
        grace_seconds: float = GRACE_SECONDS,
    ) -> None:
        self._leadership = leadership
        self._logger = logger
        self._why = why
        self._grace_seconds = grace_seconds
        self._lost_since: float | None = None
        leadership.on_change(self._changed)
        leadership.on_leaderless(self._leaderless)

    def _changed(self) -> None:
        leader, term = self._leadership.leader_id, self._leadership.term
        if not leader:
            return
        if self._lost_since is not None:
            seconds = round(self._leadership.since - self._lost_since, 1)
            self._logger.info(LogEvent.QUORUM_BACK, term=term, after_seconds=seconds)
            self._lost_since = None
        self._logger.info(LogEvent.LEADER_CHANGED, leader=f"{leader:x}", term=term)

    def _leaderless(self) -> None:
        since = self._leadership.since
        asyncio.get_running_loop().call_later(self._grace_seconds, self._log_loss, since)

    def _log_loss(self, since: float) -> None:
        """Log the lost quorum, unless there was another leader after `since`."""
        if self._leadership.has_leader or self._leadership.since != since:
            return
        if (cause := self._why()) is not None:
            self._lost_since = since
            self._logger.warn(
                LogEvent.QUORUM_LOST,
                term=self._leadership.term,
                reason=cause.text,
                advice=cause.advice,
            )
