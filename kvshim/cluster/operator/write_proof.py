"""Finds out which voters have stored the write that `kvshim status` has just made. Event loop.

The write returns once a majority has it, so the other voters get time to follow. Their distance
from the leader proves nothing: a stuck voter of a quiet cluster is close, and a healthy voter of a
busy one is never level.
"""

import asyncio
from collections.abc import Awaitable, Callable, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvshim.admin.status import MemberStatus, MemberView
from raft.backoff import Backoff

FIRST_PAUSE_SECONDS: Final = 0.01
PAUSE_SECONDS_MAX: Final = 0.3


@dataclass(frozen=True, slots=True)
class WriteProof:
    """The leader's last view, and the voters that it reaches but that lack the write."""

    view: MemberView
    lacking: list[MemberStatus]


async def prove_write(
    ask_leader: Callable[[], Awaitable[MemberView | None]], excused: Set[int], seconds: float
) -> WriteProof | None:
    """Wait until the voters that are not `excused` have stored all that is committed now.

    Returns None if no leader answers within `seconds`.
    """
    proof, index, backoff = None, 0, Backoff(FIRST_PAUSE_SECONDS, PAUSE_SECONDS_MAX)
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while True:
                view = await ask_leader()
                if view is not None and view.leader_id == view.member_id:
                    index = index or view.commit_index
                    lacking = [m for m in _lacking(view, index) if m.id not in excused]
                    proof = WriteProof(view, lacking)
                    if not lacking:
                        break
                await asyncio.sleep(backoff.next_pause())
    return proof


def _lacking(view: MemberView, index: int) -> list[MemberStatus]:
    """Leaders of all versions count the lag from their last entry, which is not before their commit
    index. So the difference never overstates what a member has synced."""
    return [
        member
        for member in view.members
        if member.role == "voter" and member.reached
        if member.lag_entries is None or view.commit_index - member.lag_entries < index
    ]
