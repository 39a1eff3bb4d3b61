"""`--initial-cluster-state=auto`: one set of flags serves a cluster's whole life."""

import shutil
import sys
import time
from contextlib import closing, suppress

import pytest

from kvshim.admin.calls import STATUS, StatusRequest
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient, AdminError
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.member_file import read_member
from tests.support.certs import write_timeless_certs
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.previous_versions import START
from tests.support.terminal import command_in, commands_in, paste_all, restore_in
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import kvshim, restore, wait_sender
from tests.system.cluster.clients import put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member_changes import add_learner, member_id_of, recover

AUTO, AUTO_JOIN, NEW, EXISTING = (
    f"--initial-cluster-state={state}" for state in ("auto", "auto-join", "new", "existing")
)
SECONDS_MAX = 90
KEY = b"kept"
nightly = pytest.mark.nightly(part="clusters")

DIES_AT = """
import os, signal
from {module} import {owner} as owner
owner.{name} = lambda *_, **__: os.kill(os.getpid(), signal.SIGKILL)
"""
REGISTRY = "kvshim.cluster.membership.members.MemberRegistry"
STORAGE = "kvshim.node.startup.storage.Storage"


def dying_at(method):
    """The program, killed when it calls a method."""
    module, owner, name = method.rsplit(".", 2)
    return sys.executable, "-c", DIES_AT.format(module=module, owner=owner, name=name) + START


def run_until(cluster, member, method):
    member.program = dying_at(method)
    cluster.start_all()
    assert member.wait_exit(SECONDS_MAX) == -9
    member.program = ()


def wipe(*members):
    for member in members:
        member.kill()
    for member in members:
        shutil.rmtree(member.data_dir)


def is_ready(member):
    member.require_running()
    with suppress(OSError):
        return member.page("/readyz")[0] == 200


def start_until_ready(cluster):
    cluster.start_all()
    wait_until(
        lambda: all(map(is_ready, cluster.members)), SECONDS_MAX, cluster.log_tails, every=0.2
    )


def listed(member):
    with closing(EtcdClient(member.target)) as etcd:
        return list(etcd.members().members)


def heals(cluster, keys=1):
    """Start all members. Each must become a voter with the data, and no other may be listed."""
    start_until_ready(cluster)
    voters = [(member.name, False) for member in cluster.members]
    for member in cluster.members:
        assert sorted((m.name, m.isLearner) for m in listed(member)) == voters
        with closing(EtcdClient(member.target)) as etcd:
            assert etcd.range(KEY).count == keys


def waits(member, cause):
    """The member must be live but not ready, for this reason. Returns what status prints."""

    def reason():
        member.require_running()
        try:
            AdminClient(member.data_dir / SOCKET_NAME).call(STATUS, StatusRequest())
        except AdminError as refusal:
            return str(refusal)
        return ""

    wait_until(lambda: says(reason(), cause), SECONDS_MAX, reason)
    assert (member.page("/livez")[0], member.page("/readyz")[0]) == (200, 503)
    wait_until(lambda: LogEvent.AUTO_WAITING in member.log.read_text(), SECONDS_MAX, member.tail)
    return kvshim("status", f"--data-dir={member.data_dir}", code=1)


@pytest.fixture
def founded(form):
    def make(count, *flags, **options):
        cluster = form(count, AUTO, *flags, **options)
        put(cluster.wait_leader().target, KEY)
        return cluster

    return make


def test_auto_replaces_a_lost_volume_and_the_old_one_stays_refused(founded, tmp_path):
    cluster = founded(3)
    member = cluster.followers()[0]
    old_id = member_id_of(member)
    member.kill()
    old = member.data_dir.rename(tmp_path / "old")
    member.flags = (AUTO_JOIN,)

    heals(cluster)

    assert (new_id := member_id_of(member)) != old_id
    wipe(member)
    old.rename(member.data_dir)
    cluster.restart(member)
    member.wait_exit(SECONDS_MAX)
    assert read_member(member.data_dir).removed
    assert new_id in {m.ID for m in listed(next(m for m in cluster.members if m.running))}


