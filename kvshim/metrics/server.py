"""Metrics of consensus, apply and health: etcd's `etcd_server_*`.

Counters and histograms are incremented where things happen, on any thread. Callbacks are read at
each scrape. Some gauges have names that end in `_total`, as in etcd: their value is a position in
the log.
"""

from collections.abc import Mapping
from typing import Final

from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import APPLY_SECONDS, BATCH_SIZES, DISK_SECONDS, Callbacks
from kvshim.metrics.tally import BucketCounts, TallyFamily, TallyHistogram, TallyHistogramFamily

OPERATIONS: Final = {
    "cluster_version": "ClusterVersionSet",
    "member_attributes": "ClusterMemberAttrSet",
    "login": "Authenticate",
}
"""Commands whose names in etcd cannot be derived from kvshim's."""


class ServerMetrics:
    """The member's role in the cluster, and its proposals."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        self.has_leader = lazy.gauge(
            "etcd_server_has_leader", "1 if this member has a leader, else 0."
        )
        self.is_leader = lazy.gauge(
            "etcd_server_is_leader", "1 if this member is the leader, else 0."
        )
        self.is_learner = lazy.gauge(
            "etcd_server_is_learner", "1 if this member is a learner, else 0."
        )
        self.leader_changes_seen = lazy.counter(
            "etcd_server_leader_changes_seen_total",
            "Number of leader changes that this member has seen.",
        )
        self.tie_breaker = lazy.gauges(
            "kvshim_tie_breaker_state",
            "1 for the tie-breaker's current state, else 0; only reported while it is turned on.",
            ("state",),
        )
        self.certificates = lazy.gauges(
            "kvshim_certificate_expiration_timestamp_seconds",
            "Unix time at which this member's certificate expires; 0 if it cannot be read.",
            ("kind",),
        )
        self.client_certificates = lazy.gauges(
            "kvshim_client_certificate_expiration_timestamp_seconds",
            "Unix time at which a client's certificate expires; only reported within 30 days of"
            " expiry.",
            ("name",),
        )
        self.proposals_committed = lazy.gauge(
            "etcd_server_proposals_committed_total", "Index of the last committed log entry."
        )
        self.proposals_applied = lazy.gauge(
            "etcd_server_proposals_applied_total", "Index of the last applied log entry."
        )
        self.proposals_pending = lazy.gauge(
            "etcd_server_proposals_pending", "Number of proposals waiting for a result."
        )
        self.proposals_failed = lazy.counter(
            "etcd_server_proposals_failed_total",
            "Number of proposals that failed with an unknown outcome.",
        )
        self.limit_hits = lazy.counters(
            "kvshim_limit_hits_total",
            "Number of times a client was rejected or throttled by a limit.",
            ("limit",),
        )
        self.slow_apply = TallyFamily(
            "etcd_server_slow_apply_total",
            "Number of batches that took longer to apply than the warning threshold.",
            registry=registry,
        ).labels()
        self.read_indexes_failed = lazy.counter(
            "etcd_server_read_indexes_failed_total", "Number of failed read index requests."
        )
        self.slow_read_indexes = lazy.counter(
            "etcd_server_slow_read_indexes_total",
            "Number of read index requests that timed out and were retried.",
        )
        self.heartbeat_failures = lazy.counter(
            "etcd_server_heartbeat_send_failures_total",
            "Number of times this member, as leader, sent heartbeats a full interval late.",
        )
        self.promotions = lazy.counter(
            "etcd_server_learner_promote_successes",
            "Number of learners promoted to voter through this member.",
        )
        self.promotions_refused = lazy.counters(
            "etcd_server_learner_promote_failures",
            "Number of failed learner promotions, by the error returned to the client.",
            ("Reason",),
        )
        self.alarms = lazy.gauges(
            "etcd_debugging_server_alarms",
            "1 for each active alarm; 0 for an alarm that has cleared since this member started.",
            ("server_id", "alarm_type"),
        )
        self.auth_revision = lazy.gauge(
            "etcd_debugging_auth_revision",
            "Current auth revision: the version of the users, roles and permissions.",
        )
        self.lease_expired = lazy.counter(
            "etcd_debugging_server_lease_expired_total",
            "Number of leases that expired and were queued for revocation.",
        )
        self.quota_backend_bytes = lazy.gauge(
            "etcd_server_quota_backend_bytes",
            "Storage quota in bytes. Writes are restricted above it.",
        )
        self._reserve(lazy)
        self._identity(lazy)

    def _reserve(self, lazy: Callbacks) -> None:
        self.quota_stage = lazy.gauge(
            "kvshim_quota_stage",
            "Use of the reserve above the quota: 0 none, 1 first half, 2 second half, 3 last"
            " eighth, 4 all.",
        )
        self.resource_refused = lazy.gauges(
            "kvshim_quota_resource_refused",
            "1 for each resource that may not grow, because the store is above its quota.",
            ["resource"],
        )
        self.refused_writes = lazy.counter(
            "kvshim_quota_refused_writes_total",
            "Number of writes refused without an alarm, above the quota or on a nearly full disk.",
        )

    def _identity(self, lazy: Callbacks) -> None:
        self._version = lazy.gauges(
            "etcd_server_version",
            "Always 1; the label is the etcd API version that this member serves.",
            ["server_version"],
        )
        self._id = lazy.gauges(
            "etcd_server_id",
            "Always 1; the label is the member ID in hexadecimal.",
            ["server_id"],
        )
        self._cluster_version = lazy.gauges(
            "etcd_cluster_version",
            "Always 1; the label is the etcd version that all members support.",
            ["cluster_version"],
        )
        self._features = lazy.gauges(
            "etcd_server_feature_enabled",
            "1 if the feature gate is enabled, else 0.",
            ["name", "stage"],
        )
        for gauge in (self._version, self._id, self._cluster_version, self._features):
            gauge.show({})

    def show_features(self, features: Mapping[tuple[str, str], bool]) -> None:
        """Show the feature gates by name and stage. Called once, at start."""
        self._features.show({gate: float(is_on) for gate, is_on in features.items()})

    def identify(self, server_version: str, member_id: int) -> None:
        """Show the identity of this member. Called once, at start."""
        self._version.show({(server_version,): 1})
        self._id.show({(f"{member_id:x}",): 1})

    def set_cluster_version(self, version: str) -> None:
        """Show the cluster's version instead of the previous one."""
        self._cluster_version.show({(version,): 1})


