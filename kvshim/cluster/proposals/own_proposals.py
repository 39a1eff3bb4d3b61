"""The commands that a member proposes by itself, such as alarms and automatic compactions."""

from collections.abc import Callable
from dataclasses import dataclass

from kvshim.base.errors import MemberIsNotLeader, MemberWithdrawn, RequestError, RevisionCompacted
from kvshim.base.types import Revision
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.apply.commands import Command


@dataclass(frozen=True, slots=True)
class OwnProposals:
    """Each method returns when its command is applied, or raises a `RequestError`. Event loop."""

    proposer: Proposer
    member_id: int
    leadership: Leadership
    on_compaction_failed: Callable[[Revision, str], None]
    is_withdrawn: Callable[[], bool]
    """A damaged store may grow alone, so its size then causes neither NOSPACE nor a compaction."""

    async def change_nospace(self, raised: bool) -> None:  # noqa: FBT001
        """Raise or clear this member's NOSPACE alarm, on every member."""
        if raised and self.is_withdrawn():
            raise MemberWithdrawn
        await self._change_alarm(rpc_pb2.NOSPACE, raised=raised)

    async def clear_nospace(self, member_id: int) -> None:
        """Clear the NOSPACE alarm of a member that cannot do so, on every member."""
        await self._change_alarm(rpc_pb2.NOSPACE, raised=False, member_id=member_id)

    async def list_alarms(self) -> None:
        """Propose a command without effect, which shows whether commands are applied."""
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        await self.proposer.propose(Command("alarm", request), rpc_pb2.AlarmResponse)

    async def raise_corrupt(self) -> None:
        """Raise this member's CORRUPT alarm, on every member."""
        await self.change_corrupt(self.member_id, raised=True)

    async def change_corrupt(self, member_id: int, raised: bool) -> None:  # noqa: FBT001
        """Raise or clear a member's CORRUPT alarm, on every member; 0 stands for no member."""
        await self._change_alarm(rpc_pb2.CORRUPT, raised=raised, member_id=member_id)

    async def _change_alarm(
        self, alarm: rpc_pb2.AlarmType, *, raised: bool, member_id: int | None = None
    ) -> None:
        action = rpc_pb2.AlarmRequest.ACTIVATE if raised else rpc_pb2.AlarmRequest.DEACTIVATE
        named = self.member_id if member_id is None else member_id
        request = rpc_pb2.AlarmRequest(action=action, memberID=named, alarm=alarm)
        await self.proposer.propose(Command("alarm", request), rpc_pb2.AlarmResponse)

    async def compact(self, revision: Revision) -> None:
        """Propose a compaction, as `--auto-compaction-retention` demands."""
        if not self.leadership.leads:
            raise MemberIsNotLeader  # only the leader's flags count
        await self.compact_on_any_member(revision)

    async def compact_on_any_member(self, revision: Revision) -> None:
        """Propose a compaction, as a member at its own quota does."""
        if self.is_withdrawn():
            raise MemberWithdrawn
        request = rpc_pb2.CompactionRequest(revision=revision)
        try:
            await self.proposer.propose(Command("compaction", request), rpc_pb2.CompactionResponse)
        except RevisionCompacted:
            raise
        except RequestError as refusal:
            self.on_compaction_failed(revision, refusal.message)
            raise
