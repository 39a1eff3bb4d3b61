"""The lease component: owns their deadlines, which only the leader tracks, and the renewals.

Event loop.
"""

from kvshim.cluster.leases.calls import LeaseCalls, LeasePrimacy
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import LEASE_TTL, LEASES_KEEPALIVE
from kvshim.cluster.membership.peers import Peers


class Leases:
    """Connects the lessor and the lease calls to the member."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        lessor: Lessor,
        timeout_seconds: float,
    ) -> None:
        """Load the store's leases, and answer the lease calls of other members."""
        self._lessor = lessor
        self.primacy = LeasePrimacy(lessor, context.reader, context.leadership)
        with context.store.read() as view:
            lessor.restore(list(view.leases()))
        self.calls = LeaseCalls(
            lessor, context.reader, context.leadership, peers.calls, timeout_seconds
        )
        peers.calls.answer(LEASES_KEEPALIVE, self.calls.handle_keepalives)
        peers.calls.answer(LEASE_TTL, self.calls.handle_ttl)

    async def run(self) -> None:
        """Revoke expired leases while this member leads, until cancelled."""
        await self._lessor.run()

    async def stop(self) -> None:
        """Cancel a promotion in progress."""
        self.primacy.stop()