@nightly
def test_auto_grows_from_one_to_five_and_heals_two_at_once(founded):
    cluster = founded(1)
    for _ in range(2):
        cluster.add_member()
        cluster.add_member()
        heals(cluster)
    wipe(cluster.wait_leader(), cluster.followers()[0])
    heals(cluster)


@nightly
def test_auto_rebuilds_the_founders_store_although_the_list_has_grown(founded):
    cluster = founded(1)
    first, _, _ = cluster.members[0], cluster.add_member(), cluster.add_member()
    first.stop()
    for file in first.data_dir.glob("kv-*"):
        file.unlink()
    heals(cluster)


@nightly
def test_auto_waits_without_a_majority_until_the_survivor_is_recovered(founded):
    cluster = founded(3)
    a, b, c = cluster.members
    cluster.wait_same_revision()
    wipe(a, b)
    cluster.start_all()
    assert command_in(waits(a, wording("auto.no_leader")), "status")
    waits(b, wording("auto.no_leader"))
    c.stop()
    waits(a, wording("auto.needs_all"))
    compared = " ".join(kvshim("recover", f"--data-dir={c.data_dir}").split())
    assert compared.count(wording("auto.empty_peer")) == 2
    assert says(compared, wording("auto.old_disk"))
    done = recover(c.data_dir, "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "etcdctl" not in done.stdout
    heals(cluster)


@nightly
def test_node_with_auto_as_a_flag_advises_no_etcdctl(founded):
    (member,) = founded(1).members
    add_node = "add-node", f"--data-dir={member.data_dir}"
    assert says(kvshim(*add_node, code=1), wording("auto.add_node"))
    assert "etcdctl" not in kvshim(*add_node, f"--replace={member.name}", code=1)


@nightly
def test_import_without_keys_brings_its_roles_to_every_member(tmp_path):
    with Cluster(1, tmp_path, AUTO) as cluster:
        a = cluster.start()
        with closing(EtcdClient(a.target)) as etcd:
            role = pb.AuthRoleAddRequest(name="app")
            etcd.call("etcdserverpb.Auth/RoleAdd", role, pb.AuthRoleAddResponse)
        a.stop()
        kvshim("export", f"--data-dir={a.data_dir}", snapshot := tmp_path / "snapshot.db")
        wipe(a)
        kvshim("import", snapshot, "--bump-revision=0", f"--data-dir={a.data_dir}")
        b = cluster.add_member()
        heals(cluster, keys=0)
        with closing(EtcdClient(b.target)) as etcd:
            call = "etcdserverpb.Auth/RoleList", pb.AuthRoleListRequest(), pb.AuthRoleListResponse
            assert etcd.call(*call).roles == ["app"]


@nightly
@pytest.mark.parametrize("count", [1, 2])
def test_auto_waits_beside_backups_until_one_member_is_restored(founded, tmp_path, count):
    (backups := tmp_path / "backups").mkdir()
    cluster = founded(count, f"--backup-to={backups}")
    first, *others = cluster.members
    wait_sender(first.data_dir, time.time())
    wipe(*cluster.members)
    cluster.start_all()
    advice = waits(first, wording("auto.backups_exist"))
    for other in others:
        assert commands_in(waits(other, wording("auto.backups_exist"))) == ["kvshim status"]
    first.stop()
    paste_all(*restore_in(advice))
    heals(cluster)

    wipe(*cluster.members)
    first.flags = (*first.flags, NEW)
    heals(cluster, keys=0)


@nightly
@pytest.mark.timeout(400)  # five starts, a backup and a restore
def test_auto_starts_restored_data_only_once_no_other_member_runs(founded, tmp_path):
    (backups := tmp_path / "backups").mkdir()
    cluster = founded(1, f"--backup-to={backups}")
    a, b = cluster.members[0], cluster.add_member()
    wait_sender(a.data_dir, time.time())
    a.stop()
    restore(backups, b.data_dir)
    cluster.restart(a)
    wait_until(lambda: is_ready(a), SECONDS_MAX, a.tail)
    a.pause()  # as if it were still starting
    cluster.restart(b)
    wait_until(lambda: LogEvent.AUTO_WAITING in b.log.read_text(), SECONDS_MAX, b.tail)
    a.resume()
    waits(b, wording("auto.restore_waits"))
    wipe(a)
    heals(cluster)
    assert "member add" not in b.log.read_text(), "that would cost a sole member its quorum"


@nightly
def test_auto_founds_only_once_the_backups_can_be_read(tmp_path):
    with Cluster(1, tmp_path, AUTO, f"--backup-to={tmp_path / 'backups'}") as cluster:
        cluster.start_all()
        advice = waits(cluster.members[0], wording("auto.backups_unreadable"))
        assert says(advice, wording("auto.repair_destination"))
        assert not commands_in(advice)
        (tmp_path / "backups").mkdir()
        heals(cluster, keys=0)


@nightly
@pytest.mark.parametrize("count", [1, 2])
def test_losing_every_volume_starts_an_empty_cluster_unless_auto_join_forbids_it(founded, count):
    cluster = founded(count)
    wipe(*cluster.members)
    heals(cluster, keys=0)
    wipe(*cluster.members)
    cluster.members[0].flags = (AUTO_JOIN,)
    cluster.start_all()
    for member in cluster.members:
        waits(member, wording("auto.forbidden"))


@nightly
def test_auto_makes_one_cluster_of_an_import_on_each_member(founded, tmp_path):
    cluster = founded(1)
    a, b = cluster.members[0], cluster.add_member()
    a.stop()
    kvshim("export", f"--data-dir={a.data_dir}", tmp_path / "snapshot.db")
    wipe(a)
    for member in (a, b):
        kvshim("import", tmp_path / "snapshot.db", f"--data-dir={member.data_dir}")
    cluster.start_all()
    wait_until(lambda: is_ready(a), SECONDS_MAX, a.tail)
    waits(b, wording("auto.import_waits"))
    wipe(a)
    a.flags = (AUTO_JOIN,)
    heals(cluster)


@nightly
def test_recorded_founder_finishes_even_with_auto_join(tmp_path):
    with Cluster(2, tmp_path, AUTO) as cluster:
        a, b = cluster.members
        a.flags = (NEW,)
        b.program = dying_at(f"{STORAGE}.begin_cluster")
        b.flags = (AUTO, f"--backup-to={tmp_path / 'missing'}")  # so it cannot be the first
        cluster.start_all()
        assert b.wait_exit(SECONDS_MAX) == -9
        b.program, b.flags = (), (AUTO_JOIN,)
        heals(cluster, keys=0)
        assert member_id_of(b) in read_member(a.data_dir).founders


@nightly
def test_auto_join_resumes_under_a_new_leader_after_a_kill_at_each_step(founded):
    cluster = founded(3)
    a, b, c = cluster.members
    for step in (f"{STORAGE}.begin_joining", f"{STORAGE}.record_start", f"{REGISTRY}.promote"):
        wipe(c)
        run_until(cluster, c, step)
        (learner,) = (m.ID for m in listed(a) if m.isLearner)
        cluster.move_leader(a if cluster.wait_leader() is b else b)
        heals(cluster)
        assert (member_id_of(c) == learner) == (step != f"{STORAGE}.begin_joining")


@nightly
@pytest.mark.parametrize("step", ["remove_node", "add_learner"])
def test_auto_join_outlives_a_leader_that_is_killed_while_it_admits(founded, step):
    def prepare(member):
        member.program = dying_at(f"{REGISTRY}.{step}") if member.name == "a" else ()

    cluster = founded(3, prepare=prepare)
    a, _, c = cluster.members
    cluster.move_leader(a)
    wipe(c)
    run_until(cluster, a, f"{REGISTRY}.{step}")
    heals(cluster)


@nightly
def test_auto_does_not_resume_a_join_in_a_cluster_that_was_founded_again(founded):
    cluster = founded(1)
    a, b = cluster.members[0], cluster.add_member()
    run_until(cluster, b, f"{STORAGE}.record_peers")
    wipe(a)
    a.start(cluster.initial_cluster([a]))
    cluster.wait_leader()
    cluster.restart(b)
    advice = waits(b, wording("auto.not_listed"))
    b.stop()
    paste_all(command_in(advice, "mv"))
    heals(cluster, keys=0)


@nightly
def test_auto_promotes_no_learner_that_an_operator_has_added(founded):
    cluster = founded(1)
    a, b = cluster.members[0], cluster.add_member()
    with closing(EtcdClient(a.target)) as etcd:
        learner = add_learner(etcd, b)
    b.flags = (EXISTING,)
    cluster.restart(b)
    cluster.wait_same_revision()
    b.stop()
    b.flags = (AUTO,)
    cluster.restart(b)
    cluster.wait_same_revision()
    cluster.restart(c := cluster.add_member())
    wait_until(lambda: is_ready(c), SECONDS_MAX, c.tail)
    assert [m.ID for m in listed(a) if m.isLearner] == [learner]


@nightly
def test_auto_removes_nobody_until_the_leader_reaches_it_at_that_url(founded):
    cluster = founded(3)
    a, _, c = cluster.members
    everyone, old_id = cluster.initial_cluster(), member_id_of(c)
    c.stop()
    elsewhere = cluster.add_member()
    elsewhere.name, elsewhere.announced_port = c.name, c.announced_port
    elsewhere.start(everyone)
    waits(elsewhere, wording("auto.not_reached"))
    assert old_id in {m.ID for m in listed(a)}


@nightly
def test_auto_does_not_replace_a_member_that_runs_at_another_address(founded):
    cluster = founded(3)
    a, _, c = cluster.members
    everyone, old_id = cluster.initial_cluster(), member_id_of(c)
    c.stop()
    twin = cluster.add_member()
    twin.name, twin.announced_port = c.name, c.announced_port
    twin.peer_port, c.peer_port = c.peer_port, twin.peer_port
    c.start(everyone)
    wait_until(lambda: is_ready(c), SECONDS_MAX, c.tail)
    twin.start(everyone)
    waits(twin, wording("admission.replaced_is_running"))
    assert old_id in {m.ID for m in listed(a)}


@nightly
def test_auto_needs_an_allowed_peer_certificate_and_no_user(tmp_path):
    ca, pairs = write_timeless_certs(tmp_path, ["peer", "other"], ["127.0.0.1"])

    def flags(name):
        cert, key = pairs[name]
        files = f"--peer-cert-file={cert}", f"--peer-key-file={key}", f"--peer-trusted-ca-file={ca}"
        return AUTO, *files, "--peer-client-cert-auth", "--peer-cert-allowed-cn=peer"

    with Cluster(1, tmp_path, *flags("peer")) as cluster:
        (a,) = cluster.members
        a.peer_scheme = "https"
        cluster.start()
        with closing(EtcdClient(a.target)) as etcd:
            for call, request in {
                "UserAdd": pb.AuthUserAddRequest(name="root", password="secret"),
                "UserGrantRole": pb.AuthUserGrantRoleRequest(user="root", role="root"),
                "AuthEnable": pb.AuthEnableRequest(),
            }.items():
                etcd.call_raw(f"etcdserverpb.Auth/{call}", request.SerializeToString())
        b = cluster.add_member()
        b.peer_scheme, b.flags = "https", flags("other")
        cluster.restart(b)
        wait_until(lambda: LogEvent.AUTO_WAITING in b.log.read_text(), SECONDS_MAX, b.tail)
        assert not read_member(a.data_dir).peers
        b.stop()
        b.flags = flags("peer")
        start_until_ready(cluster)
        assert list(read_member(a.data_dir).peers) == [read_member(b.data_dir).member_id]