class ApplyMetrics:
    """Commands in one transaction, and their durations."""

    def __init__(self, registry: Registry) -> None:
        self.batch_size = TallyHistogram(
            "kvshim_apply_batch_size",
            "Number of commands applied per SQLite transaction.",
            buckets=BATCH_SIZES,
            registry=registry,
        )
        self.batch_seconds = TallyHistogram(
            "kvshim_apply_batch_duration_seconds",
            "Time to apply and commit one batch.",
            buckets=DISK_SECONDS,
            registry=registry,
        )
        self._command_seconds = TallyHistogramFamily(
            "etcd_server_apply_duration_seconds",
            "Time to apply one command, excluding the commit.",
            ["version", "op", "success"],
            APPLY_SECONDS,
            registry=registry,
        )
        self._by_command: dict[tuple[str, bool], BucketCounts] = {}

    def command_applied(self, kind: str, seconds: float, succeeded: bool) -> None:  # noqa: FBT001
        """A command was applied. `kind` is its name in the log, such as `lease_grant`."""
        found = self._by_command.get((kind, succeeded))
        if found is None:
            name = OPERATIONS.get(kind) or kind.title().replace("_", "")
            found = self._command_seconds.labels("v3", name, "true" if succeeded else "false")
            self._by_command[kind, succeeded] = found
        found.observe(seconds)


class HealthMetrics:
    """Results of `/health`, `/livez` and `/readyz`."""

    def __init__(self, registry: Registry) -> None:
        self.health_success = TallyFamily(
            "etcd_server_health_success",
            "Number of /health requests that reported healthy.",
            registry=registry,
        ).labels()
        self.health_failures = TallyFamily(
            "etcd_server_health_failures",
            "Number of /health requests that reported unhealthy.",
            registry=registry,
        ).labels()
        self._passed: dict[tuple[str, ...], float] = {}
        self._healthcheck = Callbacks(registry).gauges(
            "etcd_server_healthcheck",
            "1 if the health check passed the last time it ran, else 0.",
            ["type", "name"],
        )
        self._healthcheck.read_all_from(self._passed.copy)
        self._healthchecks = TallyFamily(
            "etcd_server_healthchecks_total",
            "Number of times each health check has run, by result.",
            ["type", "name", "status"],
            registry=registry,
        )

    def check_passed(self, check_type: str, name: str) -> None:
        self._passed[check_type, name] = 1
        self._healthchecks.labels(check_type, name, "success").total += 1

    def check_failed(self, check_type: str, name: str) -> None:
        self._passed[check_type, name] = 0
        self._healthchecks.labels(check_type, name, "error").total += 1
