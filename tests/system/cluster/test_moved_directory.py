"""A running sole voter's directory is moved to another disk. The advice must keep all writes."""

import json
import os
import time

import grpc
import pytest

from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS, CRITICAL_BYTES
from kvshim.logs import LogEvent
from kvshim.store.backend.datadir import DataDir, InUse
from kvshim.store.backend.disk_reserve import disk_usage
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.terminal import command_in, commands_in, paste, paste_all, restore_in
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import SECONDS_MAX
from tests.system.cluster.clients import client, put_when_serving
from tests.system.cluster.forks import keys
from tests.system.cluster.joined_nodes import Node, TlsNode, join_all, run, wait_on_nodes
from tests.system.cluster.moved_directory import (
    advice_of,
    move,
    restore_as_advised,
    started,
    wait_for_refusal,
)
from tests.system.cluster.small_disk import SmallDisk

pytestmark = pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")


def new_disk(folder, stack):
    disk = SmallDisk(folder)
    if not disk.mount(600 << 20):
        pytest.skip("needs root")
    stack.callback(disk.unmount)
    return folder


def follow(advice, node, etcdctl_options=""):
    said = restore_as_advised(advice, node, etcdctl_options)
    node.start()
    wait_on_nodes(node.status, node.tail)
    return said


def require_keys(node, *expected):
    wait_on_nodes(lambda: keys(node), node.tail)
    assert keys(node) == set(expected)


def test_status_follows_the_directory_through_two_moves(tmp_path, stack):
    node = started(Node(tmp_path, "one"), stack)
    for name, write in (
        ("first", lambda: put_when_serving(node, b"later")),
        ("second", lambda: None),
    ):
        move(node, tmp_path / name, write)
        wait_for_refusal(node)
        advice = advice_of(node)
        with pytest.raises(InUse):
            DataDir.open(node.data)
    refusal = run("recover", "--data-dir", str(node.data), code=1).stderr
    assert "[files-lost]" in paste(command_in(refusal, "status"), check=False).stdout
    assert refusal.index(command_in(refusal, "status")) < refusal.index("stop")

    follow(advice, node)

    require_keys(node, b"later")


def test_advice_keeps_the_writes_of_a_voter_with_a_standby(tmp_path, stack):
    voter, standby = started(Node(tmp_path, "one"), stack), Node(tmp_path, "two")
    stack.callback(lambda: standby.running and standby.kill())
    join_all(voter, [standby])
    wait_on_nodes(lambda: all(each["lag_entries"] == 0 for each in voter.status()), standby.tail)
    move(voter, tmp_path / "larger", lambda: put_when_serving(voter, b"later"))
    wait_for_refusal(voter)
    put_when_serving(standby, b"forwarded")
    advice = advice_of(standby)
    assert "on one, stop the node" in advice

    standby.stop_cleanly(SECONDS_MAX)
    follow(advice, voter)
    standby.data.rename(tmp_path / "aside")
    join_all(voter, [standby])

    require_keys(standby, b"later", b"forwarded")


def test_advice_lets_clients_of_the_clusters_ca_back_in(tmp_path, stack):
    node = started(TlsNode(tmp_path, "one"), stack)
    old, _ = node.make_client_certificate(tmp_path / "old")
    move(node, tmp_path / "larger")
    advice = advice_of(node)

    files = f"--cacert={old}/ca.crt --cert={old}/client.crt --key={old}/client.key"
    assert "--client-tls" in follow(advice, node, files)
    paste(command_in(advice, "certs", "client").replace("DIR", str(tmp_path / "new")))

    wait_on_nodes(lambda: node.put(tmp_path / "new"), node.tail)


