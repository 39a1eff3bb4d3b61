"""Tells a refused process what this member knows of the accepted one. Event loop."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import OtherRunReply, OtherRunRequest
from kvshim.cluster.membership.peer_addresses import PeerAddresses
from kvshim.store.backend.datadir import RAFT_NAME
from raft.history import MARKS_MAX, EntryMark, Evidence, compare_histories
from raft.interface import LogError, MemberId
from raft.storage.log_reader import marks_in
from raft.transport import PeerTransport


@dataclass(frozen=True, slots=True)
class OtherRunAnswers:
    """The answering side of `OTHER_RUN`."""

    context: MemberContext
    transport: PeerTransport
    addresses: PeerAddresses

    async def answer(self, request: OtherRunRequest) -> OtherRunReply:
        """The caller may be a stranger, so it gets verdicts and no checksums."""
        context, member_id = self.context, MemberId(request.member_id)
        status, fork_index = context.log.status(), 0
        if (fork := status.fork) is not None and fork.leader == member_id and not fork.conceded:
            fork_index = max(status.commit_index, min(fork.index, status.last_index))
        theirs = [EntryMark(*mark) for mark in request.marks[:MARKS_MAX] if len(mark) == 3]
        index = theirs[0].index if theirs else 0
        own: list[EntryMark] = []
        if 0 < index <= max(status.commit_index, fork_index):
            with suppress(LogError, OSError):  # the verdict is then unknown
                own = await asyncio.to_thread(marks_in, context.data_dir / RAFT_NAME, index)
        compared = compare_histories(Evidence(own), Evidence(theirs))
        link = self.transport.status().get(member_id)
        listed = [member for member in context.registry.members if member.id == member_id]
        return OtherRunReply(
            urls=[url for member in listed for url in self.addresses.of(member)],
            is_connected=link is not None and (link.connected or link.heard_since is not None),
            has_leader=bool(status.leader_id),
            fork_index=fork_index,
            is_same=compared.is_same_through(index),
            differs=compared.is_forked,
        )
