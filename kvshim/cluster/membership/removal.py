"""Detects and records this member's removal from its cluster, after which it never runs again.

The member reads its removal in its own log. If the others disconnect before that entry arrives, a
member that refuses the connection tells it (`raft.transport.handshake`). Event loop.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.base.advice import Step, under
from kvshim.base.errors import MemberRemoved
from kvshim.base.shortage import outlast_shortage
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.files import Pki
from kvshim.store.apply.members import removed_of
from kvshim.store.backend.member_file import MemberNote, change_member, read_member
from kvshim.store.mvcc.store import Store

LINGER_SECONDS_MAX: Final = 5.0
"""How long a removed member stays, so that the others also receive the entry that removes it."""


def refuse_removed(data_dir: Path) -> None:
    """Raise `MemberRemoved` if this data belongs to a member that has recorded its removal."""
    note = read_member(data_dir)
    if note is not None and note.removed:
        if (here := own_machine(data_dir)).pod:
            shrink = Step("lower replicas in the chart's values", condition="if you are shrinking")
            rejoin = under("if this pod should join again", [here.move_data_aside()])
            raise MemberRemoved(
                f"this volume belongs to the removed member {note.member_id:x}"
            ).with_advice([shrink, *rejoin])
        add = "kvshim add-node" if Pki.of(data_dir).exists() else "etcdctl member add"
        raise MemberRemoved(
            f"member {note.member_id:x} was permanently removed from cluster {note.cluster_id:x}: "
            f"to reuse this machine, move the files of {data_dir} aside, and add it as a new member"
            f" by running {add} on a member of that cluster"
        )


class MemberRemoval:
    """Tracks removed members, in particular whether this member is one."""

    def __init__(
        self,
        data_dir: Path,
        cluster_id: int,
        registry: MemberRegistry,
        store: Store,
        logger: Logger,
    ) -> None:
        """Raises `MemberRemoved` if the store names this member as removed."""
        self._data_dir = data_dir
        self._cluster_id = cluster_id
        self._registry = registry
        self._store = store
        self._logger = logger
        self._learned = asyncio.Event()
        self._confirmed = asyncio.Event()
        if self.is_removed(registry.own_id):
            self._note()
            refuse_removed(data_dir)
        registry.listeners.append(self._on_members)

    @property
    def learned(self) -> bool:
        """Was this member removed?"""
        return self._learned.is_set()

    def is_removed(self, member_id: int) -> bool:
        """Was this member permanently removed? One that became a spare is still a member."""
        with self._store.read_meta() as view:
            return member_id in removed_of(view)

    def refused(self) -> None:
        """Another member refuses this one because it was removed."""
        self._confirmed.set()
        self._learned.set()

    async def run(self) -> None:
        """Return once this member has recorded its removal and may exit. Raises `StorageError`.

        It stays until another member knows of the removal: when a leader leaves a cluster of two,
        the other one may need its vote to lead.
        """
        await self._learned.wait()
        await outlast_shortage(self._note)
        self._logger.warn(
            LogEvent.MEMBER_REMOVED,
            member_id=f"{self._registry.own_id:x}",
            cluster_id=f"{self._cluster_id:x}",
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_SECONDS_MAX):
                await self._confirmed.wait()

    def _on_members(self, _members: Sequence[Member]) -> None:
        if self._registry.own is None and self.is_removed(self._registry.own_id):
            self._learned.set()

    def _note(self) -> None:
        def change(note: MemberNote) -> MemberNote:
            return replace(
                note, cluster_id=self._cluster_id, member_id=self._registry.own_id, removed=True
            )

        change_member(self._data_dir, change)
