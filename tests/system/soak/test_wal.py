"""Files and memory of a node stay flat under overlapping lists and continuous writes.

SQLite cannot restart a WAL while any reader uses it, and a passive checkpoint waits for nobody. So
under this load the WAL of a careless program grows for ever. `--soak-seconds` sets the duration.
"""

import random
import time
from collections.abc import Callable
from operator import attrgetter

import pytest

from kvshim.logs import LogEvent
from tests.support.grpc_client import EtcdClient
from tests.support.waiting import wait_until
from tests.system.soak.load import COMPACT_EVERY_SECONDS, VALUE_BYTES, Load, load_objects
from tests.system.soak.node import (
    MIB,
    WAL_BYTES_MAX,
    WAL_SLACK_BYTES,
    WRITE_P99_SECONDS_MAX,
    Observer,
    SoakNode,
)

OBJECTS = 3_000


RAFT_WAL_BYTES_MAX = 8 * MIB
"""raft.db's WAL is copied at 4 MiB, and its file is truncated to 8 MiB."""

RAFT_BYTES_MAX = 40 * MIB
"""5,000 entries of at most 4 KiB, and those that the next slice removes."""

FILE_GROWTH_MAX = 1.15
FILE_SLACK_BYTES = 1 * MIB
"""Allowance for partly filled pages, beside the objects and the history."""

RSS_BYTES_MAX = 384 * MIB
"""Four concurrent lists of 8 MB, each joined once and sent."""

RSS_GROWTH_BYTES_MAX = 24 * MIB
"""Growth from the first third to the end of a long run; half a KiB kept for each request exceeds
it. A
slope is less exact, since concurrent lists and malloc's reserves move it by as much."""

LONG_SECONDS = 240.0


def report(load: Load, seen: Observer, seconds: float, node: SoakNode) -> str:
    """The figures of a run, one on each line."""
    record = load.record
    lines = [f"soak of {seconds:.0f} s, --wal-bytes-max {WAL_BYTES_MAX / MIB:.0f} MiB"]
    for kind in sorted(record.seconds):
        p50, p99, most = (1000 * record.percentile(kind, p) for p in (50, 99, 100))
        count = record.counts[kind]
        lines.append(f"  {kind}: {count} calls, ms p50 {p50:.1f} p99 {p99:.1f} max {most:.1f}")
    lines.append(f"  watched: {record.counts['watched']} events")
    for name in ("kv", "kv_in_use", "kv_wal", "raft", "raft_wal", "rss"):
        what = attrgetter(name)
        early, late = seen.median(what, 0.25, 0.35), seen.median(what, 0.9, 1)
        lines.append(
            f"  {name}: MiB max {seen.largest(what) / MIB:.1f}, early {early / MIB:.1f},"
            f" late {late / MIB:.1f}, slope {seen.slope(what) / MIB:+.2f}/min"
        )
    lines.append(f"  slow fsyncs: {len(node.lines(LogEvent.SLOW_FSYNC))}")
    return "\n".join(lines)


def history_bytes(load: Load, seconds: float) -> float:
    """Most bytes of history: a compaction goes up to where the previous one began."""
    puts_per_second = load.record.counts["put"] / seconds
    return 2 * COMPACT_EVERY_SECONDS * puts_per_second * sum(VALUE_BYTES) / 2


@pytest.mark.nightly(part="clusters")
def test_wal_and_memory_stay_flat_under_overlapping_lists_and_writes(
    node: SoakNode, soak_seconds: float, rng: random.Random, print_figures: Callable[[str], None]
) -> None:
    client = EtcdClient(node.target)
    load_objects(client, OBJECTS, rng)
    loaded = node.metric("etcd_mvcc_db_total_size_in_bytes")
    with Load(node.target, OBJECTS, rng) as load, Observer(node) as seen:
        load.held.note_revision(client.revision())
        load.start(*[load.write] * 4, *[load.list_all] * 3, load.stream_all, load.list_pages)
        load.start(load.keep_lease, load.watch, load.compact)
        began = time.monotonic()
        least = {"put": 10 * soak_seconds, "list": soak_seconds / 2, "compact": soak_seconds / 10}

        def enough() -> bool:
            """A busy machine takes longer for the work that makes the test meaningful."""
            done = all(load.record.counts[kind] > count for kind, count in least.items())
            return done and time.monotonic() > began + soak_seconds

        wait_until(lambda: enough() or load.record.failures, 3 * soak_seconds, every=0.2)
        load.stop()
        seconds = time.monotonic() - began
    print_figures(report(load, seen, seconds, node))

    assert not load.record.failures, "\n".join(load.record.failures)
    assert load.record.percentile("put", 99) < WRITE_P99_SECONDS_MAX
    assert not node.lines(LogEvent.LEASES_EXPIRED)
    assert not node.lines(LogEvent.WAL_PINNED)

    assert seen.largest(lambda sample: sample.kv_wal) < WAL_BYTES_MAX + WAL_SLACK_BYTES
    assert seen.largest(lambda sample: sample.raft_wal) < RAFT_WAL_BYTES_MAX
    assert seen.largest(lambda sample: sample.raft) < RAFT_BYTES_MAX
    in_use, spare = attrgetter("kv_in_use"), history_bytes(load, seconds) + FILE_SLACK_BYTES
    file_bytes_max = FILE_GROWTH_MAX * loaded + spare
    assert seen.median(in_use, 0.9, 1) < file_bytes_max
    # The file keeps the size of its fullest moment, which may lie between two checkpoints.
    assert seen.largest(lambda sample: sample.kv) < seen.largest(in_use) + spare
    assert seen.largest(lambda sample: sample.rss) < RSS_BYTES_MAX
    if soak_seconds >= LONG_SECONDS:
        rss = attrgetter("rss")
        assert seen.median(rss, 0.9, 1) < seen.median(rss, 0.25, 0.35) + RSS_GROWTH_BYTES_MAX

    client.compact(client.revision(), physical=True)
    client.defragment()
    wait_until(lambda: node.file_bytes("kv-1.db") < file_bytes_max, 20, every=0.1)
    client.close()
