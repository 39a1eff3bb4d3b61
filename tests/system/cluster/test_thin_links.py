"""Real packets on a line of 256 kbit/s, and on a link with a wrong MTU."""

import json
import re
from contextlib import suppress
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.links import Rule
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import permitted
from tests.system.cluster.thin_links import (
    across_internet,
    line,
    put,
    received_bytes,
    revision,
    term,
    wait_writes,
)

NIGHTLY = pytest.mark.nightly(part="clusters")


@pytest.fixture(autouse=True)
def _needs_namespaces() -> None:
    if not permitted():
        pytest.skip("needs root, for network namespaces")


def causes(member: Member) -> dict[str, str]:
    """The sentences of `kvshim status`, by their codes."""
    done = run("status", "--data-dir", str(member.data_dir), "-o", "json", code=None)
    assert done.stdout, done.stderr
    found: dict[str, str] = {}
    for cause in json.loads(done.stdout)["causes"]:
        found[cause["code"]] = found.get(cause["code"], "") + "{text}: {advice}\n".format(**cause)
    return found


@pytest.mark.alone  # every packet waits for the switch's process, and 0.5 s of that is an election
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("way", "size"),
    [
        ("appended", 400 << 10),
        *(pytest.param(way, 1 << 20, marks=NIGHTLY) for way in ("appended", "forwarded", "late")),
    ],
)
def test_large_value_crosses_a_thin_line_once_without_an_election(
    tmp_path: Path, way: str, size: int
) -> None:
    with across_internet(tmp_path) as cluster:
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        if way == "late":
            follower.stop()
            assert put(leader, size)
        goal, before = revision(leader) + (way != "late"), term(cluster)
        cluster.degrade(line(256_000))

        if way == "late":
            cluster.restart(follower)
        else:
            assert not put(leader if way == "appended" else follower, size)
            said = causes(leader)
            assert says(said["link-slow"], wording("links.slow"))
            assert "disk" not in said.get("writes-stuck", "")
        wait_until(
            lambda: all(revision(member) == goal for member in cluster.members),
            400,
            cluster.log_tails,
            every=0.5,
        )

        wait_writes(cluster.members, 10)
        assert term(cluster) == before, cluster.log_tails()
        assert max(map(received_bytes, cluster.members)) < 1.25 * size


@NIGHTLY
@pytest.mark.timeout(400)
def test_snapshot_fills_the_leaders_uplink_without_an_election(tmp_path: Path) -> None:
    """The voters see none of its bytes, only late heartbeats."""
    with across_internet(tmp_path) as cluster:
        leader, learner = cluster.wait_leader(), cluster.add_member()
        learner.peer_scheme = "https"
        assert put(leader, 1 << 20)
        request = pb.MemberAddRequest(peerURLs=[learner.peer_url], isLearner=True)

        def add() -> object:
            with suppress(grpc.RpcError), client(leader.target) as etcd:
                return etcd.call("etcdserverpb.Cluster/MemberAdd", request, pb.MemberAddResponse)

        wait_until(add, 60, leader.tail, every=0.5)
        goal, before = revision(leader), term(cluster)
        cluster.degrade(line(256_000), *[(leader.name, m.name) for m in cluster.followers()])

        learner.start(cluster.initial_cluster(), "existing")
        wait_until(lambda: revision(learner) == goal, 300, cluster.log_tails, every=0.5)
        assert term(cluster) == before, cluster.log_tails()
        assert received_bytes(learner) < 1.25 * (1 << 20)


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("tls", "mtu"),
    [
        pytest.param(True, 576, id="handshakes-are-lost-too"),  # as with a CA in the chain, at 1280
        pytest.param(True, 1_280, marks=NIGHTLY),
        pytest.param(False, 1_280, marks=NIGHTLY),
    ],
)
def test_leader_that_loses_large_packets_gives_way_and_status_names_the_mtu(
    tmp_path: Path, tls: bool, mtu: int
) -> None:
    with across_internet(tmp_path, tls=tls) as cluster:
        leader, healthy = cluster.wait_leader(), cluster.followers()
        ways = [(leader.name, member.name) for member in healthy]
        cluster.degrade(Rule(packet_bytes_max=mtu), *ways, *[(b, a) for a, b in ways])
        advice = wording("links.lower_mtu", "1280", name=leader.name)

        def check_status(member: Member) -> None:
            def advised() -> str:
                said = "".join(causes(member).values())
                return said if says(said, advice) else ""

            said = wait_until(advised, 60, lambda: str(causes(member)))
            assert says(said, wording("links.loses_large_packets"))
            assert not re.search("kvshim recover|fdatasync|allow", said), said

        assert not put(leader, 4_000)
        cluster.wait_leader(60, other_than=leader)
        assert LogEvent.GAVE_WAY in leader.log.read_text()
        check_status(healthy[0])
        wait_writes(healthy, 4_000)
        check_status(leader)
        leader.stop()
        cluster.restart(leader)
        wait_until((leader.data_dir / "admin.sock").exists, 60)
        check_status(leader)

        cluster.links.set_mtu(leader.name, mtu)
        wait_writes(cluster.members, 4_000)
        wait_until(lambda: not any(code.startswith("link-") for code in causes(healthy[0])), 60)
