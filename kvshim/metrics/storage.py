"""Metrics of disks, store, watches and leases.

Store and event hub keep plain integers, which are read at each scrape. So the lower packages import
nothing of Prometheus, and cost nothing between scrapes.
"""

from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import (
    DISK_SECONDS,
    Callbacks,
    exponential,
)
from kvshim.metrics.tally import TallyHistogram

HASH_SECONDS = exponential(0.01, 2, 15)
BACKUP_SECONDS = exponential(0.01, 2, 17)
SLICE_MILLISECONDS = exponential(1, 2, 13)
COMPACTION_MILLISECONDS = exponential(100, 2, 14)
TTL_SECONDS = exponential(1, 2, 24)
"""The bucket layouts of etcd."""


class DiskMetrics:
    """The two SQLite files: fsyncs, commits, checkpoints and write-ahead logs."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.wal_fsync_seconds = TallyHistogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Time to write and fsync a batch of log entries.",
            buckets=DISK_SECONDS,
            registry=registry,
        )
        self.wal_written_bytes = lazy.gauge(
            "etcd_disk_wal_write_bytes_total", "Bytes of entries written to the log."
        )
        self.backup_seconds = TallyHistogram(
            "etcd_disk_backend_snapshot_duration_seconds",
            "Time to create a snapshot and send it to a client.",
            buckets=BACKUP_SECONDS,
            registry=registry,
        )
        self.backend_commit_seconds = TallyHistogram(
            "etcd_disk_backend_commit_duration_seconds",
            "Duration of commits to kv.db.",
            buckets=DISK_SECONDS,
            registry=registry,
        )
        self.checkpoint_seconds = TallyHistogram(
            "kvshim_checkpoint_duration_seconds",
            "Duration of WAL checkpoints of kv.db.",
            buckets=DISK_SECONDS,
            registry=registry,
        )
        self.wal_size_bytes = lazy.gauge(
            "kvshim_wal_size_bytes", "Size of the write-ahead log of kv.db."
        )
        self.wal_pinned_seconds = lazy.gauge(
            "kvshim_wal_pinned_seconds",
            "How long a reader has been blocking the reset of the write-ahead log of kv.db.",
        )
        self.free = lazy.gauge(
            "kvshim_disk_free_bytes", "Free space on the file system of the data directory."
        )
        self.size = lazy.gauge(
            "kvshim_disk_size_bytes", "Size of the file system of the data directory."
        )
        self.durable_index = lazy.gauge(
            "kvshim_durable_index",
            "Last log index that is synced to disk in kv.db; later entries are replayed after a"
            " power failure.",
        )


class BackupMetrics:
    """Backups by `--backup-to`. All values are 0 on a member without it."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.sends = lazy.gauge(
            "kvshim_backup_sends", "1 if this member currently uploads the backups, else 0."
        )
        self.lag = lazy.gauge(
            "kvshim_backup_lag_seconds", "Age of the oldest change that has not been backed up yet."
        )
        self.last_sent = lazy.gauge(
            "kvshim_backup_last_sent_timestamp_seconds",
            "Unix time of the latest point in time that can be restored.",
        )
        self.last_copy = lazy.gauge(
            "kvshim_backup_last_copy_timestamp_seconds",
            "Unix time of the latest full backup.",
        )
        self.last_verified = lazy.gauge(
            "kvshim_backup_last_verified_timestamp_seconds",
            "Unix time of the latest verified full backup.",
        )
        self.copy_interval = lazy.gauge(
            "kvshim_backup_copy_interval_seconds",
            "Usual time between full backups: as configured, or else by the size of the store.",
        )
        self.not_deleted = lazy.gauge(
            "kvshim_backup_retention_failing", "1 if expired backups cannot be deleted, else 0."
        )
        self.key_changed = lazy.gauge(
            "kvshim_backup_key_changed",
            "1 if the key file cannot decrypt all retained backups, else 0.",
        )
        self.other_clusters = lazy.gauge(
            "kvshim_backup_other_clusters",
            "Number of other clusters with the same cluster ID that have backups in the"
            " destination.",
        )
        self.failures = lazy.counter(
            "kvshim_backup_failures_total", "Number of failed backup attempts."
        )
        self.files = lazy.counter(
            "kvshim_backup_files_total", "Number of incremental backup files uploaded."
        )
        self.sent_bytes = lazy.counter(
            "kvshim_backup_sent_bytes_total", "Bytes of incremental backups uploaded."
        )


