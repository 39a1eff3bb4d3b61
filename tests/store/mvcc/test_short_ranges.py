"""Ranges that the event loop reads itself are short, whatever a client asks for."""

import pytest

from kvshim.base.errors import FutureRevision, RevisionCompacted
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.ranges import (
    SHORT_RANGE_BYTES,
    SHORT_RANGE_KEYS,
    execute_range,
    execute_short_range,
)
from tests.store.mvcc.conftest import Driver
from tests.support.kv_responses import message_of
from tests.support.plain_requests import ranged

ALL = {"key": b"key", "range_end": b"kez"}


def short(driver: Driver, **fields: object) -> rpc_pb2.RangeResponse | None:
    """The answer, compared with that of a reader thread, or None."""
    request = ranged(**fields)
    with driver.store.read() as view:
        result = execute_short_range(view, request)
        if result is None:
            return None
        expected = execute_range(view, request)
    assert message_of(result) == message_of(expected)
    assert result.returned == expected.returned
    return message_of(result)


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"limit": 3},
        {"limit": SHORT_RANGE_KEYS},
        {"count_only": True},
        {"keys_only": True, "sort_order": rpc_pb2.RangeRequest.DESCEND},
        {"min_mod_revision": 4},
    ],
)
def test_short_range_limit_in_keys_with_every_option(
    driver: Driver, options: dict[str, object]
) -> None:
    for number in range(SHORT_RANGE_KEYS):
        driver.put(b"key%04d" % number, b"v")
    answer = short(driver, **ALL, **options)
    assert answer is not None
    assert answer.count == SHORT_RANGE_KEYS
    driver.put(b"key9999", b"v")
    assert short(driver, **ALL, **options) is None
    assert short(driver, key=b"key9999") is not None


def test_short_range_limit_in_bytes(driver: Driver) -> None:
    driver.put(b"key0", b"v" * SHORT_RANGE_BYTES)
    driver.put(b"key1", b"v")
    assert short(driver, **ALL) is None
    assert short(driver, key=b"key0") is not None


def test_short_range_at_revision_is_a_single_key(driver: Driver) -> None:
    driver.put(b"key0", b"old")
    then = driver.store.revision
    driver.put(b"key0", b"new")
    assert short(driver, **ALL, revision=then) is None
    assert short(driver, key=b"key0", revision=then).kvs[0].value == b"old"


def test_short_range_refuses_compacted_and_future_revisions(driver: Driver) -> None:
    driver.put(b"key0", b"old")
    driver.put(b"key0", b"new")
    driver.compact(3)
    with pytest.raises(RevisionCompacted):
        short(driver, key=b"key0", revision=2)
    with pytest.raises(FutureRevision):
        short(driver, key=b"key0", revision=9)
