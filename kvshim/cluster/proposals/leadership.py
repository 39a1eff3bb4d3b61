"""The current leader, as this member knows it, and callbacks for its changes.

The log's thread posts every change to the event loop, which owns everything here. Other threads use
`ReplicatedLog.status`.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raft.waiters import Notifier

WATCH_ELECTIONS: Final = 3
"""Streams that require a leader end after this many election timeouts without one, as in etcd."""


class Leadership:
    """The current leader and term. Event loop.

    `election_seconds` is the members' election timeout, and `now` a monotonic clock in seconds.
    `stream_election_seconds` replaces the election timeout for streams where it is longer, as
    etcd's is.
    """

    def __init__(
        self,
        member_id: int,
        election_seconds: float,
        now: Callable[[], float] | None = None,
        *,
        stream_election_seconds: float = 0.0,
    ) -> None:
        self.election_seconds = election_seconds
        self._absence_seconds = WATCH_ELECTIONS * max(election_seconds, stream_election_seconds)
        self._member_id = member_id
        self._now = now or asyncio.get_running_loop().time
        self.leader_id = 0
        self.term = 0
        self.since = self._now()
        """When the current leader was elected, or the last one lost."""
        self.elected_at: float | None = None
        """When the newest leader was elected; it may have been lost since then."""
        self.changes_seen = 0
        """The number of leaders seen, including this member."""
        self._on_change: list[Callable[[], None]] = []
        self._on_leaderless: list[Callable[[], None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._leader_came = Notifier()

    @property
    def leads(self) -> bool:
        """Does this member lead, as far as it knows?"""
        return self.leader_id == self._member_id != 0

    @property
    def has_leader(self) -> bool:
        """Is a leader known?"""
        return self.leader_id != 0

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after every change of leader or term, in the order of registration."""
        self._on_change.append(callback)

    def on_leaderless(self, callback: Callable[[], None]) -> None:
        """Call `callback` once each time that there is no leader for `WATCH_ELECTIONS` timeouts."""
        self._on_leaderless.append(callback)

    def start(self) -> None:
        """Start to measure the time without a leader."""
        if not self.has_leader:
            self._start_absence_timer()

    def observe(self, leader_id: int, term: int) -> None:
        """The log has a new leader (0: none) or a new term."""
        if (leader_id, term) == (self.leader_id, self.term):
            return
        before = self.leader_id
        self.leader_id, self.term = leader_id, term
        if leader_id:
            self._on_leader_found()
        elif before:
            self.since = self._now()
            self._start_absence_timer()
        for callback in self._on_change:
            callback()

    async def wait_for_leader(self) -> None:
        """Wait until there is a leader."""
        while not self.has_leader:
            await self._leader_came.wait()

    async def wait_until_leading(self) -> None:
        """Wait until this member leads."""
        while not self.leads:
            await self._leader_came.wait()

    def failed_over_during(self, since: float) -> bool:
        """Did a request that began at `since` wait while the previous leader failed?

        Two election timeouts before the newest leader was elected, the previous one was certainly
        alive (etcd `server/etcdserver/util.go`, parseProposeCtxErr).
        """
        elected = self.elected_at
        return elected is not None and elected - 2 * self.election_seconds < since < elected

    def stop(self) -> None:
        """Stop measuring."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_leader_found(self) -> None:
        self.stop()
        self.since = self.elected_at = self._now()
        self.changes_seen += 1
        self._leader_came.notify()

    def _start_absence_timer(self) -> None:
        self.stop()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._absence_seconds, self._notify_leaderless)

    def _notify_leaderless(self) -> None:
        self._timer = None
        for callback in self._on_leaderless:
            callback()
