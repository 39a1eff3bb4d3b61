"""Runs `kvshim move` on the member that receives the command, and retries if the leader changes.

A new leader aborts a move that is not decided yet (`node.front_ends.log_move`), and the cluster
accepts writes again. This member then asks the new leader for another attempt, which has its own id
and its own copy of the store. Event loop.
"""

import asyncio
from typing import Final, Protocol

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, LogMoveRefused, RequestError
from raft.interface import LogError
from raft.transport import CallRefused

INTERRUPTIONS_MAX: Final = 5
"""Give up after this many changes of leader: each attempt pauses writes."""

RECOVERY_SECONDS_MAX: Final = 30.0
"""How long to wait for a new leader, and for the old one to return: a move needs all members."""

RETRY_SECONDS: Final = 1.0
POLL_SECONDS: Final = 0.05


class Mover(Protocol):
    """The part of `LogMove` that the command drives."""

    moved_to: str
    """The database that holds the log, once this member has recorded the move; else empty."""

    @property
    def has_leader(self) -> bool:
        """Is a leader known?"""

    @property
    def is_in_progress(self) -> bool:
        """Has this member applied the first step of a move, and not its end?"""

    async def confirmed_term(self) -> int:
        """Wait until this member has applied all that a leader has committed; returns the term."""

    async def ask_leader(self, address: str) -> None:
        """Have the leader make one attempt, and return when the log has moved.

        Raises `CallRefused` or `RequestError` if the leader refuses, and `OSError` or `LogError`
        if its answer is lost.
        """


async def move_log(mover: Mover, address: str) -> None:
    """Return when the log is in the database at `address`. Raises `KvshimError`, `RequestError`."""
    clock = asyncio.get_running_loop().time
    attempts = asyncio.create_task(_attempt_until_moved(mover, address))
    led_at = clock()
    try:
        # The other members restart as front ends after the move, so their answers may never come.
        while not mover.moved_to:
            if attempts.done():
                attempts.result()
                return
            if mover.has_leader:
                led_at = clock()
            elif clock() - led_at > RECOVERY_SECONDS_MAX:
                raise KvshimError(
                    f"this member has had no leader for {RECOVERY_SECONDS_MAX:g} seconds, so the"
                    " outcome of the move is unknown: run kvshim status on each member"
                )
            await asyncio.wait([attempts], timeout=POLL_SECONDS)
    finally:
        await cancel_and_wait(attempts)
    if mover.moved_to != address:
        raise LogMoveRefused(f"another command has moved the log to {mover.moved_to}")


async def _attempt_until_moved(mover: Mover, address: str) -> None:
    """A refusal is final, except in the time that the cluster needs to recover from an election."""
    clock = asyncio.get_running_loop().time
    interruptions, retry_until = 0, clock()
    term = await mover.confirmed_term()
    while True:
        refusal: Exception | None = None
        try:
            await mover.ask_leader(address)
            return
        except (CallRefused, RequestError) as error:
            refusal = error
        except OSError, LogError:
            pass
        asked_in, term = term, await mover.confirmed_term()
        if refusal is not None and term == asked_in:
            if clock() >= retry_until:
                raise KvshimError(str(refusal))
        else:
            # The leader either aborts the move or finishes it.
            while mover.is_in_progress:  # noqa: ASYNC110 - the apply thread changes it
                await asyncio.sleep(POLL_SECONDS)
            interruptions += 1
            if interruptions == INTERRUPTIONS_MAX:
                raise KvshimError(
                    f"the leader changed or was unreachable {interruptions} times during the move:"
                    " run the command again when kvshim status shows a healthy cluster"
                )
            term = await mover.confirmed_term()
            retry_until = clock() + RECOVERY_SECONDS_MAX
        await asyncio.sleep(RETRY_SECONDS)