@pytest.mark.parametrize(
    "loss", ["rm *-wal", "cp raft.db-entries ../copy && mv ../copy raft.db-entries"]
)
def test_advice_keeps_the_writes_of_a_deleted_log(tmp_path, stack, loss):
    node = started(Node(tmp_path, "one"), stack)
    put_when_serving(node, b"earlier")
    put_when_serving(node, b"later")
    paste(loss, cwd=node.data)
    wait_for_refusal(node)

    follow(advice_of(node), node)

    require_keys(node, b"earlier", b"later")


def test_undoing_a_rename_keeps_the_writes_without_a_restore(tmp_path, stack):
    node = started(Node(tmp_path, "one"), stack)
    renamed = node.data.rename(tmp_path / "renamed")
    put_when_serving(node, b"later")
    assert says(advice_of(node, renamed), wording("diagnosis.undo_rename"))

    renamed.rename(node.data)
    assert "[files-lost]" not in run("status", "--data-dir", str(node.data)).stdout
    node.stop_cleanly(SECONDS_MAX)
    node.start()

    require_keys(node, b"later")


def test_advice_keeps_the_writes_of_a_deleted_directory(tmp_path, stack):
    node = started(Node(tmp_path, "one"), stack)
    put_when_serving(node, b"earlier")
    renamed = node.data.rename(tmp_path / "renamed")
    put_when_serving(node, b"later")
    paste(f"rm -r {renamed}")
    wait_for_refusal(node)

    # Status needs the directory, so the steps are in the log.
    (line,) = (each for each in node.log.read_text().splitlines() if LogEvent.LOG_DELETED in each)
    save, *restore = commands_in(json.loads(line)["advice"])
    paste(save.replace("etcdctl", f"{ETCDCTL} --endpoints={node.target}", 1))
    node.stop_cleanly(SECONDS_MAX)
    paste_all(*restore)
    node.start()

    require_keys(node, b"earlier", b"later")


def test_node_keeps_refusing_writes_to_the_full_disk_that_it_was_moved_from(tmp_path, stack):
    full = new_disk(tmp_path / "full", stack)
    node = started(Node(full, "one"), stack)
    put_when_serving(node, b"key")
    with (full / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, disk_usage(full).free - CRITICAL_BYTES // 4)

    move(node, tmp_path / "larger")
    advice_of(node)
    time.sleep(3 * CHECK_SECONDS)

    with client(node.target) as etcd, pytest.raises(grpc.RpcError, match="space exceeded"):
        etcd.put(b"refused", b"")
    advice = advice_of(node)
    assert says(advice, wording("diagnosis.disk_full"))
    follow(advice, node)
    put_when_serving(node, b"later")
    require_keys(node, b"key", b"later")


def test_node_notices_a_full_disk_while_nothing_is_at_its_path(tmp_path, stack):
    disk = new_disk(tmp_path / "disk", stack)
    node = started(Node(disk, "one"), stack)
    node.data.rename(disk / "renamed")

    with (disk / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, disk_usage(disk).free - CRITICAL_BYTES // 4)

    def is_refused():
        with client(node.target) as etcd:
            try:
                etcd.put(b"key", b"")
            except grpc.RpcError as error:
                return "space exceeded" in error.details()
        return False

    wait_until(is_refused, 10 * CHECK_SECONDS, node.tail, every=0.2)


def test_status_notices_a_copy_with_the_same_inode_numbers(tmp_path, stack):
    """Two new file systems number their files alike."""
    old, new = (new_disk(tmp_path / name, stack) for name in ("old", "new"))
    node = started(Node(old, "one"), stack)
    inodes = {file.stat().st_ino: file.name for file in node.data.glob("*.db")}
    for number in range(max(inodes)):
        (file := new / str(number)).touch()
        if name := inodes.get(file.stat().st_ino):
            file.rename(new / name)
        else:
            file.unlink()

    paste(f"cp -a {node.data}/. {new} && rm -r {node.data} && ln -s {new} {node.data}")

    assert {file.stat().st_ino: file.name for file in new.glob("*.db")} == inodes
    assert restore_in(advice_of(node))
