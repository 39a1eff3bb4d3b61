"""Checks the whole store at once, when there is a reason to doubt it. Event loop."""

import asyncio
import secrets
from typing import Final, Protocol

from kvshim.base.errors import CorruptStore, StorageError
from kvshim.cluster.integrity.polled_job import PolledJob
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import CheckReply
from kvshim.logs import LogEvent
from kvshim.store.mvcc.scrub import Scrub

ROWS_DAMAGED: Final = "stored data failed verification"
"""Names no key, because findings are sent in notifications."""

PAUSE_FACTOR: Final = 10
"""Checks after repeated doubts take a tenth of the time at most."""


async def check_store(context: MemberContext) -> str:
    """What is wrong with the store; empty if it is intact. Raises `StorageError` if unknown."""
    scrub, store_file = Scrub(context.store), context.store.backend.path
    try:
        while not scrub.finished:
            if damages := await context.reader.on_thread(scrub.step):
                place, reason = damages[0].location, damages[0].reason
                context.logger.error(LogEvent.DAMAGE_FOUND, place=place, reason=reason)
                context.damaged_key.record(store_file, (damage.row for damage in damages))
                return ROWS_DAMAGED
    finally:
        scrub.cancel()
    context.damaged_key.record(store_file, ())
    return ""


class OwnStore(Protocol):
    """What is known about this member's store."""

    @property
    def is_replacing(self) -> bool:
        """True while it is being replaced."""
        ...

    @property
    def is_damaged(self) -> bool:
        """True while the store in use is known to be damaged."""
        ...

    def on_corrupt(self, error: CorruptStore) -> bool:
        """Called when this member's store is found damaged, on any thread.

        Returns True if the node can continue, False if it has to stop.
        """
        ...


def why_unfit(context: MemberContext, store: OwnStore) -> str:
    """Why this member's store may neither count in a comparison nor be copied; else empty."""
    if store.is_damaged:
        return "its store is damaged too"
    if store.is_replacing:
        return "its store is being replaced"
    if context.log.status().refusal:
        return "its history differs from its leader's"
    return ""


class StoreCheck:
    """Checks this member's store on request. Damage is handled as any that the member finds."""

    def __init__(self, context: MemberContext, store: OwnStore) -> None:
        self._context = context
        self._store = store
        self._job = PolledJob[CheckReply]()

    async def poll(self, attempt: str) -> CheckReply | None:
        """Start or join a check; None until it ends. `attempt` is as in `PolledJob.poll`."""
        return await self._job.poll(attempt, self._check)

    async def run(self) -> None:
        """Check the store whenever it is doubted, until cancelled."""
        doubted, clock = self._context.store_doubted, asyncio.get_running_loop().time
        try:
            while await doubted.wait():
                doubted.clear()
                began, attempt = clock(), secrets.token_hex(8)
                while await self.poll(attempt) is None:
                    pass
                await asyncio.sleep(PAUSE_FACTOR * (clock() - began))
        finally:
            self._job.cancel()

    async def _check(self) -> CheckReply:
        context = self._context
        if why_unfit(context, self._store):
            return CheckReply(passed=False)
        backend = context.store.backend
        try:
            finding = await check_store(context)
        except StorageError:  # a shortage: the next comparison asks again
            return CheckReply(passed=False)
        if finding and backend is context.store.backend:
            self._store.on_corrupt(CorruptStore(finding))
        return CheckReply(passed=not finding)
