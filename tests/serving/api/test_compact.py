"""KV.Compact: what it removes, what it keeps, and its responses."""

import pytest

from tests.serving.api.errors import COMPACTED, FUTURE_REVISION, refused
from tests.serving.api.ops import values


@pytest.mark.parametrize("physical", [False, True])
def test_compaction_removes_only_lower_revisions(etcd, prefix, physical):
    first = etcd.put(prefix, b"1").header.revision
    etcd.put(prefix, b"2")
    etcd.put(prefix, b"3")
    etcd.compact(first + 1, physical=physical)
    with refused(COMPACTED):
        etcd.range(prefix, revision=first)
    assert values(etcd.range(prefix, revision=first + 1)) == [b"2"]
    assert values(etcd.range(prefix, revision=first + 2)) == [b"3"]
    assert values(etcd.range(prefix)) == [b"3"]


def test_compaction_makes_no_revision(etcd, prefix):
    current = etcd.put(prefix).header.revision
    assert etcd.compact(current - 1).header.revision == current
    assert etcd.revision() == current


def test_compaction_keeps_unchanged_keys(etcd, prefix):
    old = etcd.put(prefix + b"old", b"kept").header.revision
    for _ in range(3):
        etcd.put(prefix + b"new")
    current = etcd.revision()
    etcd.compact(current, physical=True)
    (kv,) = etcd.range(prefix + b"old", revision=current).kvs
    assert (kv.value, kv.mod_revision, kv.create_revision) == (b"kept", old, old)


def test_compaction_keeps_deleted_key_deleted(etcd, prefix):
    etcd.put(prefix, b"v")
    deleted = etcd.delete(prefix).header.revision
    etcd.put(prefix + b"other")
    etcd.compact(deleted + 1, physical=True)
    assert etcd.range(prefix).count == 0
    assert etcd.range(prefix, revision=deleted + 1).count == 0
    assert etcd.put(prefix, b"again", prev_kv=True).header.revision == deleted + 2
    assert etcd.range(prefix).kvs[0].version == 1


def test_key_version_continues_after_compaction(etcd, prefix):
    for _ in range(3):
        etcd.put(prefix)
    etcd.compact(etcd.revision(), physical=True)
    etcd.put(prefix)
    assert etcd.range(prefix).kvs[0].version == 4


def test_compaction_at_current_revision_keeps_it_readable(etcd, prefix):
    current = etcd.put(prefix, b"v").header.revision
    etcd.compact(current)
    assert values(etcd.range(prefix, revision=current)) == [b"v"]


def test_repeated_compaction_is_refused(etcd, prefix):
    etcd.put(prefix)
    current = etcd.put(prefix).header.revision
    etcd.compact(current)
    for revision in (current, current - 1, 1, 0, -1):
        with refused(COMPACTED):
            etcd.compact(revision)
    with refused(COMPACTED):
        etcd.compact(current, physical=True)


def test_compaction_at_future_revision_is_refused(etcd):
    with refused(FUTURE_REVISION):
        etcd.compact(etcd.revision() + 1)


def test_compaction_of_a_long_history(etcd, prefix):
    calls = [etcd.put_later(prefix + b"%d" % (n % 50), b"%d" % n) for n in range(1000)]
    revision = max(call.result().header.revision for call in calls)
    before = [(kv.key, kv.value) for kv in etcd.list_prefix(prefix).kvs]
    etcd.compact(revision, physical=True)
    after = etcd.list_prefix(prefix, revision=revision)
    assert [(kv.key, kv.value) for kv in after.kvs] == before
    assert after.count == 50


def test_refused_physical_compaction_waits_for_earlier_ones(etcd, prefix):
    """The hash of a compaction appears once its rows are removed, and so shows whether they are."""
    etcd.put(prefix)
    before = etcd.revision()
    etcd.compact(before, physical=True)
    calls = [etcd.put_later(prefix + b"%d" % (n % 50), b"%d" % n) for n in range(3000)]
    revision = max(call.result().header.revision for call in calls)
    etcd.compact(revision)
    with refused(COMPACTED):
        etcd.compact(1, physical=True)
    assert etcd.hash_kv(revision).compact_revision == before
