"""Connects the metrics to the components that they measure, which do not know Prometheus."""

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from kvshim.admin.status import PairMode
from kvshim.base.version import ETCD_VERSION, etcd_cluster_version
from kvshim.cluster.joining.certificate_expiry import expiries
from kvshim.cluster.membership.component import ClusterMembership
from kvshim.cluster.upkeep.alarms import alarm_name
from kvshim.cluster.upkeep.usage import OTHER_KEYS
from kvshim.config import feature_gates
from kvshim.logs import NodeLog
from kvshim.metrics.instruments import Values
from kvshim.node.components import Components
from kvshim.node.peer_metering import wire_peers
from kvshim.store.backend.disk_reserve import DiskUsage

if TYPE_CHECKING:
    from kvshim.backup.sending.sender import BackupSender


def wire_metrics(parts: Components, log: NodeLog) -> None:
    """Connect every callback of `Metrics`; called once, when the node serves."""
    _wire_server(parts)
    _wire_store(parts)
    _wire_compaction(parts)
    _wire_watch_and_leases(parts)
    _wire_backups(parts)
    parts.metrics.runtime.log_lines_dropped.read_from(log.dropped)
    wire_peers(parts.metrics, parts.peers, parts.context.registry)
    parts.metrics.peer_snapshots.applying.read_from(lambda: parts.machine.is_installing)


def _wire_server(parts: Components) -> None:
    server, log, store = parts.metrics.server, parts.context.log, parts.context.store
    leadership, own_log = parts.context.leadership, parts.own_log
    dataless, quota = parts.membership.dataless, parts.delivery.quota

    def has_leader() -> float:
        """A spare learns the leader from others. A leader that cannot be used does not count."""
        known = leadership.has_leader or (dataless.was_forwarding and dataless.leader_id != 0)
        return float(known and own_log.obstacle() is None)

    def tie_breaker() -> Values:
        mode = parts.operator.pair.last_mode
        return {(each.value,): each is mode for each in PairMode if mode}

    server.tie_breaker.read_all_from(tie_breaker)
    server.has_leader.read_from(has_leader)
    server.is_leader.read_from(lambda: float(leadership.leads))
    server.is_learner.read_from(
        lambda: float(log.status().member_id in log.status().membership.learners)
    )
    server.leader_changes_seen.read_from(lambda: leadership.changes_seen)
    server.certificates.read_all_from(
        lambda: {
            (found.kind,): found.not_after
            for found in expiries(
                parts.context.config, parts.context.data_dir, parts.context.served.current()
            )
        }
    )
    server.client_certificates.read_all_from(parts.client_expiry.earliest_by_name)
    server.proposals_committed.read_from(lambda: log.status().commit_index)
    server.proposals_applied.read_from(lambda: store.applied_index)
    server.proposals_pending.read_from(lambda: parts.context.proposer.pending)
    server.proposals_failed.read_from(lambda: parts.context.proposer.failed_total)
    hits = parts.context.limit_hits.totals
    server.limit_hits.read_all_from(lambda: {(limit.value,): hits[limit] for limit in hits})
    server.read_indexes_failed.read_from(lambda: parts.context.reader.failed_total)
    server.slow_read_indexes.read_from(lambda: parts.context.reader.slow_total)
    server.heartbeat_failures.read_from(parts.own_log.late_heartbeats)
    registry = parts.context.registry
    server.promotions.read_from(lambda: registry.promotions_total)
    server.promotions_refused.read_all_from(
        lambda: {(reason,): count for reason, count in registry.promotions_refused.copy().items()}
    )
    server.alarms.read_all_from(_alarms(parts.membership))
    server.auth_revision.read_from(lambda: parts.machine.auth.state.revision)
    server.show_features(_features(parts.context.config.feature_gates))
    server.quota_backend_bytes.read_from(lambda: quota.limit_bytes)
    _wire_reserve(parts)
    server.identify(ETCD_VERSION, log.status().member_id)

    def show_version() -> None:
        # Major and minor, as etcd has it here; /version has all three numbers.
        version = etcd_cluster_version(parts.context.version.current)
        server.set_cluster_version(version.rpartition(".")[0])

    parts.context.version.on_change(show_version)
    show_version()


def _wire_reserve(parts: Components) -> None:
    server, reserve = parts.metrics.server, parts.upkeep.reserve
    server.quota_stage.read_from(lambda: reserve.state().stage.value)
    server.refused_writes.read_from(lambda: reserve.refused_total)

    def refused() -> Values:
        """The page needs no login, so it shows no folder, and nothing that a role may protect."""
        is_open = not parts.machine.auth.state.enabled
        names = (each.resource if is_open else "" for each in reserve.state().refused)
        return {(name or OTHER_KEYS,): 1 for name in names}

    server.resource_refused.read_all_from(refused)


def _alarms(membership: ClusterMembership) -> Callable[[], Values]:
    """Reads the alarms. Cleared ones stay on the page as 0, so that monitoring sees them end."""
    seen: set[tuple[int, int]] = set()

    def read() -> Values:
        active = membership.alarms()
        seen.update(active)
        return {(f"{m:x}", alarm_name(kind)): (m, kind) in active for m, kind in seen.copy()}

    return read


