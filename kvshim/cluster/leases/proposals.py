"""Proposes the leader's decisions about leases, each with the term that it was made in.

Event loop.
"""

from collections.abc import Sequence

from kvshim.base.errors import MemberIsNotLeader
from kvshim.base.types import LeaseID
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import (
    LeaseCheckpointRequest,
    LeaseCheckpointResponse,
)
from kvshim.store.apply.commands import Command


class LeaseProposals:
    """Implements the lessor's `LeaseCommands`; apply refuses a decision of another term."""

    def __init__(self, proposer: Proposer, leadership: Leadership) -> None:
        self._proposer = proposer
        self._leadership = leadership

    async def revoke(self, lease: LeaseID) -> None:
        """Revoke an expired lease. Raises `MemberIsNotLeader` and other `RequestError`s."""
        command = Command(
            "lease_revoke", rpc_pb2.LeaseRevokeRequest(ID=lease), decided_in_term=self._term()
        )
        await self._proposer.propose(command, rpc_pb2.LeaseRevokeResponse)

    async def checkpoint(self, leases: Sequence[tuple[LeaseID, int]]) -> None:
        """Store the remaining seconds of each lease; 0 restores its full time."""
        request = LeaseCheckpointRequest(
            leases=[
                LeaseCheckpointRequest.Lease(id=lease, remaining_ttl=seconds)
                for lease, seconds in leases
            ]
        )
        command = Command("lease_checkpoint", request, decided_in_term=self._term())
        await self._proposer.propose(command, LeaseCheckpointResponse)

    def _term(self) -> int:
        if not self._leadership.leads:
            raise MemberIsNotLeader
        return self._leadership.term
