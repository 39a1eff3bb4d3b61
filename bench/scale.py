"""The size of the workload, as one immutable value: small, default or full."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Scale:
    """Sizes and durations of all measurements. Figures are compared at the defaults."""

    objects: int = 5_000
    lone_objects: int = 2_000
    large_objects: int = 200_000
    value_bytes: int = 1024
    watchers: int = 100
    watch_rate: int = 200
    watch_seconds: float = 10.0
    list_repeats: int = 3
    large_paged_repeats: int = 1
    get_passes: int = 6
    listed_keys: int = 10_000
    key_lists: int = 200
    renewals: int = 10_000
    changes: int = 300_000
    storm_seconds: float = 20.0
    settle_seconds: float = 5.0
    idle_seconds: float = 20.0
    starts: int = 3
    wal_mib: int = 200
    hour_seconds: float = 3600.0
    hour_rate: int = 300
    compact_seconds: float = 60.0
    sample_seconds: float = 5.0
    kube_nodes: int = 60
    kube_pods: int = 1_200
    kube_pod_rate: float = 8.0
    """Pods a second. At 12, the control plane saturates two cores, and writes form batches."""
    kube_rest_seconds: float = 50.0
    kube_idle_seconds: float = 180.0
    """A multiple of `compact_seconds`, so that it holds a whole number of compactions."""
    burst_after_seconds: float = 40.0
    progress_nodes: int = 30
    progress_pods: int = 160
    """37 or 38, for `waits`, `waits3` and `progress`."""
    read_seconds: float = 5.0
    applied_objects: int = 200
    day_objects: int = 30_000
    day_cycles: int = 12
    """Compactions between two full backups."""
    day_live_seconds: int = 300
    """The time between two compactions."""
    quiet_seconds: float = 12.0
    """Longer than any server delays its buffered writes."""
    timeout_seconds: float = 3600.0
    """The timeout for one run of the load generator."""
