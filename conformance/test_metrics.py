"""The metrics page beside etcd's: names, types, labels and initial values.

The last table of docs/metrics.md lists what may be missing. Times and sizes may differ in value.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

import pytest
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families

from tests.support.datastore import Datastore, Kind, start_together
from tests.support.process import http_get
from tests.support.waiting import wait_until

BOTH = (Kind.ETCD, Kind.KVSHIM)
DOCUMENT = Path(__file__).parents[1] / "docs" / "metrics.md"
ONLY_ETCD = DOCUMENT.read_text().partition("## What only etcd has")[2]
ABSENT = re.findall(r"`([a-z_*]+)`", "".join(re.findall(r"^\| (`.*?) \|", ONLY_ETCD, re.MULTILINE)))

MEASURED = re.compile(
    r"_duration_|_size_|_bytes|_time_|_last$|_id$|_health_|_mvcc_range_|_open_read_|^process_|^os_|^promhttp_"
)
"""Values of this run or program: etcd counts a range for each request of /health, and may read at
any moment.
"""

WORK = (
    ("put", "a", "1"),
    ("put", "a", "2"),
    ("get", "a"),
    ("del", "a"),
    ("lease", "grant", "600"),
    ("alarm", "list"),
    ("endpoint", "hashkv"),
    ("member", "list"),
    ("compaction", "3"),
)

ENTRY_COUNTS = ("etcd_server_proposals_applied_total", "etcd_server_proposals_committed_total")
FIRST_ENTRIES = {Kind.ETCD: 4, Kind.KVSHIM: 5}
"""A member publishes its backup retention once the cluster's version has risen."""

SINCE_FIRST_CALL = ("etcd_server_request_duration_seconds", "etcd_server_range_duration_seconds")
"""etcd also counts its internal work, so it has these from the start."""


@dataclass(frozen=True)
class Page:
    """A scraped page: `shapes` has type and labels by name, `values` the metrics without labels."""

    shapes: Mapping[str, tuple[str, frozenset[str]]]
    values: Mapping[tuple[str, frozenset[tuple[str, str]]], float]


def parsed_page(text: str) -> Page:
    families = list(text_string_to_metric_families(text))
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    shapes = {}
    for name, kind in types.items():
        found = next(f for f in families if f.name in (name, name.removesuffix("_total")))
        shapes[name] = (kind, labels_of(found))
    samples = [sample for family in families for sample in family.samples]
    return Page(shapes, {(s.name, frozenset(s.labels.items())): s.value for s in samples})


def labels_of(family: Metric) -> frozenset[str]:
    return frozenset({label for s in family.samples for label in s.labels} - {"le", "quantile"})


def may_lack(name: str) -> bool:
    return any(fnmatch(name, pattern) for pattern in ABSENT)


def lacking(theirs: Page, ours: Page) -> dict[str, object]:
    """Metrics that etcd has and kvshim lacks, or that differ."""
    return {
        name: (shape, ours.shapes.get(name))
        for name, shape in theirs.shapes.items()
        if ours.shapes.get(name) != shape and not may_lack(name)
    }


def page_after_start(store: Datastore) -> Page:
    """The page once the cluster has agreed on its version, and kvshim has published after it."""

    def settled() -> Page | None:
        text = store.metrics()
        page, entries = parsed_page(text), FIRST_ENTRIES[store.kind]
        has_all = all(page.values[name, frozenset()] >= entries for name in ENTRY_COUNTS)
        return page if has_all and 'cluster_version="3.7"' in text else None

    return wait_until(settled, 30, store.metrics, every=0.1)


@contextmanager
def both_servers(tmp_path: Path, *flags: str) -> Iterator[tuple[Datastore, Datastore]]:
    with (
        Datastore(Kind.ETCD, tmp_path / "etcd", flags) as theirs,
        Datastore(Kind.KVSHIM, tmp_path / "kvshim", flags) as ours,
    ):
        yield theirs, ours


def test_metrics_of_a_fresh_member_equal_etcds(tmp_path: Path) -> None:
    # On a busy machine, either server would count a slow apply after the default of 100 ms.
    with both_servers(tmp_path, "--warning-apply-duration=1m") as stores:
        theirs, ours = (page_after_start(store) for store in stores)
        assert lacking(theirs, ours).keys() <= set(SINCE_FIRST_CALL)
        handled = [labels for name, labels in theirs.values if name == "grpc_server_handled_total"]
        assert len(handled) > 700
        other = {
            key: (value, ours.values.get(key))
            for key, value in theirs.values.items()
            if not MEASURED.search(key[0])
            and not may_lack(key[0])
            and not key[0].startswith((*SINCE_FIRST_CALL, "etcd_network_known_peers"))
            and ours.values.get(key) != value
        }
        counts = (FIRST_ENTRIES[Kind.ETCD], FIRST_ENTRIES[Kind.KVSHIM])
        assert other == {(name, frozenset()): counts for name in ENTRY_COUNTS}


def test_metrics_count_the_same_work_as_etcd(tmp_path: Path) -> None:
    with both_servers(tmp_path, "--metrics=extensive") as stores:
        for store in stores:
            page_after_start(store)
            # This comes first: etcd counts open reads at its commits, and the last one must see it
            # closed.
            store.etcdctl("snapshot", "save", str(store.directory / "saved.db"))
            for command in WORK:
                store.etcdctl(*command)
        theirs, ours = (parsed_page(store.metrics()) for store in stores)
        assert lacking(theirs, ours) == {}
        counted = ("grpc_server_handled", "grpc_server_started", "etcd_mvcc_", "etcd_debugging_")
        other = {
            key: (value, ours.values.get(key))
            for key, value in theirs.values.items()
            if key[0].startswith(counted)
            and not MEASURED.search(key[0])
            and not may_lack(key[0])
            and ours.values.get(key) != value
        }
        assert other == {}


