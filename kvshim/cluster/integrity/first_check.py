"""Checks the whole store at a start that has a reason to doubt it. Event loop.

A read notices a changed value, but not a missing key. After a power cut an API server would fill
its cache from such a store, long before the first scrub.
"""

import asyncio
import secrets
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.cluster.integrity.store_check import StoreCheck
from kvshim.cluster.membership.context import MemberContext
from kvshim.store.backend.member_file import MemberNote, change_member, read_member
from kvshim.store.backend.repairs import Part, has_unfinished_repair
from raft.aio.futures import shielded

CLIENT_SECONDS_MAX: Final = 5.0
"""How long clients wait for the check, unless damage is recorded."""


class FirstCheck:
    """The check, and the record in `member.json` that asks for it until a store has passed."""

    def __init__(self, context: MemberContext, check: StoreCheck) -> None:
        """Raises `StartupError`."""
        self._context, self._check = context, check
        note = read_member(context.data_dir) or MemberNote()
        self._is_unchecked = note.is_unchecked
        self.has_unchecked_damage = note.is_damaged or has_unfinished_repair(
            context.data_dir, Part.STORE
        )
        self._task: asyncio.Task[bool] | None = None
        self._clients_wait_until = 0.0

    def begin(self) -> None:
        """Call it once the log is applied, which may have this member's alarm."""
        self.has_unchecked_damage |= self._context.alarms.own_corrupt
        if self._is_unchecked or self.has_unchecked_damage:
            self._task = asyncio.create_task(self._run())
            self._clients_wait_until = asyncio.get_running_loop().time() + CLIENT_SECONDS_MAX

    async def briefly(self) -> None:
        """Return once the check has ended, or clients have waited long enough."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._clients_wait_until):
                await self.has_passed()

    async def has_passed(self) -> bool:
        """Wait for the result. False if there is no check."""
        return self._task is not None and await shielded(self._task)

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def record(self, *, is_damaged: bool) -> None:
        """Record what is known of the store, for the next start."""

        def change(note: MemberNote) -> MemberNote:
            return replace(note, is_damaged=is_damaged, is_unchecked=False)

        with suppress(KvshimError):  # a full disk is reported elsewhere
            await asyncio.to_thread(change_member, self._context.data_dir, change)

    async def _run(self) -> bool:
        attempt = secrets.token_hex(8)
        while (reply := await self._check.poll(attempt)) is None:
            pass
        self.has_unchecked_damage = False
        if reply.passed:
            await self.record(is_damaged=False)
        return reply.passed
