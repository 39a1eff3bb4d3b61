"""Runs a test a second time, with work split into tiny batches. A pytest plugin.

Few tests have enough data to fill a batch, a chunk or a slice, so the loops over these would turn
only once. The mark `tiny_limits` adds a run in which the constants below are very low. That affects
only this process, which always runs the sources.

A test that relies on a usual value names it: `tiny_limits(keep=["EVENTS_BYTES_MAX"])`.
"""

from collections.abc import Collection, Iterator
from pkgutil import resolve_name

import pytest

TINY: dict[str, dict[str, int]] = {
    "kvshim.backup.destination.destinations": {"PAGE_FILES": 3},
    "kvshim.backup.destination.folder": {
        "PAGE_FILES": 3,
        "_CHUNK_BYTES": 1000,
        "_DELETED_AT_ONCE": 2,
    },
    "kvshim.backup.destination.object_listing": {"PAGE_FILES": 3},
    "kvshim.backup.destination.object_store": {
        "PAGE_FILES": 3,
        "_PIECE_BYTES": 1000,
        "_DELETED_AT_ONCE": 5,
        "_DELETED_SINGLY_AT_ONCE": 2,
    },
    "kvshim.backup.layout.catalog": {"FILE_ENTRIES_MAX": 7},
    "kvshim.backup.layout.index_format": {"BLOCK_BYTES": 500},
    "kvshim.backup.layout.overview": {"_MANIFESTS_AT_ONCE": 1},
    "kvshim.backup.layout.position": {"PART_BYTES": 200},
    "kvshim.backup.layout.zstd_frames": {"_PIECE_BYTES": 1000},
    "kvshim.backup.restore.change_recorder": {"_ROWS": 2},
    "kvshim.backup.restore.rebuild": {"FILES_AT_ONCE": 2, "_CHUNK_BYTES": 1000},
    "kvshim.backup.sending.change_sender": {"FILE_ENTRIES_MAX": 7},
    "kvshim.cluster.integrity.donations": {"DONATION_BYTES": 2000, "PART_CHARACTERS": 1000},
    "kvshim.cluster.integrity.log_replay": {"_PART_BYTES": 100},
    "kvshim.cluster.leases.lessor": {"CHECKPOINT_LEASES_MAX": 2},
    "kvshim.cluster.upkeep.ledger": {"SLICE_ROWS": 3, "_SEARCH_ROWS": 3},
    "kvshim.inspection.backup_segments": {"FILES_AT_ONCE": 2},
    "kvshim.inspection.comparison": {"_KEYS_AT_ONCE": 2},
    "kvshim.inspection.replacement_loss": {"_CHUNK_BYTES": 100},
    "kvshim.inspection.store_source": {"_EDITS_AT_ONCE": 2},
    "kvshim.recovery.offline.recovery": {"_CHUNK_BYTES": 100},
    "kvshim.serving.api.maintenance": {"SNAPSHOT_PIECE_BYTES": 1000},
    "kvshim.serving.api.range_stream": {"FIRST_CHUNK_ROWS": 1, "CHUNK_BYTES": 100},
    "kvshim.serving.api.snapshots": {"_READ_BYTES": 3000},
    "kvshim.serving.transport.http2.http_runner": {"PART_BYTES_MAX": 100},
    "kvshim.serving.transport.http2.runner": {"WHOLE_BYTES_MAX": 400},
    "kvshim.serving.transport.http2.streaming": {"WHOLE_BYTES_MAX": 400, "_PART_BYTES": 100},
    "kvshim.store.apply.leases": {"KEYS_AT_ONCE": 1},
    "kvshim.store.apply.machine": {"BATCH_ENTRIES_MAX": 3},
    "kvshim.store.apply.replay": {"ENTRIES_MAX": 2},
    "kvshim.store.apply.short_commands": {"ENTRIES_MAX": 2},
    "kvshim.store.backend.copying": {"_STEP_PAGES": 2},
    "kvshim.store.backend.paged_reader": {"PAGE_ROWS": 3},
    "kvshim.store.backend.vacuum": {"SLICE_PAGES": 2},
    "kvshim.store.backend.writer": {"OPEN_ROWS_MAX": 20, "OPEN_BYTES_MAX": 3000},
    "kvshim.store.bbolt.writer": {"_BUFFER_BYTES": 4096},
    "kvshim.store.exchange.archives": {"_CHUNK_BYTES": 100},
    "kvshim.store.exchange.dqlite.dbctl": {"CHUNK_BYTES": 1000},
    "kvshim.store.exchange.dqlite.encoding": {"CHUNK_BYTES": 1000},
    "kvshim.store.exchange.dqlite.snapshot": {"CHUNK_BYTES": 1000},
    "kvshim.store.exchange.etcd_dir": {"_CHUNK_BYTES": 1000},
    "kvshim.store.exchange.etcd_wal": {"_CHUNK_BYTES": 16},
    "kvshim.store.exchange.export": {"STEP_ROWS": 3, "STEP_BYTES": 1000},
    "kvshim.store.exchange.kine_table": {"BATCH_ROWS": 3},
    "kvshim.store.exchange.load": {"BATCH_ROWS": 3, "BATCH_BYTES": 1000},
    "kvshim.store.exchange.second_read": {"BATCH_ROWS": 3},
    "kvshim.store.mvcc.batch_session": {"VERSIONS_MAX": 5, "BYTES_MAX": 3000},
    "kvshim.store.mvcc.compaction": {
        "_SEARCH_ROWS": 3,
        "_DELETE_ROWS": 2,
        "_DEAD_ROWS": 5,
        "_HASH_ROWS": 3,
        "_HASH_BYTES": 1000,
    },
    "kvshim.store.mvcc.compaction_plan": {"_KEY_ROWS": 2, "_INDEX_ROWS": 3},
    "kvshim.store.mvcc.hashing": {"STEP_ROWS": 3, "STEP_BYTES": 1000, "_ZEROS_BYTES": 16},
    "kvshim.store.mvcc.ranges": {"SHORT_RANGE_KEYS": 2, "SHORT_RANGE_BYTES": 200},
    "kvshim.store.mvcc.scrub": {"STEP_ROWS": 3, "STEP_BYTES": 1000},
    "kvshim.store.mvcc.sliced_ranges": {"UNSLICED_BYTES_MAX": 200},
    "kvshim.store.mvcc.txn": {"EVENTS_BYTES_MAX": 1000, "PART_ROWS": 2},
    "kvshim.store.mvcc.view": {
        "SELECT_ROWS": 2,
        "HISTORY_REVISIONS_MAX": 3,
        "CHUNK_BYTES": 100,
        "CHUNK_BYTES_MAX": 400,
        "FIRST_PART_ROWS": 2,
        "CHUNK_ROWS_MAX": 3,
    },
    "kvshim.store.salvage.donating": {"VERSIONS_MAX": 5},
    "kvshim.store.salvage.logged": {"_CHUNK_BYTES": 100},
    "kvshim.store.watch.batch": {"RESPONSE_BYTES_TARGET": 100, "BODY_BYTES_MAX": 400},
    "kvshim.store.watch.catchup": {
        "SLICE_BYTES": 300,
        "JOINED_BYTES_MAX": 1200,
        "GROUP_WATCHERS_MAX": 2,
    },
    "kvshim.store.watch.hub": {"FEED_BYTES_MAX": 300},
    "kvshim.store.watch.outbox": {"MERGED_BYTES_MAX": 1000},
    "kvshim.store.watch.recent_events": {"RECENT_EVENTS_MAX": 3},
    "kvshim.store.watch.stream": {"RESUMED_AT_ONCE": 1},
    "pglog.replay": {"SLICE_BYTES": 100},
    "pglog.snapshots": {"PIECE_BYTES": 1000},
    "raft.core.log": {"SPARE_BYTES_MAX": 1},
    "raft.storage.format": {"ROWS_PER_INSERT": 2},
    "raft.transport.channels": {"_WRITE_BYTES": 1},
    "raft.transport.snapshots_in": {"_CHUNK_BYTES_MAX": 300_000},  # above `snapshot_chunk_bytes`
    "raft.transport.snapshots_out": {"CHUNK_DATA_BYTES_MAX": 4000},
}
"""By module, the constants that split work, and their tiny values.

A module that imports one by its name has a copy, and so a row. tests/project/test_tiny_limits.py
checks that none is missing.
"""

