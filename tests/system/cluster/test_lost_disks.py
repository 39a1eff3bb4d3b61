"""Members that lose their disks and start with unchanged flags never vote."""

import shutil
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import ALL
from tests.support.logs import require_no_traceback
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import remove, retry_while_too_early
from tests.system.cluster.versions import set_version

KEYS = 50
SECONDS_MAX = 40.0
WAITING = LogEvent.WAITING_FOR_MEMBERS


def form_with_keys(form: FormCluster, network: NetworkKind = NetworkKind.LOOPBACK) -> Cluster:
    """Three members that hold the same keys."""
    cluster = form(3, network=network)
    with client(cluster.wait_leader().target) as etcd:
        for number in range(KEYS):
            etcd.put(b"key-%d" % number, b"value")
    cluster.wait_same_revision()
    return cluster


def wipe(*members: Member) -> None:
    """Empty the data directories, as new disks would be. The members' log files begin anew."""
    for member in members:
        member.kill()
        shutil.rmtree(member.data_dir)
        member.log.unlink()


def wait_until_it_waits(member: Member) -> None:
    wait_until(lambda: WAITING in member.tail(), SECONDS_MAX, member.tail)
    assert member.running
    assert member.status() is None
    assert member.page("/livez") == (200, "ok\n")
    code, report = member.page("/readyz")
    assert (code, "RAFT NO LEADER" in report) == (503, True)


def refusal_of(member: Member) -> str:
    """The message with which the member ended."""
    process = member.process
    assert process is not None
    wait_until(lambda: not member.running, SECONDS_MAX, member.tail)
    assert process.returncode == 1, member.tail()
    require_no_traceback(member.log)
    return member.log.read_text().splitlines()[-1]


def require_keys(member: Member) -> None:
    """Check that the member still has all keys, whoever leads."""
    with client(member.target) as etcd:
        assert etcd.list_prefix(b"key-", serializable=True).count == KEYS


def stored_keys(member: Member) -> set[bytes]:
    """The keys in the member's own store."""
    with client(member.target) as etcd:
        return {kv.key for kv in etcd.range(b"\0", ALL, serializable=True, keys_only=True).kvs}


@pytest.mark.nightly(part="repairs")
def test_two_wiped_members_wait_for_the_third_and_then_refuse(form: FormCluster) -> None:
    cluster = form_with_keys(form)
    a, b, c = cluster.members
    c.stop()
    wipe(a, b)
    for member in (a, b):
        cluster.restart(member)
    for member in (a, b):
        wait_until_it_waits(member)
    cluster.restart(c)
    for member in (a, b):
        assert says(refusal_of(member), wording("bootstrap.already_bootstrapped"))
    wait_until(c.status, SECONDS_MAX, c.tail)
    require_keys(c)


def test_two_wiped_members_refuse_to_start_while_the_third_runs(form: FormCluster) -> None:
    cluster = form_with_keys(form)
    a, b, c = cluster.members
    wipe(a, b)
    for member in (a, b):
        cluster.restart(member)
    for member in (a, b):
        assert says(refusal_of(member), wording("bootstrap.already_bootstrapped"))
    require_keys(c)


def test_two_wiped_members_wait_while_the_third_is_isolated(
    form: FormCluster, cuttable_network: NetworkKind
) -> None:
    cluster = form_with_keys(form, cuttable_network)
    a, b, c = cluster.members
    cluster.isolate(c)
    wipe(a, b)
    for member in (a, b):
        cluster.restart(member)
    for member in (a, b):
        wait_until_it_waits(member)
    cluster.heal()
    for member in (a, b):
        assert says(refusal_of(member), wording("bootstrap.already_bootstrapped"))
    require_keys(c)


