"""Notices that another member was recovered into a new cluster while this one did not serve.

The old members that return would elect a leader, and serve beside that cluster. But a cluster that
was serving when one of its members was recovered by mistake must continue, also after restarts.
"""

import asyncio
from contextlib import suppress
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import ACCEPTS_NEWER
from kvshim.cluster.membership.peers import Peers
from kvshim.store.backend.member_file import (
    MemberNote,
    WaitNote,
    WaitReason,
    accept_newer,
    read_member,
)
from raft.interface import LogError, MemberId
from raft.transport import CallRefused

FIRST_SECONDS: Final = 60.0
"""After a start, the network may need this long to reach the recovered member."""

ASK_SECONDS: Final = 0.5


class RecoveredPeers:
    """Sets `context.outdated`, and answers `ACCEPTS_NEWER`."""

    def __init__(self, context: MemberContext, peers: Peers) -> None:
        """Raises `StartupError`."""
        self._context, self._peers = context, peers
        note = read_member(context.data_dir) or MemberNote()
        self._accepted = set(note.accepted)
        self._now = asyncio.get_running_loop().time
        self._is_new_until = self._now() + FIRST_SECONDS
        if note.wait.kind is WaitReason.RECOVERED:
            context.outdated.set(note.wait)
        peers.events.on_unreachable.append(self._on_unreachable)
        peers.calls.answer(ACCEPTS_NEWER, self._accepts)

    async def until_refuted(self, proof: WaitNote) -> None:
        """Return once the recovery is undone, or this cluster serves in spite of it."""
        while True:
            await next_tick(ASK_SECONDS)
            reached = self._peers.reached() - {self._context.registry.own_id}
            if proof.recovered_member in reached:
                return
            if any([await self._serves_beside(member, *proof.newer) for member in reached]):
                return

    async def _serves_beside(self, member: int, cluster: str) -> bool:
        try:
            return bool(await self._peers.calls.ask(member, ACCEPTS_NEWER, cluster))
        except CallRefused as refusal:
            return refusal.code == "unknown-method"  # 0.8.0 serves anyway, with this member's vote
        except OSError, LogError:
            return False

    async def _accepts(self, cluster: str) -> int:
        return int(cluster in self._accepted)

    def _on_unreachable(self, member_id: MemberId) -> None:
        context, link = self._context, self._peers.transport.status().get(member_id)
        if link is None or not link.recovered_into or context.outdated.proof:
            return
        if (cluster := f"{link.recovered_into:x}") in self._accepted:
            return
        is_witness = member_id in self._peers.events.met or self._now() > self._is_new_until
        if is_witness and context.leadership.has_leader:
            self._accepted.add(cluster)
            with suppress(KvshimError):  # a full disk is reported elsewhere
                accept_newer(context.data_dir, [cluster])
            return
        names = {member.id: member.name for member in context.registry.members}
        name = name_or_id(names.get(member_id), member_id)
        finding = f"its cluster was replaced: {name} was recovered into the new cluster {cluster}"
        context.outdated.set(
            WaitNote(WaitReason.RECOVERED, finding, (cluster,), recovered_member=member_id)
        )
