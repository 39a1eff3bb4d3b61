"""A sole voter keeps the last copy of its data: if its log is deleted, or an old copy covers it."""

import json
import os
import signal
import subprocess
import time
from urllib.error import HTTPError
from urllib.request import urlopen

import grpc
import pytest

from kvshim.base.text import shell
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.datadir import DataDir, InUse
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put_when_serving
from tests.system.cluster.forks import keys
from tests.system.cluster.joined_nodes import Node, TlsNode, join_all, run, wait_on_nodes
from tests.system.cluster.moved_directory import (
    REFUSAL,
    move,
    started,
    wait_for_refusal,
    while_paused,
)

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl"),
]
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def node(tmp_path, stack):
    return started(Node(tmp_path, "one"), stack)


def etcdctl(node, words, **options):
    return paste(f"{ETCDCTL} --endpoints={node.target} {words}", **options)


def status(node, code):
    return run("status", "--data-dir", str(node.data), code=code)


@pytest.mark.ci
def test_deleted_log_refuses_every_kind_of_write_and_serves_the_rest(node, tmp_path):
    put_when_serving(node, b"key")
    lease = node.ask("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600), pb.LeaseGrantResponse).ID
    move(node, tmp_path / "larger")
    wait_for_refusal(node)

    write = pb.RequestOp(request_put=pb.PutRequest(key=b"refused"))
    for method, request in {
        "KV/DeleteRange": pb.DeleteRangeRequest(key=b"key"),
        "KV/Txn": pb.TxnRequest(success=[write]),
        "KV/Compact": pb.CompactionRequest(revision=2),
        "Lease/LeaseGrant": pb.LeaseGrantRequest(TTL=60),
        "Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=lease),
        "Auth/RoleAdd": pb.AuthRoleAddRequest(name="role"),
        "Cluster/MemberUpdate": pb.MemberUpdateRequest(ID=1, peerURLs=[node.peer_url]),
    }.items():
        with pytest.raises(grpc.RpcError, match=REFUSAL) as refusal:
            node.ask(method, request, pb.PutResponse)
        assert refusal.value.code() is grpc.StatusCode.UNAVAILABLE
    with pytest.raises(HTTPError, match="503"):
        urlopen(f"{node.client_url}/v3/kv/put", b'{"key": "kept"}')

    assert keys(node) == {b"key"}
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"key"))
    assert node.ask("KV/Txn", pb.TxnRequest(success=[read]), pb.TxnResponse).succeeded
    for words in (f"lease keep-alive --once {lease:x}", "endpoint health", "member list"):
        etcdctl(node, words)
    assert (node.page("/livez")[0], node.page("/readyz")[0]) == (200, 503)
    wait_until(lambda: run("status", "--data-dir", str(node.data), code=None).returncode == 3)
    assert "[files-lost]" in status(node, 3).stdout


def test_root_logs_in_and_saves_a_snapshot_of_a_deleted_directory(node, tmp_path):
    etcdctl(node, "user add root:secret")
    etcdctl(node, "auth enable")
    while_paused(node, f"rm -r {node.data}")
    wait_for_refusal(node)

    etcdctl(node, f"--user=root:secret snapshot save {tmp_path}/saved")

    assert not node.data.exists()


def test_no_lease_expires_while_writes_are_refused(node, tmp_path):
    seconds = 4
    request = pb.LeaseGrantRequest(TTL=seconds)
    lease = node.ask("Lease/LeaseGrant", request, pb.LeaseGrantResponse).ID
    node.ask("KV/Put", pb.PutRequest(key=b"leased", lease=lease), pb.PutResponse)
    move(node, tmp_path / "larger")
    wait_for_refusal(node)

    time.sleep(seconds + 1)

    assert keys(node) == {b"leased"}


def test_rename_defragmentation_and_reuse_of_the_log_refuse_nothing(node, tmp_path):
    renamed = node.data.rename(tmp_path / "renamed")
    wait_until(lambda: LogEvent.DATA_DIR_MISSING in node.log.read_text(), 30, node.tail)
    put_when_serving(node, b"renamed")
    renamed.rename(node.data)
    with client(node.target) as etcd:
        for _ in range(150):
            revision = etcd.put(b"large", bytes(1 << 20)).header.revision
    etcdctl(node, f"compaction --physical {revision}")
    etcdctl(node, "defrag")
    time.sleep(2 * CHECK_SECONDS)

    put_when_serving(node, b"later")
    assert LogEvent.LOG_DELETED not in node.log.read_text()


def test_one_of_three_voters_behaves_as_before(node, tmp_path, stack):
    others = [Node(tmp_path, name) for name in ("two", "three")]
    for each in others:
        stack.callback(lambda each=each: each.running and each.kill())
    join_all(node, others)  # each installs a snapshot
    deleted, covered = others

    move(deleted, tmp_path / "larger")
    wait_until(lambda: LogEvent.DATA_DIR_MISSING in deleted.log.read_text(), 30, deleted.tail)
    copy = copied(covered)
    put_when_serving(deleted, b"later")
    assert keys(covered) == {b"later"}
    while_paused(covered, f"mv {covered.data} {tmp_path}/hidden && mv {copy} {covered.data}")

    assert covered.wait_exit() == 1
    assert LogEvent.LOG_DELETED not in deleted.log.read_text()


