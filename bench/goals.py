"""The measured figures and their goals, in display order. Pure data."""

from __future__ import annotations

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


FOOTPRINT = ("kube3", "kube1")
"""The measurements under a real control plane, which have a table of their own in the manual."""

FIGURES: Sequence[Figure] = (
    _low("kube3", "kube3_rss_peak_mib", "three members: peak RSS of one, MiB", 0, _ratio(0.65)),
    _low("kube3", "kube3_anonymous_mib", "anonymous memory when the pods run, MiB", 0),
    _low("kube3", "kube3_later_rss_mib", "RSS after the rest, MiB", 0),
    _low("kube3", "kube3_later_anonymous_mib", "anonymous memory after the rest, MiB", 0),
    _low("kube3", "kube3_load_cpu_seconds", "CPU of all while pods are made, s", 1, _ratio(0.8)),
    _low("kube3", "kube3_load_seconds", "time until all pods run, s", 0),
    _low("kube3", "kube3_rest_cpu_percent", "CPU of all at rest, % of a core", 1, _ratio(0.5)),
    _low("kube1", "kube1_rss_mib", "one member, idle Kubernetes: RSS, MiB", 0, _ratio(1.3)),
    _low("kube1", "kube1_anonymous_mib", "anonymous memory, MiB", 0),
    _low("kube1", "kube1_cpu_percent", "CPU, % of a core", 2, _ratio(1.0)),
    _low("kube1", "kube1_disk_gb", "written to the disk, GB a day", 2, _ratio(1.0)),
    _of_kine(_low("kube1", "kube1_disk_gb_beside_kine", "the same, ratio to kine", 2, _ratio(1.0))),
    _low("kube1", "kube1_alone_rss_mib", "one member without clients: RSS, MiB", 0, _value(50)),
    _low("kube1", "kube1_alone_anonymous_mib", "anonymous memory, MiB", 0),
    _rate("load", "create_per_second", "create/s", _ratio(1.3)),
    _rate("load", "update_per_second", "update/s", _ratio(1.3)),
    _rate("load", "delete_per_second", "delete/s", _ratio(1.3)),
    _low("load", "put_cpu_us", "server CPU us per put", 0, _ratio(0.7)),
    _low("load", "create_p99_ms", "create p99 ms"),
    _low("load", "update_p99_ms", "update p99 ms"),
    _low("load", "delete_p99_ms", "delete p99 ms"),
    _low("load", "list_ms", "list all ms", 1, _ratio(0.8)),
    _low("load", "stream_ms", "list by RangeStream ms"),
    _low("load", "paged_ms", "list in pages ms"),
    _low("load", "rss_mib", "RSS at the end MiB", 0),
    _low("load", "rss_peak_mib", "RSS peak MiB", 0),
    _low("few", "few_put_cpu_us", "8 in flight: server CPU us per put", 0, _ratio(0.9)),
    _low("few", "lone_put_cpu_us", "1 in flight: server CPU us per put", 0, _ratio(1.2)),
    _low("pure", "pure_put_cpu_us", "not compiled: server CPU us per put", 0, _ratio(1.0)),
    _low("pure", "pure_tls_put_cpu_us", "not compiled, TLS: server CPU us per put", 0),
    _rate("pure", "pure_tls_writes_per_second", "not compiled, TLS: writes/s"),
    _rate("tls", "tls_create_per_second", "TLS: create/s", _ratio(1.5)),
    _rate("tls", "tls_update_per_second", "TLS: update/s", _ratio(1.5)),
    _rate("tls", "tls_delete_per_second", "TLS: delete/s", _ratio(1.5)),
    _rate("tls", "tls_get_per_second", "TLS: get/s"),
    _low("tls", "tls_put_cpu_us", "TLS: server CPU us per put", 0),
    _rate("get", "get_per_second", "get/s", _ratio(1.0)),
    _low("get", "get_cpu_us", "server CPU us per get", 0, _ratio(0.9)),
    _low("get", "get_p99_ms", "get p99 ms"),
    _rate("three", "three_writes_per_second", "three nodes: writes/s", _ratio(1.2)),
    _rate("three", "three_gets_per_second", "three nodes: gets/s", _ratio(1.0)),
    _low("three", "three_rss_peak_mib", "three nodes: RSS peak of a member MiB", 0),
    _low("watch", "watch_p50_ms", "watch p50 ms", 1, _ratio(1.2)),
    _low("watch", "watch_p99_ms", "watch p99 ms", 1, _ratio(1.2)),
    _low("watch", "put_p50_ms", "put under watches p50 ms"),
    _low("watch", "put_p99_ms", "put under watches p99 ms"),
    _low("watch", "put_p999_ms", "put under watches p99.9 ms"),
    _low("late", "late_watch_ms", "watcher 3 s late catches up ms"),
    _low("late", "later_watch_ms", "watcher 13 s late catches up ms"),
    _rate("large", "large_create_per_second", "large: create/s"),
    _rate("large", "large_update_per_second", "large: update/s"),
    _rate("large", "large_get_per_second", "large: get/s"),
    _low("large", "large_list_ms", "large: list all ms", 0, _ratio(0.6)),
    _low("large", "large_stream_ms", "large: list by RangeStream ms", 0, _ratio(0.6)),
    _low("large", "large_paged_ms", "large: list in pages ms", 0, _ratio(0.1)),
    _low("large", "large_watch_p50_ms", "large: watch p50 under lists ms", 1, _ratio(0.8)),
    _low("large", "large_watch_p99_ms", "large: watch p99 under lists ms", 1, _ratio(0.8)),
    _low("large", "large_rss_peak_mib", "large: RSS peak MiB", 0, _ratio(0.12)),
    _low("old", "old_page_multiple", "page far back / page at head", 2, _value(3)),
    _low("old", "old_get_ms", "get far back ms", 2, _value(1)),
    _low("lag", "lag_p999_ms", "loop lag under a storm p99.9 ms", 1, _value(20)),
    _low("lag", "lag_max_ms", "loop lag under a storm, bucket of the longest, ms", 0),
    _low("start", "start_seconds", "large: start to ready s", 2, _value(1)),
    _low("start", "killed_start_seconds", "large: start after SIGKILL s", 2, _value(5)),
    _low("idle", "idle_rss_mib", "idle: RSS MiB", 0, _value(50)),
    _low("idle", "idle_cpu_percent", "idle: CPU %", 2, _value(1)),
    _low("idle", "idle_wakeups", "idle: wake-ups /s", 0, _value(30)),
    _low("calm", "three_idle_cpu_percent", "three nodes idle: CPU of a member %", 2, _value(1)),
    _low("calm", "three_idle_wakeups", "three nodes idle: wake-ups of a member /s", 0, _value(30)),
    _low("disk", "disk_kib_per_put", "KiB written per put", 1, _ratio(2.5)),
    _low("disk", "lone_disk_kib", "1 in flight: KiB written per put"),
    _low("inspect", "inspect_du_cpu_seconds", "du: CPU s", 2, _value(1.5)),
    _low("inspect", "inspect_du_rss_mib", "du: RSS peak MiB", 0, _value(80)),
    _low("inspect", "inspect_sql_cpu_seconds", "sql, a field of all Pods: CPU s", 2, _value(3)),
    _low("inspect", "inspect_sql_rss_mib", "sql: RSS peak MiB", 0, _value(80)),
    _low("inspect", "inspect_history_cpu_seconds", "history of a namespace: CPU s", 2),
    _low("inspect", "inspect_history_rss_mib", "history: RSS peak MiB", 0, _value(80)),
    _low("inspect", "inspect_ui_cpu_seconds", "ui, the first view: CPU s", 2, _value(2)),
    _low("inspect", "inspect_ui_rss_mib", "ui: RSS peak MiB", 0, _value(80)),
    _low("inspect", "inspect_pinned", "du, sql, history: pinned WALs", 0, _value(0)),
    _low("tenfold", "tenfold_du_cpu_seconds", "du, 10x the objects: CPU multiple", 1, _value(10)),
    _low("tenfold", "tenfold_du_rss_mib", "du, 10x the objects: RSS multiple", 1, _value(10)),
    _low("tenfold", "tenfold_sql_cpu_seconds", "sql, 10x the objects: CPU multiple", 1, _value(10)),
    _low("tenfold", "tenfold_sql_rss_mib", "sql, 10x the objects: RSS multiple", 1, _value(10)),
    _low(
        "tenfold",
        "tenfold_history_cpu_seconds",
        "history, 10x the objects: CPU multiple",
        1,
        _value(10),
    ),
    _low(
        "tenfold",
        "tenfold_history_rss_mib",
        "history, 10x the objects: RSS multiple",
        1,
        _value(10),
    ),
    _low("tenfold", "tenfold_pinned", "10x the objects: pinned WALs", 0, _value(0)),
    _low("hour", "hour_rss_growth", "long load: RSS, end / early", 2, _value(1.1)),
    _low("hour", "hour_wal_growth", "long load: WALs, end / early", 2, _value(1.1)),
    _low("hour", "hour_file_growth", "long load: files, end / early", 2, _value(1.1)),
    _low("hour", "hour_rss_mib", "long load: RSS at the end MiB", 0),
    _low("hour", "hour_wal_mib", "long load: WALs at the end MiB", 0),
    _low("hour", "hour_file_mib", "long load: files at the end MiB", 0),
    _low("hour", "hour_put_p99_ms", "long load: put p99 ms"),
    _of_kine(
        _rate("front", "front_create_per_second", "front ends: create/s", _ratio(3)),
    ),
    _of_kine(_rate("front", "front_writes_per_second", "front ends: writes/s")),
    _of_kine(
        _low("front", "front_near_watch_p99_ms", "watch p99 ms, same instance", 1, _ratio(1)),
    ),
    _of_kine(
        _low("front", "front_far_watch_p99_ms", "watch p99 ms, other instance", 1, _ratio(0.1)),
    ),
    _of_kine(_rate("front", "front_get_per_second", "gets/s at the other instance")),
    Figure(
        *("front", "front_writes_beside_three", "writes/s, share of three Raft members'"),
        *(Better.HIGHER, 2),
    ),
    Figure(
        *("front", "front_writes_share", "one front end alone: writes/s, share of a Raft member's"),
        *(Better.HIGHER, 2, _value(0.7)),
    ),
    _low(
        *(
            "front",
            "front_get_behind_percent",
            "gets: CPU of writer and PostgreSQL, % of instance's",
        ),
        *(1, _value(10)),
    ),
    _low("log", "log_mib", "log in PostgreSQL: size at the end MiB", 0),
    _low("log", "log_growth", "log in PostgreSQL: size, end / middle", 2, _value(1.1)),
    _low("log", "log_growth_after_dump", "the same after a pg_dump", 2, _value(1.1)),
    _low("log", "log_put_p99_ms", "log in PostgreSQL: put p99 ms"),
    _low("log", "log_put_max_ms", "log in PostgreSQL: longest put ms", 0),
    _low("log", "log_dump_put_p99_ms", "put p99 ms during a pg_dump"),
    _low("log", "log_dump_put_max_ms", "longest put during a pg_dump ms", 0, _value(1000)),
)


def shown(measurements: Sequence[str]) -> list[Figure]:
    """Return the figures that these measurements produce."""
    return [figure for figure in FIGURES if figure.measurement in measurements]
