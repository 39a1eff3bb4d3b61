"""The measured figures and their goals, in display order. Pure data."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import assert_never


class Better(Enum):
    """Whether higher or lower values are better."""

    HIGHER = "higher"
    LOWER = "lower"


class Of(Enum):
    """What a goal applies to: the ratio to the other server, or kvshim's absolute value."""

    RATIO = "ratio"
    VALUE = "value"


@dataclass(frozen=True, slots=True)
class Goal:
    """A lower bound if higher is better, otherwise an upper bound."""

    of: Of
    limit: float


@dataclass(frozen=True, slots=True)
class Figure:
    """One row of the table. `measurement` names the measurement that produces it."""

    measurement: str
    name: str
    label: str
    better: Better
    digits: int
    goal: Goal | None = None
    beside: str = "etcd"
    """The server that the ratio is relative to."""

    def goal_text(self) -> str:
        """The goal as text, such as "<= 0.8x"; relative to etcd unless it names another server."""
        if self.goal is None:
            return ""
        sign = ">=" if self.better is Better.HIGHER else "<="
        unit = "x" if self.goal.of is Of.RATIO else ""
        of = "" if self.beside == "etcd" or not unit else f" {self.beside}"
        return f"{sign} {self.goal.limit:g}{unit}{of}"

    def subject(self, value: float | None, ratio: float | None) -> float | None:
        """Select the number that the goal applies to: kvshim's value, or its ratio."""
        if self.goal is None:
            return None
        match self.goal.of:
            case Of.RATIO:
                return ratio
            case Of.VALUE:
                return value
            case _ as never:
                assert_never(never)

    def margin(self, value: float | None, ratio: float | None) -> float | None:
        """The factor by which the result beats the goal; 1 just meets it. None if unknown."""
        subject = self.subject(value, ratio)
        if self.goal is None or subject is None:
            return None
        if self.better is Better.HIGHER:
            return subject / self.goal.limit
        return self.goal.limit / subject if subject else float("inf")


def _ratio(limit: float) -> Goal:
    return Goal(Of.RATIO, limit)


def _value(limit: float) -> Goal:
    return Goal(Of.VALUE, limit)


def _rate(measurement: str, name: str, label: str, goal: Goal | None = None) -> Figure:
    return Figure(measurement, name, label, Better.HIGHER, 0, goal)


def _of_kine(figure: Figure) -> Figure:
    return replace(figure, beside="kine")


def _low(
    measurement: str, name: str, label: str, digits: int = 1, goal: Goal | None = None
) -> Figure:
    return Figure(measurement, name, label, Better.LOWER, digits, goal)


