"""Connects the network's metrics to the counters of the transport between members."""

from collections.abc import Callable

from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.peers import Peers
from kvshim.metrics.instruments import Values
from kvshim.metrics.registry import Metrics
from raft.transport import Traffic


def wire_peers(metrics: Metrics, peers: Peers, registry: MemberRegistry) -> None:
    """Connect the callbacks; called once, when the node serves."""
    own = f"{registry.own_id:x}"

    def by_member(number: Callable[[Traffic], int]) -> Callable[[], Values]:
        members = peers.transport.traffic
        return lambda: {(f"{m:x}",): number(traffic) for m, traffic in members().items()}

    network, snapshots = metrics.peers, metrics.peer_snapshots
    network.known.read_all_from(lambda: {(own, f"{m.id:x}"): 1 for m in registry.members})
    network.active.read_all_from(
        lambda: {
            (own, f"{member:x}"): float(link.connected)
            for member, link in peers.transport.status().items()
        }
    )
    network.sent_bytes.read_all_from(by_member(lambda traffic: traffic.sent_bytes))
    network.received_bytes.read_all_from(by_member(lambda traffic: traffic.received_bytes))
    network.sent_failures.read_all_from(by_member(lambda traffic: traffic.sent_failures))
    network.received_failures.read_all_from(by_member(lambda traffic: traffic.received_failures))
    snapshots.sending.read_all_from(by_member(lambda t: t.snapshots_out.under_way))
    snapshots.sent.read_all_from(by_member(lambda t: t.snapshots_out.done))
    snapshots.unsent.read_all_from(by_member(lambda t: t.snapshots_out.failed))
    snapshots.receiving.read_all_from(by_member(lambda t: t.snapshots_in.under_way))
    snapshots.received.read_all_from(by_member(lambda t: t.snapshots_in.done))
    snapshots.unreceived.read_all_from(by_member(lambda t: t.snapshots_in.failed))
