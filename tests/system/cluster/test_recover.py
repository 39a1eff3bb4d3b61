"""The majority is lost for good: a survivor recovers by one command, and the others join it.

The clusters are real processes, formed by flags and by `kvshim join`.
tests/recovery/offline/test_recovery.py covers recoveries that are interrupted.
"""

import json
from collections.abc import Sequence
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, command, run, wait_on_nodes
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import add_learner, promote, recover
from tests.system.cluster.outdated import serve_anyway

PREFIX = b"/registry/"
WRITES = 150
SECONDS_MAX = 40.0


def write(etcd: EtcdClient) -> dict[bytes, int]:
    """Make writes. Returns the acknowledged keys and their revisions."""
    return {
        key: etcd.put(key, b"acknowledged").header.revision
        for key in (PREFIX + b"%03d" % number for number in range(WRITES))
    }


def assert_goes_on_above(etcd: EtcdClient, acknowledged: dict[bytes, int], seen: int) -> None:
    """Check the revisions as an informer would: none is used twice, and it has to list anew.

    `seen` is the newest revision that any client saw.
    """
    listed = etcd.list_prefix(PREFIX)
    base = listed.header.revision
    assert base >= seen + REVISIONS_SKIPPED - WRITES
    assert {kv.key: kv.mod_revision for kv in listed.kvs} == acknowledged
    with etcd.watch_stream() as stream:
        stream.send_create(PREFIX, b"0", start_revision=seen + 1)
        answers = [stream.next() for _ in range(2)]
        assert (answers[-1].canceled, answers[-1].compact_revision) == (True, base), answers
    with pytest.raises(grpc.RpcError) as refused:
        etcd.list_prefix(PREFIX, revision=seen)
    assert refused.value.details() == "etcdserver: mvcc: required revision has been compacted"
    with etcd.watch_stream() as stream:
        stream.create(PREFIX, b"0", start_revision=base + 1)
        assert etcd.put(PREFIX + b"new", b"value").header.revision == base + 1
        assert stream.events(1)[0].kv.mod_revision == base + 1
    assert etcd.hash_kv().compact_revision == base


def lines(log: Path, text: str) -> Sequence[str]:
    return [line for line in log.read_text(errors="replace").splitlines() if says(line, text)]


@pytest.mark.nightly(part="repairs")
def test_recover_a_cluster_formed_by_flags_from_its_last_member(form: FormCluster) -> None:
    cluster = form(3)
    leader = cluster.wait_leader()
    others = cluster.followers()
    with client(leader.target) as etcd:
        acknowledged = write(etcd)
        lease = etcd.grant(600).ID
        etcd.put(b"leased", b"value", lease=lease)
        old_cluster = etcd.members().header.cluster_id
        seen = etcd.revision()
        for member in others:
            member.kill()
        put = pb.PutRequest(key=b"uncertain", value=b"kept")
        with pytest.raises(grpc.RpcError):  # the write is in this log only, and not acknowledged
            etcd.call("etcdserverpb.KV/Put", put, pb.PutResponse, timeout=1.0)
    refused = recover(leader.data_dir, "--yes")
    assert (refused.returncode, says(refused.stderr, wording("recover.node_runs"))) == (1, True)
    leader.kill()
    unasked = recover(leader.data_dir)
    assert (
        unasked.returncode,
        says(unasked.stderr, wording("recover.no_terminal", outcome=wording("recover.declined"))),
    ) == (1, True)
    done = recover(leader.data_dir, "--yes")
    assert done.returncode == 0, done.stderr
    assert says(" ".join(done.stdout.split()), wording("recover.uncommitted_kept", count=1))
    assert "etcdctl member add" in done.stdout

    cluster.members = [leader]
    cluster.restart(leader)
    cluster.wait_leader()
    with client(leader.target) as etcd:
        members = etcd.members()
        assert [m.name for m in members.members] == [leader.name]
        assert members.header.cluster_id != old_cluster
        assert etcd.range(b"uncertain").kvs[0].value == b"kept"
        assert 0 < etcd.time_to_live(lease, keys=True).TTL <= 600
        assert_goes_on_above(etcd, acknowledged, seen)
    assert_others_are_refused(cluster, leader, others)
    for number, name in enumerate("xy", start=2):
        newcomer = cluster._new_member(name)
        cluster.members.append(newcomer)
        with client(leader.target) as etcd:
            member_id = add_learner(etcd, newcomer)
            newcomer.start(cluster.initial_cluster(), "existing")
            wait_until(newcomer.status, SECONDS_MAX, cluster.log_tails)
            promote(etcd, member_id)
            assert sum(not m.isLearner for m in etcd.members().members) == number
    cluster.wait_same_revision()
    assert len(set(cluster.hashes(0))) == 1