FIGURES: Sequence[Figure] = (
    _low("day", "day_gb", "disk writes a day, with backups, GB", 2, _ratio(1.0)),
    _low("day", "day_plain_gb", "disk writes a day, without backups, GB", 2, _ratio(0.8)),
    _low("day", "day_requests_gb", "disk writes for requests, GB", 2),
    _low("day", "day_compaction_gb", "disk writes for compactions, GB", 2),
    _low("day", "day_backup_gb", "disk writes for backups, GB", 2),
    _low("day", "day_scratch_gb", "scratch files that never reached the disk, GB", 2, _value(8)),
    _low("day", "day_cpu_minutes", "CPU a day, with backups, minutes", 1, _ratio(0.7)),
    _low("day", "day_plain_cpu_minutes", "CPU a day, without backups, minutes", 1, _ratio(0.7)),
    _low("day", "day_requests_cpu_minutes", "CPU for requests, minutes", 1),
    _low("day", "day_compaction_cpu_minutes", "CPU for compactions, minutes", 1),
    _low("day", "day_backup_cpu_minutes", "CPU for backups, minutes", 1),
    _low("day", "day_requests_rss_mib", "RSS while serving, MiB", 0),
    _low("day", "day_compaction_rss_mib", "RSS during a compaction, MiB", 0),
    _low("day", "day_backup_rss_mib", "RSS during a full backup, MiB", 0),
    _low("day", "day_requests_anonymous_mib", "anonymous memory while serving, MiB", 0),
    _low("day", "day_compaction_anonymous_mib", "anonymous memory during a compaction, MiB", 0),
    _low(
        "day",
        "day_backup_anonymous_mib",
        "anonymous memory during a full backup, MiB",
        0,
        _ratio(1.2),
    ),
    _low(
        "upkeep",
        "upkeep_whole_mib",
        "compaction after all objects changed: MiB written",
        0,
        _value(60),
    ),
    _low(
        "upkeep",
        "upkeep_whole_cpu_seconds",
        "compaction after all objects changed: CPU, s",
        2,
        _ratio(2),
    ),
    _low("upkeep", "upkeep_usual_mib", "usual compaction: MiB written", 0, _value(25)),
    _low("upkeep", "upkeep_usual_cpu_seconds", "usual compaction: CPU, s", 2, _ratio(2)),
    _low("upkeep", "upkeep_updates_mib", "the updates before it: MiB written", 0, _value(60)),
    _low("upkeep", "upkeep_updates_cpu_seconds", "the updates before it: CPU, s", 2),
    _low("upkeep", "upkeep_delete_mib", "large delete: MiB written", 0),
    _low("upkeep", "upkeep_delete_cpu_seconds", "large delete: CPU, s", 2, _ratio(1.2)),
    _low("upkeep", "upkeep_delete_rss_mib", "large delete: peak RSS, MiB", 0, _value(200)),
    _low("upkeep", "upkeep_deleted_mib", "compaction after the delete: MiB written", 0),
    _low(
        "upkeep", "upkeep_deleted_cpu_seconds", "compaction after the delete: CPU, s", 2, _ratio(2)
    ),
    _low("upkeep", "upkeep_backup_mib", "full backup: MiB written", 0, _value(70)),
    _low("upkeep", "upkeep_scratch_mib", "full backup: MiB that never reached the disk", 0),
    _low("upkeep", "upkeep_backup_cpu_seconds", "full backup: CPU, s", 2, _ratio(3.5)),
    _low("upkeep", "upkeep_backup_rss_mib", "full backup: peak RSS, MiB", 0),
    _low("kube3", "kube3_rss_peak_mib", "peak RSS of a member, MiB", 0, _ratio(0.65)),
    _low("kube3", "kube3_anonymous_mib", "anonymous memory when the pods run, MiB", 0),
    _low("kube3", "kube3_later_rss_mib", "RSS at rest, MiB", 0),
    _low("kube3", "kube3_later_anonymous_mib", "anonymous memory at rest, MiB", 0),
    _low("kube3", "kube3_load_cpu_seconds", "total CPU until the pods run, s", 1, _ratio(0.8)),
    _low("kube3", "kube3_load_seconds", "time until all pods run, s", 0),
    _low("kube3", "kube3_rest_cpu_percent", "total CPU at rest, % of a core", 1, _ratio(0.5)),
    _low("burst", "burst_cpu_seconds", "total CPU until the pods run, s", 1, _ratio(0.7)),
    _low("burst", "burst_seconds", "time until all pods run, s", 0),
    _low(
        "burst",
        "burst_after_cpu_percent",
        "total CPU afterwards, % of a core",
        1,
        _ratio(0.7),
    ),
    _low("burst", "burst_rss_peak_mib", "peak RSS of a member, MiB", 0),
    _low("burst", "burst_anonymous_mib", "anonymous memory when the pods run, MiB", 0),
    _low("kube1", "kube1_rss_mib", "RSS, MiB", 0, _ratio(1.3)),
    _low("kube1", "kube1_anonymous_mib", "anonymous memory, MiB", 0),
    _low("kube1", "kube1_cpu_percent", "CPU, % of a core", 2, _ratio(1.0)),
    _low("kube1", "kube1_disk_gb", "disk writes a day, GB", 2, _ratio(1.0)),
    _of_kine(_low("kube1", "kube1_disk_gb_beside_kine", "the same, ratio to kine", 2, _ratio(1.0))),
    _low("kube1", "kube1_alone_rss_mib", "RSS without clients, MiB", 0, _value(50)),
    _low("kube1", "kube1_alone_anonymous_mib", "anonymous memory without clients, MiB", 0),
    _low("waits", "waits_get_ms", "mean time of a GET, ms", 1, _ratio(0.15)),
    _low("waits", "waits_list_ms", "mean time of a consistent LIST, ms", 1, _ratio(0.15)),
    _low("waits", "waits_apply_seconds", "kubectl apply of new objects, s"),
    _low("waits", "waits_reapply_seconds", "kubectl apply of changed objects, s"),
    _low("waits3", "waits3_get_ms", "three endpoints: mean time of a GET, ms", 1, _ratio(0.1)),
    _low("waits3", "waits3_list_ms", "three endpoints: mean time of a LIST, ms", 1, _ratio(0.1)),
    *(
        _low("progress", f"progress{members}_{name}", f"{layout}: {label}", digits)
        for members, layout in ((1, "one member"), (3, "three endpoints"))
        for name, label, digits in (
            ("responses", "responses without events", 0),
            ("store_seconds", "CPU of the store, s", 1),
            ("api_server_seconds", "CPU of the API server, s", 1),
        )
    ),
    _rate("load", "create_per_second", "creates a second", _ratio(1.3)),
    _rate("load", "update_per_second", "updates a second", _ratio(1.3)),
    _rate("load", "delete_per_second", "deletes a second", _ratio(1.3)),
    _low("load", "put_cpu_us", "CPU for a write, µs", 0, _ratio(0.7)),
    _low("load", "create_p99_ms", "latency of a create, p99, ms"),
    _low("load", "update_p99_ms", "latency of an update, p99, ms"),
    _low("load", "delete_p99_ms", "latency of a delete, p99, ms"),
    _low("load", "list_ms", "listing all objects, ms", 1, _ratio(0.8)),
    _low("load", "stream_ms", "listing them as a stream, ms"),
    _low("load", "paged_ms", "listing them in pages, ms"),
    _low("load", "rss_mib", "RSS at the end, MiB", 0),
    _low("load", "rss_peak_mib", "peak RSS, MiB", 0),
    _low("few", "few_put_cpu_us", "CPU for a write, 8 at a time, µs", 0, _ratio(0.9)),
    _low("few", "lone_put_cpu_us", "CPU for a write, one at a time, µs", 0, _ratio(1.2)),
    _low("pure", "pure_put_cpu_us", "not compiled: CPU for a write, µs", 0, _ratio(1.0)),
    _low("pure", "pure_tls_put_cpu_us", "not compiled, with TLS: CPU for a write, µs", 0),
    _rate("pure", "pure_tls_writes_per_second", "not compiled, with TLS: writes a second"),
    _rate("tls", "tls_create_per_second", "with TLS: creates a second", _ratio(1.5)),
    _rate("tls", "tls_update_per_second", "with TLS: updates a second", _ratio(1.5)),
    _rate("tls", "tls_delete_per_second", "with TLS: deletes a second", _ratio(1.5)),
    _rate("tls", "tls_get_per_second", "with TLS: reads a second"),
    _low("tls", "tls_put_cpu_us", "with TLS: CPU for a write, µs", 0),
    _rate("get", "get_per_second", "reads a second", _ratio(2.2)),
    _low("get", "get_cpu_us", "CPU for a read, µs", 0, _ratio(0.9)),
    _low("get", "get_p99_ms", "latency of a read, p99, ms"),
    _low("cpu", "cpu_keys_only_ms", "CPU for a keys-only list, ms", 1, _ratio(1.3)),
    _low("cpu", "cpu_renewal_us", "CPU for a lease's renewal, µs", 0, _ratio(1.3)),
    _rate("three", "three_writes_per_second", "three members: writes a second", _ratio(1.2)),
    _rate("three", "three_gets_per_second", "three members: reads a second", _ratio(1.0)),
    _low("three", "three_rss_peak_mib", "three members: peak RSS of one, MiB", 0),
    _low("watch", "watch_p50_ms", "delay of an event, median, ms", 1, _ratio(1.2)),
    _low("watch", "watch_p99_ms", "delay of an event, p99, ms", 1, _ratio(1.2)),
    _low("watch", "put_p50_ms", "latency of a watched write, median, ms"),
    _low("watch", "put_p99_ms", "latency of a watched write, p99, ms"),
    _low("watch", "put_p999_ms", "latency of a watched write, p99.9, ms"),
    _low("late", "late_watch_ms", "catching up after 3 s, ms"),
    _low("late", "later_watch_ms", "catching up after 13 s, ms"),
    _rate("large", "large_create_per_second", "creates a second"),
    _rate("large", "large_update_per_second", "updates a second"),
    _rate("large", "large_get_per_second", "reads a second"),
    _low("large", "large_list_ms", "listing all objects, ms", 0, _ratio(0.6)),
    _low("large", "large_stream_ms", "listing them as a stream, ms", 0, _ratio(0.6)),
    _low("large", "large_paged_ms", "listing them in pages, ms", 0, _ratio(0.1)),
    _low("large", "large_watch_p50_ms", "event delay during lists, median, ms", 1, _ratio(0.8)),
    _low("large", "large_watch_p99_ms", "event delay during lists, p99, ms", 1, _ratio(0.8)),
    _low("large", "large_rss_peak_mib", "peak RSS, MiB", 0, _ratio(0.12)),
    _low("old", "old_page_multiple", "time of an old page, in current pages", 2, _value(3)),
    _low("old", "old_get_ms", "reading a key at an old revision, ms", 2, _value(1)),
    _low("lag", "lag_p999_ms", "delay of the event loop, p99.9, ms", 1, _value(20)),
    _low("lag", "lag_max_ms", "its longest delay is at most, ms", 0),
    _low("start", "start_seconds", "start after a clean stop, s", 2, _value(1)),
    _low("start", "killed_start_seconds", "start after SIGKILL, s", 2, _value(5)),
    _low("idle", "idle_rss_mib", "RSS, MiB", 0, _value(50)),
    _low("idle", "idle_cpu_percent", "CPU, % of a core", 2, _value(1)),
    _low("idle", "idle_wakeups", "wake-ups a second", 0, _value(30)),
    _low("calm", "three_idle_cpu_percent", "one of three members: CPU, % of a core", 2, _value(1)),
    _low("calm", "three_idle_wakeups", "one of three members: wake-ups a second", 0, _value(30)),
    _low("disk", "disk_kib_per_put", "disk writes for a put, 64 at a time, KiB", 1, _ratio(2.5)),
    _low("disk", "lone_disk_kib", "disk writes for a put, one at a time, KiB"),
    _low("hour", "hour_rss_growth", "growth of RSS, factor", 2, _value(1.1)),
    _low("hour", "hour_wal_growth", "growth of the WALs, factor", 2, _value(1.1)),
    _low("hour", "hour_file_growth", "growth of the data files, factor", 2, _value(1.1)),
    _low("hour", "hour_rss_mib", "RSS at the end, MiB", 0),
    _low("hour", "hour_wal_mib", "WALs at the end, MiB", 0),
    _low("hour", "hour_file_mib", "data files at the end, MiB", 0),
    _low("hour", "hour_put_p99_ms", "latency of a write, p99, ms"),
    _of_kine(
        _rate("front", "front_create_per_second", "creates a second", _ratio(3)),
    ),
    _of_kine(_rate("front", "front_writes_per_second", "writes a second")),
    _of_kine(
        _low(
            "front", "front_near_watch_p99_ms", "event delay, same instance, p99, ms", 1, _ratio(1)
        ),
    ),
    _of_kine(
        _low(
            "front",
            "front_far_watch_p99_ms",
            "event delay, other instance, p99, ms",
            1,
            _ratio(0.1),
        ),
    ),
    _of_kine(_rate("front", "front_get_per_second", "reads a second at the other instance")),
    Figure(
        *("front", "front_writes_beside_three", "write rate, relative to three Raft members"),
        *(Better.HIGHER, 2),
    ),
    Figure(
        *("front", "front_writes_share", "write rate of one instance, relative to one member"),
        *(Better.HIGHER, 2, _value(0.7)),
    ),
    _low(
        *(
            "front",
            "front_get_behind_percent",
            "CPU that reads cost the writer and PostgreSQL, % of the reader's",
        ),
        *(1, _value(10)),
    ),
    _low("log", "log_mib", "size of the log at the end, MiB", 0),
    _low("log", "log_growth", "its growth since the middle, factor", 2, _value(1.1)),
    _low("log", "log_growth_after_dump", "the same after a pg_dump", 2, _value(1.1)),
    _low("log", "log_put_p99_ms", "latency of a write, p99, ms"),
    _low("log", "log_put_max_ms", "slowest write, ms", 0),
    _low("log", "log_dump_put_p99_ms", "latency of a write during the dump, p99, ms"),
    _low("log", "log_dump_put_max_ms", "slowest write during the dump, ms", 0, _value(1000)),
)


def shown(measurements: Sequence[str]) -> list[Figure]:
    """Return the figures that these measurements produce."""
    return [figure for figure in FIGURES if figure.measurement in measurements]
