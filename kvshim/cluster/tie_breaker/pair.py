"""The pair as this member has applied it, and its ballots at the destination. Event loop."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from itertools import count
from math import inf
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.tie_breaker_messages import BallotCheck, BallotState
from kvshim.cluster.tie_breaker.ballots import BallotBox, inspect, read_mark, write_mark
from kvshim.pb.kvshim.member_pb2 import TieBreakerState
from kvshim.store.apply.members import tie_breaker_of
from kvshim.store.apply.versions import TIE_BREAKER_VERSION

ANSWER_SECONDS: Final = 3.0
"""A destination that takes longer for a check is too slow for a failover."""

RECHECK_SECONDS: Final = 5.0
"""How long a failed check is reused."""


class PairView:
    """The voters and the open ballots, and the latest check of those ballots.

    `open_box` raises `KvshimError`, and is called until it succeeds.
    """

    def __init__(
        self, context: MemberContext, open_box: Callable[[], Awaitable[BallotBox]]
    ) -> None:
        self._context = context
        self._open_box = open_box
        self._box: BallotBox | None = None
        self._now = asyncio.get_running_loop().time
        self._state, self._is_outdated = TieBreakerState(), True
        self._check, self._checked_at = BallotCheck((), BallotState.UNKNOWN), -inf
        self._is_forgotten = False
        """Was `forget_check` called since the latest check began?"""
        self._marks = count(int.from_bytes(os.urandom(8)))
        self._checking = asyncio.Lock()
        """Marks must be written in order. Callers that wait share the result."""
        context.registry.listeners.append(self._on_members)
        context.leadership.on_change(self.forget_check)

    @property
    def enabled(self) -> bool:
        return self._applied().enabled

    @property
    def ballots(self) -> tuple[int, ...]:
        """The open ballots, oldest first."""
        return tuple(self._applied().ballots)

    @property
    def voters(self) -> list[int]:
        return [member.id for member in self._context.registry.members if not member.learner]

    @property
    def partner(self) -> int:
        """The other one of two voters; 0 if this member is not part of a pair."""
        voters, own = self.voters, self._context.registry.own_id
        if len(voters) != 2 or own not in voters:
            return 0
        first, second = voters
        return second if first == own else first

    async def box(self) -> BallotBox:
        """The ballots at the destination, opened at the first use. Raises `KvshimError`."""
        if self._box is None:
            self._box = await self._open_box()
        return self._box

    def forget_check(self) -> None:
        self._checked_at, self._is_forgotten = -inf, True

    async def check(self, age_seconds_max: float) -> BallotCheck:
        """Check the open ballots, unless that was done recently."""
        if self._check.state in (BallotState.UNKNOWN, BallotState.MISSING):
            age_seconds_max = min(age_seconds_max, RECHECK_SECONDS)
        oldest = self._now() - age_seconds_max
        async with self._checking:
            if self._checked_at < oldest:
                await self._check_again()
            while self._check.ballots != self.ballots:
                await self._check_again()
        return self._check

    async def _check_again(self) -> None:
        """A result is as old as its first read. A failure is new, so nobody waits for two."""
        began_at, self._is_forgotten = self._now(), False
        self._check = await self.check_now(self.ballots, next(self._marks))
        if self._check.failure:
            self._checked_at = self._now()
        elif not self._is_forgotten:
            self._checked_at = began_at

    async def check_now(self, ballots: tuple[int, ...], mark: int = 0) -> BallotCheck:
        """Check these ballots, which need not be open."""
        own = self._context.registry.own_id
        others = [member.id for member in self._context.registry.members if member.id != own]
        worst, seen = BallotState.OPEN, 0
        seconds = ANSWER_SECONDS * max(1, len(ballots))
        try:
            box = await self.box()
            seconds += await box.lookup_seconds()
            async with asyncio.timeout(seconds):
                is_local = await box.is_local()
                for ballot in ballots:
                    async with box.open(ballot) as files:
                        state = await inspect(files, own)
                        worst = max(worst, state, key=list(BallotState).index)
                        if state in (BallotState.OPEN, BallotState.CLAIMED):
                            await write_mark(files, own, others, mark)
                        seen = await read_mark(files, self.partner) if mark else 0
        except (KvshimError, OSError) as error:
            failure = str(error) or f"it did not answer within {seconds:.0f} s"
            check = BallotCheck(ballots, BallotState.UNKNOWN, failure)
        else:
            check = BallotCheck(ballots, worst, failure="", is_local=is_local, mark=mark, seen=seen)
        return replace(check, has_claimed=worst is BallotState.CLAIMED)

    async def discard_copy(self, check: BallotCheck) -> None:
        """Delete unclaimed ballots of which each voter could win its own copy. Always safe."""
        if check.state is BallotState.OPEN:
            with suppress(KvshimError, OSError):
                for ballot in check.ballots:
                    await (await self.box()).delete(ballot)
                self.forget_check()

    def _on_members(self, _members: object) -> None:
        self._is_outdated = True

    def _applied(self) -> TieBreakerState:
        """The setting and the ballots in the store; the last known ones while it is unreadable.

        The log decides by its own state.
        """
        if self._is_outdated and self._context.version.current >= TIE_BREAKER_VERSION:
            with suppress(KvshimError), self._context.store.read_meta() as view:
                self._state, self._is_outdated = tie_breaker_of(view), False
        return self._state
