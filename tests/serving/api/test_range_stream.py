"""KV.RangeStream: the response of Range in chunks, all of them at one revision."""

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.serving.api.errors import (
    COMPACTED,
    EMPTY_KEY,
    FUTURE_REVISION,
    INVALID_SORT,
    STREAM_NO_FILTER,
    STREAM_NO_SORT,
    refused,
)
from tests.serving.api.ops import values
from tests.support.grpc_client import prefix_end

MAX_REQUEST_BYTES = 1_572_864
LARGE = 100_000


@pytest.fixture(scope="module")
def letters(etcd):
    for letter in (b"a", b"b", b"c", b"d", b"e"):
        etcd.put(b"stream/" + letter, letter)
    return b"stream/"


@pytest.fixture(scope="module")
def heavy(etcd):
    """Fifty keys of 100 kB: several times the limit for one request."""
    for n in range(50):
        etcd.put(b"heavy/%02d" % n, b"%02d" % n * (LARGE // 2))
    return b"heavy/"


def stream(etcd, prefix, **options):
    return etcd.range_stream(prefix, prefix_end(prefix), **options)


def merged(chunks):
    """The chunks merged as a client does it."""
    complete = pb.RangeResponse()
    for chunk in chunks:
        complete.MergeFrom(chunk)
    return complete


def assert_only_the_last_chunk_says_more_than_keys(chunks):
    assert chunks[-1].HasField("header")
    for chunk in chunks[:-1]:
        assert not chunk.HasField("header")
        assert (chunk.count, chunk.more) == (0, False)
        assert chunk.kvs


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"limit": 2},
        {"limit": 5},
        {"limit": -1},
        {"keys_only": True},
        {"count_only": True},
        {"count_only": True, "limit": 2},
        {"serializable": True},
        {"sort_order": pb.RangeRequest.ASCEND},
        {"revision": -1},
    ],
    ids=str,
)
def test_range_stream_chunks_merge_into_the_range_response(etcd, letters, heavy, options):
    for prefix in (letters, heavy):
        chunks = stream(etcd, prefix, **options)
        assert merged(chunks) == etcd.list_prefix(prefix, **options)
        assert_only_the_last_chunk_says_more_than_keys(chunks)


def test_range_stream_chunks_are_bounded_in_bytes(etcd, heavy):
    chunks = stream(etcd, heavy)
    assert len(chunks) > 2
    assert_only_the_last_chunk_says_more_than_keys(chunks)
    assert max(chunk.ByteSize() for chunk in chunks) < 2 * MAX_REQUEST_BYTES + LARGE
    complete = merged(chunks)
    assert complete == etcd.list_prefix(heavy)
    assert (complete.count, complete.more) == (50, False)


def test_range_stream_count_is_the_total(etcd, heavy):
    chunks = stream(etcd, heavy, limit=30)
    complete = merged(chunks)
    assert (len(complete.kvs), complete.count, complete.more) == (30, 50, True)
    assert_only_the_last_chunk_says_more_than_keys(chunks)


@pytest.mark.parametrize("old", [b"old", b"old" * LARGE], ids=["short", "long"])
def test_range_stream_at_past_revision_has_present_header(etcd, prefix, old):
    prefix += b"%d" % len(old)
    first = etcd.put(prefix, old).header.revision
    current = etcd.put(prefix, b"new").header.revision
    complete = merged(stream(etcd, prefix, revision=first))
    assert values(complete) == [old]
    assert complete.header.revision == current


def test_range_stream_with_sort_target_and_no_order(etcd, prefix):
    for name, value in ((b"a", b"3"), (b"b", b"1"), (b"c", b"2")):
        etcd.put(prefix + name, value)
    (chunk,) = stream(etcd, prefix, sort_target=pb.RangeRequest.VALUE)
    assert values(chunk) == [b"1", b"2", b"3"]


def test_range_stream_header_is_complete(etcd, letters):
    header = stream(etcd, letters)[-1].header
    assert header == etcd.list_prefix(letters).header
    assert header.member_id != 0


def test_empty_range_stream_is_one_chunk(etcd, prefix):
    (chunk,) = stream(etcd, prefix)
    assert (list(chunk.kvs), chunk.count, chunk.more) == ([], 0, False)
    assert chunk.header.revision == etcd.revision()


def test_range_stream_of_single_key_is_one_chunk(etcd, letters):
    (chunk,) = etcd.range_stream(letters + b"b")
    assert (values(chunk), chunk.count) == ([b"b"], 1)


@pytest.mark.parametrize(
    "options",
    [
        {"sort_order": pb.RangeRequest.DESCEND},
        {"sort_order": pb.RangeRequest.ASCEND, "sort_target": pb.RangeRequest.MOD},
        {"sort_order": pb.RangeRequest.DESCEND, "sort_target": pb.RangeRequest.VALUE},
    ],
    ids=str,
)
def test_range_stream_with_sort_order_is_unimplemented(etcd, letters, options):
    with refused(STREAM_NO_SORT):
        stream(etcd, letters, **options)


@pytest.mark.parametrize(
    "name",
    ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"],
)
def test_range_stream_with_revision_filters_is_unimplemented(etcd, letters, name):
    with refused(STREAM_NO_FILTER):
        stream(etcd, letters, **{name: 1})


def test_invalid_range_stream_is_refused_like_range(etcd, letters):
    with refused(EMPTY_KEY):
        etcd.range_stream(b"")
    with refused(INVALID_SORT):
        stream(etcd, letters, sort_order=9)
    with refused(INVALID_SORT):
        stream(etcd, letters, sort_target=9)


def test_range_stream_refuses_future_and_compacted_revisions(etcd, prefix):
    old = etcd.put(prefix).header.revision
    etcd.put(prefix)
    etcd.compact(old + 1)
    with refused(COMPACTED):
        stream(etcd, prefix, revision=old)
    with refused(COMPACTED):
        stream(etcd, prefix, revision=old, count_only=True)
    with refused(FUTURE_REVISION):
        stream(etcd, prefix, revision=old + 100)