def _features(enabled: Collection[str]) -> dict[tuple[str, str], bool]:
    """etcd's feature gates, by name and stage."""
    return {
        (name, feature_gates.stage(name)): name in enabled for name in feature_gates.KNOWN_GATES
    }


def _wire_store(parts: Components) -> None:
    store = parts.context.store
    disk, mvcc = parts.metrics.disk, parts.metrics.mvcc
    # `store.backend` is read each time, because a snapshot replaces it.
    disk.wal_size_bytes.read_from(lambda: store.backend.sizes().wal_bytes)
    disk.wal_pinned_seconds.read_from(lambda: store.backend.pinned_seconds())  # noqa: PLW0108
    disk.free.read_from(lambda: _disk_usage(parts).free)
    disk.size.read_from(lambda: _disk_usage(parts).total)
    disk.durable_index.read_from(lambda: store.backend.durable_index())  # noqa: PLW0108
    # A spare's old store may exceed the quota, which would fire etcd's alerts.
    dataless = parts.membership.dataless
    mvcc.db_total_size.read_from(
        lambda: 0 if dataless.was_forwarding else store.backend.sizes().db_bytes
    )
    mvcc.db_total_size_in_use.read_from(
        lambda: 0 if dataless.was_forwarding else store.backend.sizes().db_bytes_in_use
    )
    disk.wal_written_bytes.read_from(parts.storage.log_bytes_written)
    ranges = [parts.metrics.calls.handled.labels(*call, "OK") for call in _RANGES]
    mvcc.range.read_from(lambda: sum(tally.total for tally in ranges))
    mvcc.open_reads.read_from(lambda: store.open_reads)
    mvcc.put.read_from(lambda: parts.machine.puts_total)
    mvcc.put_bytes.read_from(lambda: parts.machine.put_bytes_total)
    mvcc.delete.read_from(lambda: parts.machine.deletions_total)
    mvcc.txn.read_from(lambda: parts.machine.txns_total)
    mvcc.damaged.read_from(lambda: parts.integrity.scrubber.damaged_total)
    mvcc.differing.read_from(lambda: parts.integrity.divergence.differences_total)
    mvcc.resyncs.read_from(lambda: parts.integrity.corruption_handler.replaced_total)
    mvcc.keys.read_from(store.count_keys)
    mvcc.current_revision.read_from(lambda: store.revision)
    mvcc.compact_revision.read_from(lambda: store.compact_revision)
    mvcc.physically_compacted_revision.read_from(lambda: store.physically_compacted)


def _wire_backups(parts: Components) -> None:
    sender, metrics = parts.backups.sender, parts.metrics.backup

    def read(measure: Callable[[BackupSender], float]) -> Callable[[], float]:
        return lambda: 0.0 if sender is None else measure(sender)

    metrics.sends.read_from(read(lambda sender: float(sender.sends)))
    metrics.lag.read_from(read(lambda sender: sender.lag_seconds()))
    metrics.last_sent.read_from(read(lambda sender: sender.report().sent_ms / 1000))
    metrics.last_copy.read_from(read(lambda sender: sender.report().full_backup_ms / 1000))
    metrics.last_verified.read_from(read(lambda sender: sender.report().verified_ms / 1000))
    metrics.copy_interval.read_from(
        read(lambda sender: sender.full_backups.pacing.interval_seconds)
    )
    metrics.not_deleted.read_from(read(lambda sender: bool(sender.report().not_deleted)))
    metrics.key_changed.read_from(read(lambda sender: bool(sender.report().key_problem)))
    metrics.other_clusters.read_from(read(lambda sender: len(sender.report().other_clusters)))
    metrics.failures.read_from(read(lambda sender: sender.failures_total))
    metrics.files.read_from(read(lambda sender: sender.changes.files_total))
    metrics.sent_bytes.read_from(read(lambda sender: sender.changes.bytes_total))


def _disk_usage(parts: Components) -> DiskUsage:
    """The disk usage; zeros if it cannot be read, so that the page still shows the rest."""
    try:
        return parts.context.disk_usage()
    except OSError:
        return DiskUsage(0, 0)


_RANGES = (
    ("unary", "etcdserverpb.KV", "Range"),
    ("server_stream", "etcdserverpb.KV", "RangeStream"),
)


def _wire_compaction(parts: Components) -> None:
    work, metrics = parts.context.store.compactions, parts.metrics.compaction
    metrics.removed.read_from(lambda: work.removed_total)
    metrics.finished_at.read_from(lambda: int(work.finished_at))


def _wire_watch_and_leases(parts: Components) -> None:
    hub, watch = parts.delivery.hub, parts.metrics.watch
    watch.watchers.read_from(lambda: hub.watcher_count)
    watch.slow_watchers.read_from(lambda: hub.slow_watcher_count)
    watch.streams.read_from(lambda: hub.stream_count)
    watch.events.read_from(lambda: hub.events_total)
    watch.pending_events.read_from(lambda: hub.pending_events)
    lessor, lease = parts.delivery.lessor, parts.metrics.lease
    lease.granted.read_from(lambda: lessor.granted_total)
    lease.revoked.read_from(lambda: lessor.revoked_total)
    lease.renewed.read_from(lambda: lessor.renewed_total)
    parts.metrics.server.lease_expired.read_from(lambda: lessor.expired_total)