@pytest.mark.parametrize(
    "state", ["new", pytest.param("existing", marks=pytest.mark.nightly(part="repairs"))]
)
def test_wiped_member_refuses_to_start_and_returns_as_a_new_member(
    form: FormCluster, state: str
) -> None:
    cluster = form_with_keys(form)
    a, b, _c = cluster.members
    status = a.status()
    assert status is not None
    own_id = status.header.member_id
    wipe(a)
    a.start(cluster.initial_cluster(), state)
    sentence = refusal_of(a)

    assert says(
        sentence,
        wording(
            "bootstrap.already_bootstrapped",
            "etcdctl member remove",
            "etcdctl member add",
            "--peer-urls",
            member_id=f"{own_id:x}",
            name="a",
        ),
    )
    a.kill()
    with client(b.target) as etcd:
        remove(etcd, own_id)
        a.start(cluster.initial_cluster(), state)
        assert "etcdctl member add" in refusal_of(a)  # the member is removed, and begins no cluster
        a.kill()
        request = pb.MemberAddRequest(peerURLs=[a.peer_url])
        method = "etcdserverpb.Cluster/MemberAdd"
        retry_while_too_early(lambda: etcd.call(method, request, pb.MemberAddResponse))
    a.start(cluster.initial_cluster(), "existing")
    cluster.wait_leader(everyone=True)
    cluster.wait_same_revision()
    require_keys(a)


def test_previous_release_begins_a_cluster_with_newer_ones(
    form: FormCluster, tmp_path: Path
) -> None:
    try:
        released = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as reason:
        pytest.skip(str(reason))
    cluster = form(
        3, prepare=lambda member: set_version(member, released if member.name == "a" else None)
    )
    _a, b, c = cluster.members
    c.stop()
    wipe(b)
    cluster.restart(b)
    assert says(refusal_of(b), wording("bootstrap.already_bootstrapped"))


@pytest.mark.nightly(part="repairs")
def test_initial_cluster_forms_if_members_start_one_after_another(form: FormCluster) -> None:
    """A wiped cluster begins anew once all members are there, however late the last one is."""
    cluster = form_with_keys(form)
    a, b, c = cluster.members
    wipe(a, b, c)
    cluster.restart(a)
    wait_until_it_waits(a)
    assert a.stop() < 5.0
    cluster.restart(a)
    cluster.restart(b)
    wait_until_it_waits(b)
    cluster.restart(c)
    cluster.wait_leader(everyone=True)
    assert cluster.wait_same_revision() == 1


def test_member_keeps_committed_data_if_the_others_got_older_disks(
    form: FormCluster,
) -> None:
    """No check at the start can find this: the others' data is right, but too old."""
    cluster = form(3)
    a, b, c = cluster.members
    with client(cluster.wait_leader().target) as etcd:
        etcd.put(b"before", b"value")
    cluster.wait_same_revision()
    for member in (a, b):
        member.stop()
        shutil.copytree(member.data_dir, member.directory / "copy")
        cluster.restart(member)
    with client(cluster.wait_leader(everyone=True).target) as etcd:
        for number in range(KEYS):
            etcd.put(b"key-%d" % number, b"value")
    cluster.wait_same_revision()
    c.stop()
    for member in (a, b):
        member.kill()
        shutil.rmtree(member.data_dir)
        (member.directory / "copy").rename(member.data_dir)
        cluster.restart(member)
    with client(cluster.wait_leader().target) as etcd:
        assert etcd.list_prefix(b"key-").count == 0
        etcd.put(b"after", b"value")
    cluster.restart(c)

    # Whichever of them leads, the others do not follow: their data is never mixed.
    def refused() -> bool | None:
        return any(LogEvent.COMMITTED_LOST in member.tail() for member in (a, b, c)) or None

    wait_until(refused, SECONDS_MAX, c.tail)
    assert a.running
    assert b.running
    require_keys(c)
    for member in (a, b):
        assert stored_keys(member) == {b"before", b"after"}


def test_disk_mounted_later_is_not_mixed_with_a_new_cluster(form: FormCluster) -> None:
    """After a power cut no disk was mounted, so all members began anew with the same flags."""
    cluster = form_with_keys(form)
    a, b, c = cluster.members
    for member in cluster.members:
        member.stop()
        member.data_dir.rename(member.directory / "disk")
    cluster.start()
    for member in (a, b):
        with client(member.target) as etcd:
            etcd.put(b"new", b"value")
    c.kill()
    shutil.rmtree(c.data_dir)
    (c.directory / "disk").rename(c.data_dir)
    cluster.restart(c)
    for member in cluster.members:
        wait_until(
            lambda member=member: LogEvent.BEGUN_APART in log_of(member),
            SECONDS_MAX,
            member.tail,
        )
    wait_until(c.status, SECONDS_MAX, c.tail)
    require_keys(c)
    with client(a.target) as etcd:
        assert etcd.list_prefix(b"key-").count == 0


def log_of(member: Member) -> str:
    return member.log.read_text(errors="replace")
