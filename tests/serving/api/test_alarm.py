"""Alarms: raised and cleared by calls, raised by the quota, and the requests that they refuse."""

import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.serving.api import ops
from tests.serving.api.errors import CORRUPT, NO_SPACE, refused
from tests.support.datastore import Kind
from tests.support.grpc_client import prefix_end
from tests.support.waiting import wait_until

GET, ACTIVATE, DEACTIVATE = (
    pb.AlarmRequest.GET,
    pb.AlarmRequest.ACTIVATE,
    pb.AlarmRequest.DEACTIVATE,
)
NONE, NOSPACE, CORRUPTED = pb.NONE, pb.NOSPACE, pb.CORRUPT

QUOTA_BYTES = 40 * 2**20
MEGABYTE = b"m" * 1_000_000


def received(response):
    """The alarms of a response as (member, kind)."""
    return [(alarm.memberID, alarm.alarm) for alarm in response.alarms]


@pytest.fixture(scope="module")
def etcd(launch):
    return launch()


@pytest.fixture
def member(etcd):
    """The member's id. Clears every alarm that another test has left."""
    member_id = etcd.status().header.member_id
    yield member_id
    for alarm in etcd.alarm(GET).alarms:
        etcd.alarm(DEACTIVATE, member_id=alarm.memberID, alarm=alarm.alarm)


@pytest.fixture
def other(member):
    """Another member's id. kvshim clears its own NOSPACE within a second if it has space."""
    return member ^ 1


def test_new_store_has_no_alarm(etcd, member):
    response = etcd.alarm(GET)
    assert received(response) == []
    assert response.header.member_id == member
    assert response.header.revision == etcd.revision()


def test_alarm_is_raised_once_listed_and_cleared(etcd, other):
    assert received(etcd.alarm(ACTIVATE, member_id=other, alarm=NOSPACE)) == [(other, NOSPACE)]
    assert received(etcd.alarm(ACTIVATE, member_id=other, alarm=NOSPACE)) == [(other, NOSPACE)]
    assert received(etcd.alarm(GET)) == [(other, NOSPACE)]
    assert received(etcd.alarm(GET, alarm=NOSPACE)) == [(other, NOSPACE)]
    assert received(etcd.alarm(GET, alarm=CORRUPTED)) == []
    assert received(etcd.alarm(DEACTIVATE, member_id=other, alarm=NOSPACE)) == [(other, NOSPACE)]
    assert received(etcd.alarm(DEACTIVATE, member_id=other, alarm=NOSPACE)) == []
    assert received(etcd.alarm(GET)) == []


def test_raising_alarm_none_is_ignored(etcd, member):
    assert received(etcd.alarm(ACTIVATE, member_id=member, alarm=NONE)) == []
    assert received(etcd.alarm(GET)) == []


@pytest.mark.parametrize("number", [7, -1, 2**31 - 1, -(2**31)])
def test_alarm_of_unknown_kind_is_accepted(etcd, member, number):
    assert received(etcd.alarm(ACTIVATE, member_id=member, alarm=number)) == [(member, number)]
    assert received(etcd.alarm(GET)) == [(member, number)]
    (error,) = etcd.status().errors
    assert error.split() == [f"memberID:{member}", f"alarm:{number}"]
    etcd.put(b"k", b"goes on")
    assert received(etcd.alarm(DEACTIVATE, member_id=member, alarm=number)) == [(member, number)]


def test_alarm_makes_no_revision(etcd, member):
    before = etcd.revision()
    etcd.alarm(ACTIVATE, member_id=member, alarm=NOSPACE)
    assert etcd.revision() == before


def test_status_lists_the_alarm(etcd, other):
    etcd.alarm(ACTIVATE, member_id=other, alarm=NOSPACE)
    (error,) = etcd.status().errors
    # The number of blanks between the fields is not etcd's promise.
    assert error.split() == [f"memberID:{other}", "alarm:NOSPACE"]


def test_nospace_alarm_refuses_writes_that_take_space(etcd, other, prefix):
    lease = etcd.grant(1000).ID
    etcd.put(prefix, b"v")
    before = etcd.revision()
    etcd.alarm(ACTIVATE, member_id=other, alarm=NOSPACE)
    with refused(NO_SPACE):
        etcd.put(prefix, b"w")
    with refused(NO_SPACE):
        etcd.put(prefix, lease=lease)
    with refused(NO_SPACE):
        etcd.txn([ops.put(prefix, b"w")])
    with refused(NO_SPACE):
        etcd.txn([ops.delete(prefix)], failure=[ops.put(prefix, b"w")])
    with refused(NO_SPACE):
        etcd.txn([ops.txn(ops.put(prefix, b"w"))])
    with refused(NO_SPACE):
        etcd.grant(1000)
    assert etcd.revision() == before