def copied(node):
    copy = node.data.with_name(f"copy-of-{node.name}")
    while_paused(node, f"cp -a {node.data} {copy}")
    return copy


def mount(copy, node, stack):
    paste(f"mount --bind {copy} {node.data}")
    stack.callback(subprocess.run, ["umount", "--lazy", "--quiet", node.data], check=False)


def fingerprint(directory):
    return {file: file.lstat().st_ctime_ns for file in (directory, *directory.rglob("*"))}


def refusal_of(node):
    def look():
        said = run("status", "--data-dir", str(node.data), code=None).stderr
        return says(said, wording("data_dir.old_copy", path=node.data)) and said

    return wait_until(look, 60, node.tail, every=0.5)


@pytest.mark.ci
@needs_root
@pytest.mark.parametrize("harm", ["true", ": >raft.db-entries"], ids=["whole", "torn"])
def test_node_waits_under_its_old_copy_and_serves_again_after_the_unmount(node, stack, harm):
    put_when_serving(node, b"earlier")
    paste(harm, cwd=(copy := copied(node)))
    before = fingerprint(copy)
    put_when_serving(node, b"later")

    mount(copy, node, stack)

    advice = refusal_of(node)
    with pytest.raises(grpc.RpcError):
        keys(node)
    code, page = node.page("/readyz")
    assert (code, node.page("/livez")[0]) == (503, 200)
    assert says(page, wording("data_dir.old_copy_page"))
    assert LogEvent.OLD_COPY_MOUNTED in node.log.read_text()
    paste(command_in(advice, "umount"))
    put_when_serving(node, b"resumed")
    assert keys(node) == {b"earlier", b"later", b"resumed"}
    assert node.running
    assert fingerprint(copy) == before


@needs_root
def test_advice_names_a_mount_above_the_data_directory(tmp_path, stack):
    (disk := tmp_path / "my disk").mkdir()
    node = started(Node(disk, "one"), stack)
    while_paused(node, shell("cp", "-a", disk, tmp_path / "copy"))
    put_when_serving(node, b"later")
    paste(shell("mount", "--bind", tmp_path / "copy", disk))
    stack.callback(subprocess.run, ["umount", "--lazy", "--quiet", disk], check=False)

    paste(command_in(refusal_of(node), "umount"))
    wait_on_nodes(lambda: keys(node) == {b"later"}, node.tail)


@needs_root
@pytest.mark.parametrize("has_noticed", [False, True])
def test_node_that_is_stopped_under_its_old_copy_writes_nothing_there(node, stack, has_noticed):
    before = fingerprint(copy := copied(node))
    put_when_serving(node, b"later")
    node.pause()
    mount(copy, node, stack)
    if has_noticed:
        node.resume()
        refusal_of(node)

    node.send_signal(signal.SIGTERM)
    node.resume()

    node.wait_exit()
    assert says(node.log.read_text(), wording("data_dir.old_copy", path=node.data))
    assert "Traceback" not in node.log.read_text()
    assert fingerprint(copy) == before
    paste(f"umount {node.data}")
    node.start()
    wait_on_nodes(lambda: keys(node) == {b"later"}, node.tail)


def test_waiting_node_keeps_its_lock_its_certificate_and_its_log_out_of_the_copy(tmp_path, stack):
    (tmp_path / "one").mkdir()
    node = started(TlsNode(tmp_path, "one", f"--log-outputs={tmp_path}/one/node.log"), stack)
    files, _ = node.make_client_certificate(tmp_path / "client")
    copy, hidden = copied(node), tmp_path / "hidden"
    revision = node.put(files)
    while_paused(node, f"mv {node.data} {hidden} && mv {copy} {node.data}")
    before = fingerprint(node.data)

    refusal_of(node)

    assert node.page("/livez")[0] == 200
    with pytest.raises(InUse):
        DataDir.open(hidden)
    assert fingerprint(node.data) == before
    paste(f"mv {node.data} {copy} && mv {hidden} {node.data}")
    wait_on_nodes(lambda: node.put(files) > revision, node.tail)


def test_node_exits_under_the_shorter_log_of_another_cluster_with_its_ids(tmp_path, stack):
    """As when it has begun on an empty mount point, and the real disk comes late."""
    node = Node(tmp_path, "one")
    url = f"http://127.0.0.1:{node.peer}"
    peers = (f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}")
    node.flags = (*peers, f"--initial-cluster=one={url}")
    started(node, stack).stop_cleanly(30)
    disk = node.data.rename(tmp_path / "disk")
    started(node, stack)
    ours, theirs = (json.loads((each / "member.json").read_text()) for each in (node.data, disk))
    assert all(ours[key] == theirs[key] for key in ("cluster_id", "member_id"))
    for _ in range(30):
        put_when_serving(node, b"key")

    while_paused(node, f"mv {node.data} {tmp_path}/hidden && mv {disk} {node.data}")

    assert node.wait_exit() == 1
    assert says(node.tail(), wording("data_dir.covered", path=node.data))