class MvccMetrics:
    """Revisions, keys, sizes and operations of the store."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.db_total_size = lazy.gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "Size of kv.db on disk, excluding its write-ahead log.",
        )
        self.db_total_size_in_use = lazy.gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes", "Size of kv.db, excluding free pages."
        )
        self.current_revision = lazy.gauge(
            "etcd_debugging_mvcc_current_revision", "Current revision of the store."
        )
        self.compact_revision = lazy.gauge(
            "etcd_debugging_mvcc_compact_revision", "Revision of the last compaction."
        )
        self.physically_compacted_revision = lazy.gauge(
            "kvshim_physically_compacted_revision",
            "Revision up to which compacted rows have been physically deleted.",
        )
        self.damaged = lazy.counter(
            "kvshim_mvcc_damaged_total",
            "Number of damaged key versions found by the background integrity check (scrub).",
        )
        self.differing = lazy.counter(
            "kvshim_members_differing_total",
            "Number of times this member, as leader, found a member with inconsistent data.",
        )
        self.resyncs = lazy.counter(
            "kvshim_store_resyncs_total",
            "Number of times this member's store was replaced with a copy from the leader.",
        )
        self.keys = lazy.gauge(
            "etcd_debugging_mvcc_keys_total", "Number of keys at the current revision."
        )
        self.put = lazy.counter("etcd_mvcc_put_total", "Number of puts applied by this member.")
        self.delete = lazy.counter(
            "etcd_mvcc_delete_total", "Number of keys deleted on this member."
        )
        self.txn = lazy.counter(
            "etcd_mvcc_txn_total", "Number of write transactions applied by this member."
        )
        self.range = lazy.counter(
            "etcd_mvcc_range_total",
            "Number of Range requests served by this member, excluding those in transactions.",
        )
        self.put_bytes = lazy.gauge(
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "Total size of the keys and values in the puts applied by this member.",
        )
        self.open_reads = lazy.gauge(
            "etcd_mvcc_db_open_read_transactions",
            "Number of reads in progress, plus one for the store itself, as in etcd.",
        )
        self.hash_seconds = TallyHistogram(
            "etcd_mvcc_hash_duration_seconds",
            "Time to hash the whole store.",
            buckets=HASH_SECONDS,
            registry=registry,
        )
        self.hash_revision_seconds = TallyHistogram(
            "etcd_mvcc_hash_rev_duration_seconds",
            "Time to hash the key space at a revision.",
            buckets=HASH_SECONDS,
            registry=registry,
        )


class CompactionMetrics:
    """Deletion of the versions that a compaction superseded."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.removed = lazy.counter(
            "etcd_debugging_mvcc_db_compaction_keys_total",
            "Number of key versions removed by compaction.",
        )
        self.finished_at = lazy.gauge(
            "etcd_debugging_mvcc_db_compaction_last",
            "Unix time at which the last compaction finished; 0 if none has.",
        )
        self.slice_milliseconds = TallyHistogram(
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Time for which one step of a compaction blocked writes.",
            buckets=SLICE_MILLISECONDS,
            registry=registry,
        )
        self.total_milliseconds = TallyHistogram(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Duration of compactions, from the first step to the end of the last.",
            buckets=COMPACTION_MILLISECONDS,
            registry=registry,
        )


class WatchMetrics:
    """Watchers and events of the event hub."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.watchers = lazy.gauge("etcd_debugging_mvcc_watcher_total", "Number of watchers.")
        self.slow_watchers = lazy.gauge(
            "etcd_debugging_mvcc_slow_watcher_total",
            "Number of watchers that are behind and catching up.",
        )
        self.streams = lazy.gauge(
            "etcd_debugging_mvcc_watch_stream_total", "Number of open watch streams."
        )
        self.events = lazy.counter(
            "etcd_debugging_mvcc_events_total",
            "Number of events that this member has sent to watchers.",
        )
        self.pending_events = lazy.gauge(
            "etcd_debugging_mvcc_pending_events_total",
            "Number of events waiting to be sent to watchers.",
        )
        self._sending_seconds, self._event_seconds, self._notice_seconds = (
            TallyHistogram(
                f"etcd_debugging_server_watch_send_loop_{name}_seconds",
                text,
                buckets=DISK_SECONDS,
                registry=registry,
            )
            for name, text in (
                ("watch_stream_duration", "Time to send a batch of queued events to a watcher."),
                (
                    "watch_stream_duration_per_event",
                    "Time per event to send a batch of queued events.",
                ),
                ("control_stream_duration", "Time to send a watch response that has no events."),
            )
        )

    def events_sent(self, events: int, seconds: float) -> None:
        """Events of one watch were sent together."""
        self._sending_seconds.observe(seconds)
        self._event_seconds.observe(seconds / max(events, 1))

    def notice_sent(self, seconds: float) -> None:
        """A client was told that its watch began, ended or made progress."""
        self._notice_seconds.observe(seconds)


class LeaseMetrics:
    """Leases and their renewals."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.granted = lazy.counter(
            "etcd_debugging_lease_granted_total", "Number of leases granted."
        )
        self.revoked = lazy.counter(
            "etcd_debugging_lease_revoked_total", "Number of leases revoked or expired."
        )
        self.renewed = lazy.counter(
            "etcd_debugging_lease_renewed_total",
            "Number of lease renewals handled by this member as leader.",
        )
        self.ttl = TallyHistogram(
            "etcd_debugging_lease_ttl_total",
            "TTL of granted leases, in seconds.",
            buckets=TTL_SECONDS,
            registry=registry,
        )