def assert_others_are_refused(cluster: Cluster, survivor: Member, others: Sequence[Member]) -> None:
    """The others are a majority of the old cluster and go on as that, but not with the survivor."""
    before = survivor.status()
    assert before is not None
    everyone = ",".join(f"{member.name}={member.peer_url}" for member in (survivor, *others))
    for member in others:
        member.start(everyone)
    for member in others:
        wait_until(
            lambda member=member: lines(member.log, wording("peer.other_cluster")),
            SECONDS_MAX,
            member.tail,
        )
    wait_until(
        lambda: lines(survivor.log, LogEvent.PEER_REFUSED),
        SECONDS_MAX,
        survivor.tail,
    )
    with client(survivor.target) as etcd:
        etcd.put(b"undisturbed", b"value")
        status = etcd.status()
    assert (status.raftTerm, status.leader) == (before.raftTerm, before.leader)
    for member in others:
        assert lines(member.log, f"{before.header.cluster_id:x}"), member.tail()
        member.kill()
    assert len(lines(survivor.log, LogEvent.PEER_REFUSED)) <= 5


def status_text(node: Node) -> str:
    return run("status", "--data-dir", str(node.data), code=None).stdout


def test_recover_a_joined_cluster_with_its_ca(tmp_path: Path) -> None:
    nodes = [Node(tmp_path, name) for name in ("one", "two", "three", "four", "five")]
    try:
        _lose_and_recover(*nodes)
    finally:
        for node in nodes:
            node.kill()


def _lose_and_recover(one: Node, two: Node, three: Node, four: Node, five: Node) -> None:
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    two.join(one.join_line())
    wait_on_nodes(lambda: "two" in one.names(), "the second node does not join")
    three.join(one.join_line())
    wait_on_nodes(lambda: one.voters() == 3, "the joined nodes get no votes")
    with client(f"127.0.0.1:{three.client}") as etcd:
        acknowledged = write(etcd)  # through this node, so its own store has all writes
        seen = etcd.revision()
    wait_on_nodes((three.data / "pki" / "ca.key").exists, "the third node gets no key of the CA")
    unused = one.join_line().split()[2].partition("#")[2]
    for node in (one, two, three):
        node.kill()
    done = recover(three.data, "--yes")
    assert done.returncode == 0, done.stderr
    assert "kvshim add-node" in done.stdout

    three.start()
    wait_on_nodes(lambda: three.names() == {"three"}, "the recovered node does not come up")
    shown = json.loads(command("status", "--data-dir", str(three.data), "-o", "json"))
    assert shown["last_backup"]["kind"] == "recover"
    assert (Path(shown["last_backup"]["path"]) / "raft.db").exists()
    assert [each["kind"] for each in shown["certificates"]] == ["member", "CA"]
    table = command("status", "--all", "--data-dir", str(three.data))
    assert says(
        table, wording("status.last_backup", kind="recover", path=shown["last_backup"]["path"])
    )
    assert says(
        table,
        wording("status.certificate", kind="member", date=shown["certificates"][0]["not_after"]),
    )
    with client(f"127.0.0.1:{three.client}") as etcd:
        assert_goes_on_above(etcd, acknowledged, seen)
    one.start()
    serve_anyway(one)
    wait_on_nodes(
        lambda: lines(one.log, wording("peer.other_cluster")), "the first node is not refused"
    )
    wait_on_nodes(
        lambda: says(status_text(one), wording("diagnosis.recovered_elsewhere")),
        "it does not learn of the recovery",
    )
    assert says(
        status_text(one),
        wording("diagnosis.recovered_elsewhere", name="three", cluster_id=shown["cluster_id"]),
    )
    assert says(status_text(one), wording("diagnosis.join_recovered_cluster"))
    assert not says(status_text(one), wording("diagnosis.start_members"))
    wait_on_nodes(
        lambda: lines(one.log, LogEvent.QUORUM_LOST), "its log does not say that nobody leads"
    )
    assert says(
        lines(one.log, LogEvent.QUORUM_LOST)[0], wording("diagnosis.join_recovered_cluster")
    )
    one.kill()
    line = command("add-node", "--data-dir", str(three.data))
    address = line.split()[2].partition("#")[0]
    one.join(line)
    assert one.wait_exit(SECONDS_MAX) == 1, "a node went on with the data of the old cluster"
    assert says(one.log.read_text(), wording("join.cluster_recovered"))
    spent = Node(two.data.parent, "six")
    spent.client, spent.peer, spent.metrics = two.client, two.peer, two.metrics
    spent.join(f"kvshim join {address}#{unused}")
    assert spent.wait_exit(SECONDS_MAX) == 1, "a token of before let somebody in"
    assert says(spent.log.read_text(), wording("admission.token_unknown"))
    four.join(line)
    wait_on_nodes(lambda: "four" in three.names(), "no new node joins")
    five.join(command("add-node", "--data-dir", str(three.data)))
    wait_on_nodes(lambda: three.voters() == 3, "the new nodes get no votes")
    with client(f"127.0.0.1:{five.client}") as etcd:
        assert etcd.list_prefix(PREFIX).count == WRITES + 1
