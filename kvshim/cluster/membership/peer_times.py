"""Metrics of the peer transport. Event loop."""

from kvshim.metrics.registry import Metrics
from raft.interface import MemberId
from raft.transport import Timed


class PeerTimes:
    """Observes the times of one member's transport."""

    def __init__(self, metrics: Metrics, own_id: int) -> None:
        self._metrics = metrics
        self._own = f"{own_id:x}"

    def timed(self, member: MemberId, what: Timed, seconds: float) -> None:
        """See `TransportHooks.timed`."""
        named, peers, snapshots = f"{member:x}", self._metrics.peers, self._metrics.peer_snapshots
        match what:
            case Timed.ROUND_TRIP:
                peers.round_trip_seconds.labels(named).observe(seconds)
            case Timed.SNAPSHOT_SENT:
                snapshots.send_seconds.labels(named).observe(seconds)
            case Timed.SNAPSHOT_RECEIVED:
                snapshots.receive_seconds.labels(named).observe(seconds)
                snapshots.save_seconds.observe(seconds)
            case Timed.SNAPSHOT_SYNCED:
                snapshots.fsync_seconds.observe(seconds)

    def disconnected(self, member: MemberId) -> None:
        """Count a lost connection to this member."""
        self._metrics.peers.disconnected.labels(self._own, f"{member:x}").total += 1