DEFAULTS = {
    "kvshim.store.apply.machine:ApplyMachine.run_once": ("BATCH_ENTRIES_MAX",),
    "kvshim.store.apply.machine:ApplyMachine._next_work": ("BATCH_ENTRIES_MAX",),
    "kvshim.store.mvcc.hashing:HashRun.step": ("STEP_ROWS", "STEP_BYTES"),
    "kvshim.store.mvcc.sliced_ranges:open_range": ("UNSLICED_BYTES_MAX",),
}
"""The functions that took these constants as default arguments when they were defined."""


STATEMENTS = {
    "kvshim.store.exchange.kine_table.FETCH": ("fetch 2000", "fetch 3"),
    "pglog.entries.READ": ("limit 1024", "limit 3"),
    "pglog.entries.TRUNCATE": ("limit 1000", "limit 2"),
    "pglog.snapshots.REMOVE_PIECES": ("limit 16", "limit 2"),
}
"""SQL with such a limit in its text, and what replaces that."""


def lower(patch: pytest.MonkeyPatch, keep: Collection[str] = ()) -> None:
    """Set all constants to their tiny values, except those with a name in `keep`."""
    # All are imported first: a module that came later would keep its tiny copy.
    modules = {name: resolve_name(name) for name in TINY}
    for module, constants in TINY.items():
        for name, value in constants.items():
            if name not in keep:
                patch.setattr(modules[module], name, value)
    for function, names in DEFAULTS.items():
        values = tuple(getattr(modules[function.partition(":")[0]], name) for name in names)
        patch.setattr(resolve_name(function), "__defaults__", values)
    for statement, (usual, tiny) in STATEMENTS.items():
        text = resolve_name(statement)
        assert usual in text, f"{statement} has another limit: update STATEMENTS"
        patch.setattr(statement, text.replace(usual, tiny))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "tiny_limits(keep): also runs with tiny batches of work")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if metafunc.definition.get_closest_marker("tiny_limits"):
        metafunc.parametrize(
            "_limits", [pytest.param("usual", id=pytest.HIDDEN_PARAM), "tiny"], indirect=True
        )


@pytest.fixture(autouse=True)
def _limits(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        if getattr(request, "param", None) == "tiny":
            lower(patch, **request.node.get_closest_marker("tiny_limits").kwargs)
        yield