def test_debug_vars_have_etcds_names(tmp_path: Path) -> None:
    with both_servers(tmp_path) as stores:
        theirs, ours = (
            json.loads(http_get(f"{store.client_url}/debug/vars")[1]) for store in stores
        )
    assert theirs.keys() == ours.keys()
    assert theirs["file_descriptor_limit"] == ours["file_descriptor_limit"]
    assert ours["memstats"].keys() <= theirs["memstats"].keys()
    status, wanted = ours["raft.status"], theirs["raft.status"]
    assert status.keys() == wanted.keys()
    assert status["raftState"] == wanted["raftState"] == "StateLeader"
    [(member, progress)] = status["progress"].items()
    assert member == status["id"] == status["lead"] == status["vote"]
    assert progress.keys() == wanted["progress"].popitem()[1].keys()


MIXIN: Mapping[str, Mapping[str, str]] = {
    "etcd_disk_backend_commit_duration_seconds_bucket": {"le": ""},
    "etcd_disk_wal_fsync_duration_seconds_bucket": {"le": ""},
    "etcd_mvcc_db_total_size_in_bytes": {},
    "etcd_mvcc_db_total_size_in_use_in_bytes": {},
    "etcd_network_client_grpc_received_bytes_total": {},
    "etcd_network_client_grpc_sent_bytes_total": {},
    "etcd_network_peer_received_bytes_total": {"From": ""},
    "etcd_network_peer_round_trip_time_seconds_bucket": {"To": "", "le": ""},
    "etcd_network_peer_sent_bytes_total": {"To": ""},
    "etcd_server_has_leader": {},
    "etcd_server_leader_changes_seen_total": {},
    "etcd_server_proposals_applied_total": {},
    "etcd_server_proposals_committed_total": {},
    "etcd_server_proposals_failed_total": {},
    "etcd_server_proposals_pending": {},
    "etcd_server_quota_backend_bytes": {},
    "grpc_server_handling_seconds_bucket": {"grpc_method": "", "grpc_type": "unary", "le": ""},
    "grpc_server_started_total": {"grpc_type": "unary"},
    "process_resident_memory_bytes": {},
}
"""Queries of the alerts and dashboards in etcd's mixin, with their labels. Empty is any value."""

STREAMS = tuple(
    (name, {"grpc_service": f"etcdserverpb.{service}", "grpc_type": "bidi_stream"})
    for name in ("grpc_server_started_total", "grpc_server_handled_total")
    for service in ("Watch", "Lease")
)
FAILURES = tuple(
    ("grpc_server_handled_total", {"grpc_type": "unary", "grpc_code": code})
    for code in (
        "Unknown",
        "FailedPrecondition",
        "ResourceExhausted",
        "Internal",
        "Unavailable",
        "DataLoss",
        "DeadlineExceeded",
    )
)


def has_sample(found: Page, name: str, wanted: Mapping[str, str]) -> bool:
    return any(
        seen == name
        and all(dict(labels).get(k, "") == v or not v for k, v in wanted.items())
        and wanted.keys() <= dict(labels).keys()
        for seen, labels in found.values
    )


@contextmanager
def cluster_of_three(kind: Kind, directory: Path) -> Iterator[list[Datastore]]:
    members = [Datastore(kind, directory / f"n{i}", name=f"n{i}") for i in range(3)]
    cluster = ",".join(f"{member.name}={member.peer_url}" for member in members)
    for member in members:
        member.flags = (f"--initial-cluster={cluster}", "--metrics=extensive")
    start_together(members)
    with ExitStack() as stack:
        for member in members:
            stack.push(member)
        yield members


@pytest.mark.parametrize("kind", BOTH, ids=lambda kind: kind.value)
def test_metrics_answer_all_queries_of_etcds_mixin(kind: Kind, tmp_path: Path) -> None:
    with cluster_of_three(kind, tmp_path) as members:
        members[0].etcdctl("put", "a", "1")
        wanted = [*MIXIN.items(), *STREAMS, *FAILURES]

        def missing(member: Datastore) -> list[object]:
            page = parsed_page(member.metrics())
            return [each for each in wanted if not has_sample(page, *each)]

        for member in members:  # etcd measures round trips about every 30 s
            wait_until(lambda m=member: not missing(m), 60, partial(missing, member), every=1)


@pytest.mark.parametrize("kind", BOTH, ids=lambda kind: kind.value)
def test_metrics_count_messages_to_a_dead_member(kind: Kind, tmp_path: Path) -> None:
    """The mixin's first alert uses these metrics."""
    with cluster_of_three(kind, tmp_path) as members:
        leads = [
            m
            for m in members
            if parsed_page(m.metrics()).values["etcd_server_is_leader", frozenset()]
        ]
        dead = next(member for member in members if member is not leads[0])
        dead.kill()
        wait_until(lambda: send_failures(leads[0]) >= 10, 30, every=0.2)


def send_failures(member: Datastore) -> float:
    values = parsed_page(member.metrics()).values
    return sum(v for (name, _), v in values.items() if name.endswith("peer_sent_failures_total"))