def test_nospace_alarm_allows_reads_and_deletes(etcd, other, prefix):
    lease = etcd.grant(1000).ID
    for name in (b"a", b"b", b"c"):
        etcd.put(prefix + name, lease=lease)
    etcd.alarm(ACTIVATE, member_id=other, alarm=NOSPACE)
    assert etcd.list_prefix(prefix).count == 3
    assert etcd.delete(prefix + b"a").deleted == 1
    assert etcd.txn([ops.delete(prefix + b"b"), ops.get(prefix + b"c")]).succeeded
    assert etcd.keep_alive(lease)[0].TTL == 1000
    etcd.revoke(lease)
    assert etcd.list_prefix(prefix).count == 0
    etcd.compact(etcd.revision())
    etcd.alarm(DEACTIVATE, member_id=other, alarm=NOSPACE)
    etcd.put(prefix)


def test_nospace_alarm_of_any_member_counts(etcd, member, prefix):
    etcd.alarm(ACTIVATE, member_id=4711, alarm=NOSPACE)
    assert received(etcd.alarm(GET)) == [(4711, NOSPACE)]
    with refused(NO_SPACE):
        etcd.put(prefix)
    etcd.alarm(DEACTIVATE, member_id=member, alarm=NOSPACE)
    with refused(NO_SPACE):
        etcd.put(prefix)


def test_corrupt_alarm_refuses_changes(etcd, member, prefix):
    lease = etcd.grant(1000).ID
    etcd.put(prefix, b"v")
    etcd.alarm(ACTIVATE, member_id=member, alarm=CORRUPTED)
    for change in (
        lambda: etcd.put(prefix),
        lambda: etcd.delete(prefix),
        lambda: etcd.txn([ops.put(prefix)]),
        lambda: etcd.compact(etcd.revision()),
        lambda: etcd.grant(1000),
        lambda: etcd.revoke(lease),
    ):
        with refused(CORRUPT):
            change()
    assert etcd.range(prefix).kvs[0].value == b"v"


# --- the quota


@pytest.fixture(scope="module")
def full(launch):
    """A server filled up to its quota: it refused the put that does not fit."""
    etcd = launch(f"--quota-backend-bytes={QUOTA_BYTES}")
    with refused(NO_SPACE):
        for n in range(2 * QUOTA_BYTES // len(MEGABYTE)):
            etcd.put(b"full/%03d" % n, MEGABYTE)
    return etcd


@pytest.fixture
def alarmed(full, kind):
    """The member of the NOSPACE alarm.

    Front ends have new ids at each start, and raise it for member 0.
    """
    return 0 if kind is Kind.FRONT_END else full.status().header.member_id


def test_exceeded_quota_raises_nospace_alarm(full, alarmed):
    assert received(full.alarm(GET)) == [(alarmed, NOSPACE)]
    with refused(NO_SPACE):
        full.put(b"small")
    with refused(NO_SPACE):
        full.grant(1000)


def test_quota_is_not_reached_too_early(full):
    stored = full.range(b"full/", prefix_end(b"full/"), count_only=True).count
    assert stored * len(MEGABYTE) > QUOTA_BYTES // 3


def test_writes_resume_after_freeing_space_and_clearing_nospace(full, alarmed):
    full.delete(b"full/", prefix_end(b"full/"))
    full.compact(full.revision(), physical=True)
    full.defragment()
    full.alarm(DEACTIVATE, member_id=alarmed, alarm=NOSPACE)
    full.put(b"small")
    assert received(full.alarm(GET)) == []


def note(etcd, version, revision):
    """The put by which API servers agree which of them compacts."""
    key = b"compact_rev_key"
    return etcd.txn(
        [ops.put(key, b"%d" % revision)],
        compare=[ops.when(key, "version", "=", version)],
        failure=[ops.get(key)],
    )


@pytest.mark.kvshim_only
def test_kubernetes_recovers_from_nospace(launch):
    """docs/differences.md: etcd refuses that put, and the API server never compacts."""
    etcd = launch(f"--quota-backend-bytes={QUOTA_BYTES}")
    assert note(etcd, 0, 0).succeeded
    with refused(NO_SPACE):
        while True:
            etcd.put(b"busy", MEGABYTE)
    for other in (b"other", b"compact_rev_key2"):
        with refused(NO_SPACE):
            etcd.txn([ops.put(b"compact_rev_key", b"1"), ops.put(other)])
    with refused(NO_SPACE):
        etcd.put(b"compact_rev_key", b"1" * 21)

    assert note(etcd, 1, etcd.revision()).succeeded
    etcd.compact(etcd.revision())
    wait_until(lambda: not etcd.alarm(GET).alarms, 30, "nothing is stored", every=0.1)
    etcd.put(b"busy", MEGABYTE)


@pytest.mark.kvshim_only
def test_nospace_alarm_clears_itself_when_space_is_free(launch):
    etcd = launch(f"--quota-backend-bytes={QUOTA_BYTES}")
    with refused(NO_SPACE):
        for n in range(2 * QUOTA_BYTES // len(MEGABYTE)):
            etcd.put(b"full/%03d" % n, MEGABYTE)
    etcd.delete(b"full/", prefix_end(b"full/"))
    etcd.compact(etcd.revision(), physical=True)
    wait_until(lambda: not etcd.alarm(GET).alarms, 30, "nothing is stored", every=0.1)
    etcd.put(b"small")
