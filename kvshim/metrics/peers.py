"""Metrics of the network between members: etcd's `etcd_network_*`.

Member ids are hexadecimal. Counters of the transport are read at each scrape. Durations and lost
connections are recorded as they occur, on the event loop.
"""

from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import DISK_SECONDS, Callbacks, exponential
from kvshim.metrics.tally import TallyFamily, TallyHistogram, TallyHistogramFamily

ROUND_TRIP_SECONDS = exponential(0.0001, 2, 16)
SNAPSHOT_SECONDS = exponential(0.1, 2, 10)

_BOTH = ("Local", "Remote")


class PeerMetrics:
    """Connections, bytes and failures between this member and the others."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.active = lazy.gauges(
            "etcd_network_active_peers", "1 if this member is connected to the peer, else 0.", _BOTH
        )
        self.known = lazy.gauges(
            "etcd_network_known_peers",
            "1 for each member of the cluster, including this one.",
            _BOTH,
        )
        self.disconnected = TallyFamily(
            "etcd_network_disconnected_peers_total",
            "Number of times the connection to the peer was lost.",
            _BOTH,
            registry=registry,
        )
        self.sent_bytes = lazy.counters(
            "etcd_network_peer_sent_bytes_total", "Bytes sent to the peer.", ("To",)
        )
        self.received_bytes = lazy.counters(
            "etcd_network_peer_received_bytes_total",
            "Bytes received from the peer.",
            ("From",),
        )
        self.sent_failures = lazy.counters(
            "etcd_network_peer_sent_failures_total",
            "Number of messages to the peer that were dropped.",
            ("To",),
        )
        self.received_failures = lazy.counters(
            "etcd_network_peer_received_failures_total",
            "Number of connections from the peer that ended with a protocol or I/O error.",
            ("From",),
        )
        self.round_trip_seconds = TallyHistogramFamily(
            "etcd_network_peer_round_trip_time_seconds",
            "Round-trip time of pings to the peer.",
            ("To",),
            ROUND_TRIP_SECONDS,
            registry=registry,
        )


class PeerSnapshotMetrics:
    """Snapshots sent and received when a member is too far behind to catch up from the log."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        to, sender = ("To",), ("From",)
        self.sending = lazy.gauges(
            "etcd_network_snapshot_send_inflights_total",
            "Number of snapshots currently being sent.",
            to,
        )
        self.sent = lazy.counters(
            "etcd_network_snapshot_send_success", "Number of snapshots sent successfully.", to
        )
        self.unsent = lazy.counters(
            "etcd_network_snapshot_send_failures",
            "Number of failed attempts to send a snapshot.",
            to,
        )
        self.receiving = lazy.gauges(
            "etcd_network_snapshot_receive_inflights_total",
            "Number of snapshots currently being received.",
            sender,
        )
        self.received = lazy.counters(
            "etcd_network_snapshot_receive_success",
            "Number of snapshots received successfully.",
            sender,
        )
        self.unreceived = lazy.counters(
            "etcd_network_snapshot_receive_failures",
            "Number of failed attempts to receive a snapshot.",
            sender,
        )
        self.send_seconds = TallyHistogramFamily(
            "etcd_network_snapshot_send_total_duration_seconds",
            "Time to send a snapshot, until the peer has accepted it.",
            to,
            SNAPSHOT_SECONDS,
            registry=registry,
        )
        self.receive_seconds = TallyHistogramFamily(
            "etcd_network_snapshot_receive_total_duration_seconds",
            "Time to receive and accept a snapshot from the peer.",
            sender,
            SNAPSHOT_SECONDS,
            registry=registry,
        )
        self.save_seconds = TallyHistogram(
            "etcd_snap_db_save_total_duration_seconds",
            "Time to receive and accept a snapshot, across all peers.",
            SNAPSHOT_SECONDS,
            registry=registry,
        )
        self.fsync_seconds = TallyHistogram(
            "etcd_snap_db_fsync_duration_seconds",
            "Time to fsync the file of a received snapshot.",
            DISK_SECONDS,
            registry=registry,
        )
        self.applying = lazy.gauge(
            "etcd_server_snapshot_apply_in_progress_total",
            "1 if the store is being replaced with a snapshot, else 0.",
        )
