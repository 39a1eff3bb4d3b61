"""Real members above their quota, and on a nearly full disk."""

import os
import subprocess
from contextlib import closing

import pytest

from kvshim.cluster.upkeep.disk_space import GUARDED_DISK_BYTES_MIN
from kvshim.logs import LogEvent
from tests.support.datastore import ETCDCTL, Datastore, Kind
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.runaway import (
    LEASE,
    POD,
    QUOTA,
    QUOTA_BYTES,
    VALUE,
    WIDGETS,
    alarms,
    assert_only_widgets_are_refused,
    pile_up,
    rewrite,
    takes,
)
from tests.system.cluster.small_disk import SmallDisk

pytestmark = pytest.mark.timeout(300)
nightly = pytest.mark.nightly(part="clusters")


def client(node):
    return closing(EtcdClient(node.target))


def kvshim(*arguments):
    done = subprocess.run(
        [KVSHIM, *arguments], capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr
    return True


@pytest.mark.long
def test_members_refuse_only_the_runaway_after_a_burst_a_failover_and_a_restart(tmp_path):
    with Cluster(3, tmp_path, QUOTA) as cluster:
        leader = cluster.start()
        with client(cluster.followers()[0]) as etcd:
            for call in [etcd.put_later(b"%bburst-%d" % (WIDGETS, n), VALUE) for n in range(200)]:
                call.exception()
            pile_up(etcd)
            etcd.put(POD, VALUE)  # members' sizes differ by some pages
            assert etcd.status().dbSizeInUse < 2 * QUOTA_BYTES
        leader.kill()
        cluster.wait_leader()
        cluster.restart(leader)
        cluster.wait_leader(60, everyone=True)
        for member in cluster.members:
            with client(member) as etcd:
                assert_only_widgets_are_refused(etcd)
            metric = 'kvshim_quota_resource_refused{resource="widgets.example.com"} 1'
            assert metric in member.page("/metrics")[1]
            assert LogEvent.ALARM_RAISED not in member.log.read_text()


def fill_evenly(etcd, folders):
    keys = (b"%b%d" % (folder, number) for number in range(200) for folder in folders)
    assert not all(takes(etcd, key, VALUE) for key in keys)


@pytest.mark.long
def test_tenant_inside_another_prefix_has_its_own_resources(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node, client(node) as etcd:
        for prefix in (b"/registry", b"/registry/beta"):
            etcd.put(prefix + b"/namespaces/kube-system")
        fill_evenly(etcd, [b"/registry/beta/pods/default/"])
        for key in (b"/registry/beta/masterleases/10.0.0.1", b"/registry/beta/secrets/a/b", POD):
            assert takes(etcd, key), key
        assert "new /registry/beta/pods/ " in run("status", f"--data-dir={node.data_dir}").stdout
        assert 'kvshim_quota_resource_refused{resource="pods"} 1' in node.metrics()


@pytest.mark.long
def test_status_and_the_log_name_all_nine_refused_resources(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node, client(node) as etcd:
        fill_evenly(etcd, [b"/registry/x.io/kind%d/" % number for number in range(9)])
        names = [f"kind{number}.x.io" for number in range(9)]
        status = run("status", f"--data-dir={node.data_dir}").stdout
        assert [name for name in names if name not in status] == []
        wait_until(lambda: ", ".join(names) in node.log.read_text(), 30, node.tail)


@pytest.mark.long
@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs etcdctl")
def test_metrics_show_no_refused_key_prefix(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node, client(node) as etcd:
        fill_evenly(etcd, [b"/customer-a/", b"/registry/customer-b/"])
        assert "customer-a" not in node.metrics()
        node.etcdctl("user", "add", "root", "--no-password")
        node.etcdctl("user", "grant-role", "root", "root")
        node.etcdctl("auth", "enable")
        assert "customer" not in node.metrics()
        assert 'kvshim_quota_resource_refused{resource="other keys"} 1' in node.metrics()


@nightly
def test_follower_at_its_own_quota_compacts_for_all_and_watches_continue(tmp_path):
    with Cluster(3, tmp_path) as cluster:
        small, large, _ = cluster.members
        small.flags = (QUOTA,)
        if cluster.start() is small:
            cluster.move_leader(large)
        with client(small) as etcd, client(large) as other, other.watch_stream() as watch:
            watch.create(POD)
            rewrite(etcd)
            wait_until(lambda: other.status().dbSizeInUse < 0.8 * QUOTA_BYTES, 90, small.tail)
            wait_until(lambda: takes(etcd, WIDGETS + b"new"), 30, small.tail)
            etcd.put(POD)
            assert watch.events(1)[0].kv.key == POD
            assert etcd.range(b"compact_rev_key").count == 0
        assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1


@nightly
def test_backups_that_lag_hold_what_was_compacted_and_a_restore_has_the_reserve(tmp_path):
    (backups := tmp_path / "backups").mkdir()
    flags = [QUOTA, f"--backup-to={backups}", "--backup-send-interval=10m"]
    with Datastore(Kind.KVSHIM, tmp_path / "old", flags) as node, client(node) as etcd:
        back_up = ("backup", "now", f"--data-dir={node.data_dir}")
        wait_until(lambda: kvshim(*back_up), 60, node.tail, ignoring=AssertionError)
        pile_up(etcd)
        revision = etcd.put(POD, VALUE).header.revision
        etcd.delete(b"/", prefix_end(b"/"))
        wait_until(lambda: LogEvent.QUOTA_COMPACTED in node.log.read_text(), 90, node.tail)
        kvshim(*back_up)
    new = Datastore(Kind.KVSHIM, tmp_path / "new", [QUOTA])
    kvshim("restore", f"--from={backups}", f"--data-dir={new.data_dir}", f"--revision={revision}")
    with new, client(new) as etcd:
        assert etcd.range(POD).kvs[0].value == VALUE
        assert_only_widgets_are_refused(etcd)


@nightly
def test_import_of_a_store_under_nospace_starts_in_the_reserve(tmp_path):
    flags = [f"--quota-backend-bytes={QUOTA_BYTES * 9 // 4}", "--quota-policy=etcd"]
    with Datastore(Kind.KVSHIM, tmp_path / "old", flags) as node, client(node) as etcd:
        pile_up(etcd)
        assert alarms(etcd)
    new = Datastore(Kind.KVSHIM, tmp_path / "new", [QUOTA])
    kvshim("export", tmp_path / "snapshot.db", f"--data-dir={node.data_dir}")
    kvshim("import", tmp_path / "snapshot.db", f"--data-dir={new.data_dir}")
    with new, client(new) as etcd:
        assert_only_widgets_are_refused(etcd)
        assert takes(etcd, WIDGETS + b"0", VALUE + b"deletionTimestamp")


@pytest.fixture
def small_disk(tmp_path):
    disk = SmallDisk(tmp_path / "disk")
    if os.geteuid() != 0 or not disk.mount(GUARDED_DISK_BYTES_MIN):
        pytest.skip("needs root")
    yield tmp_path / "disk"
    disk.unmount()


def leave_free(disk, mebibytes):
    with (disk / "filler").open("ab") as file:
        space = os.statvfs(disk)
        excess = space.f_bavail * space.f_frsize - (mebibytes << 20)
        if excess > 0:
            os.posix_fallocate(file.fileno(), file.tell(), excess)


@pytest.mark.long
def test_sole_voter_on_a_nearly_full_disk_renews_leases_compacts_and_restarts(small_disk):
    with Datastore(Kind.KVSHIM, small_disk) as node:
        with client(node) as etcd:
            for number in range(100):
                etcd.put(b"%b%d" % (WIDGETS, number), VALUE)
            small = VALUE[:15_000]
            etcd.put(POD, small)
            leave_free(small_disk, 58)
            wait_until(lambda: not takes(etcd, b"/new/%d" % etcd.revision()), 30, every=0.2)
            assert takes(etcd, POD, small)
            assert takes(etcd, WIDGETS + b"0", VALUE + b"deletionTimestamp")
            run("status", f"--data-dir={node.data_dir}", code=3)
            run("status", f"--endpoints={node.target}", code=3)
            assert not all(takes(etcd, POD, small) for _ in range(5000))
            assert takes(etcd, LEASE)
            assert alarms(etcd) == []

            assert not all(takes(etcd, LEASE, small) for _ in range(5000))
            assert alarms(etcd)
        node.kill()
        node.start()
        with client(node) as etcd:
            leave_free(small_disk, 30)
            deleted = etcd.delete(WIDGETS, prefix_end(WIDGETS))
            assert deleted.deleted == 100
            etcd.compact(deleted.header.revision, physical=True)
            wait_until(lambda: takes(etcd, LEASE), 60, node.tail, every=0.2)
