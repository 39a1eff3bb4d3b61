"""A front end whose start found no intact cache: it serves what it can read.

Like a member without a source, it fails only the requests that need a damaged value. It takes no
snapshot, and no part in comparisons. Event loop; damage may be found on any thread.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.detection import own_machine
from kvshim.base.advice import Needs, Step, under
from kvshim.base.component import Job
from kvshim.base.errors import CorruptStore, DamagedRow, StorageError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.integrity.store_check import PAUSE_FACTOR, ROWS_DAMAGED, check_store
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.peers import Peers
from kvshim.node.front_ends.cache import CacheDiscard
from kvshim.store.apply.rolling_hash import RollingHash
from pglog.postgres_log import PostgresLog

CHECK_SECONDS: Final = 1.0


class DamagedCache(CacheDiscard):
    """Tolerates damaged values until the store passes its check. `obstacle` says why it must."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        rolling: RollingHash,
        discard: Callable[[str], None],
        log: PostgresLog,
        *,
        obstacle: str,
    ) -> None:
        super().__init__(context, peers, rolling, discard)
        self._context = context
        self._log = log
        self._obstacle = obstacle
        self._checked_compaction: int | None = None
        self._has_resigned = False
        self._owes_snapshot = True
        self.is_damaged = self.has_failed = True

    def on_corrupt(self, error: CorruptStore) -> bool:
        if self.has_failed and isinstance(error, DamagedRow):
            return False
        return super().on_corrupt(error)

    async def on_scrub_damage(self, reason: str) -> None:
        if not self.has_failed:
            await super().on_scrub_damage(reason)

    def jobs(self) -> Sequence[Job]:
        return (run_periodically(self._step, CHECK_SECONDS),)

    def causes(self) -> Sequence[Cause]:
        if not self.has_failed:
            return ()
        context, name = self._context, own_name(self._context)
        finding = context.damaged_key.description(context.store.backend.path) or ROWS_DAMAGED
        text = (
            f"the cache of {name} is damaged ({finding}), and has not been rebuilt:"
            f" {self._obstacle}. While it is the writer, the log in PostgreSQL is not truncated"
        )
        machine = own_machine(context.data_dir, name=name)
        repair = Step(
            "make the front end exit, to try again",
            machine.kvshim("repair"),
            machine,
            needs=Needs.RUNNING_NODE,
        )
        give_up = Step(
            "overwrite or delete the key and compact, as in docs/front-ends.md#a-damaged-cache",
            condition="if no front end can read the key",
            loses="its value, and the history of all keys",
        )
        retry = under("if there is a good snapshot and room for it now", [repair, machine.start()])
        return (StatusCode.STORE_DAMAGED.cause(text, [*retry, give_up], context.registry.own_id),)

    async def _step(self) -> None:
        context = self._context
        if not self.has_failed:
            # Only the writer can take one, and a front end that has just started is not yet that.
            if self._owes_snapshot and context.leadership.leads:
                self._owes_snapshot = False
                self._log.request_snapshot()
            return
        # Only a compaction removes a damaged version.
        if (compacted := context.store.physically_compacted) != self._checked_compaction:
            await self._check(compacted)
        elif context.leadership.leads and len(context.registry.members) > 1:
            await self._resign_once()

    async def _check(self, compacted: int) -> None:
        clock = asyncio.get_running_loop().time
        began = clock()
        with suppress(StorageError):  # a shortage: the next step tries again
            if not await check_store(self._context):
                self.is_damaged = self.has_failed = False
            self._checked_compaction = compacted
        await asyncio.sleep(PAUSE_FACTOR * (clock() - began))

    async def _resign_once(self) -> None:
        """An intact writer can take snapshots. But all may be damaged, and must not take turns."""
        if not self._has_resigned:
            await self._log.resign()
            self._has_resigned = not self._log.status().leads
