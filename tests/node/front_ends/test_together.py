"""Several front ends are one cluster to clients, and any of them may stop."""

import subprocess

from kvshim.node.front_ends.members import REFUSAL
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.serving.api.errors import ApiError, Code, refused
from tests.support.databases import copy_database
from tests.support.postgres import Postgres
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until


def test_front_ends_see_each_others_writes(start: Start) -> None:
    ends = [start() for _ in range(3)]
    one, two, three = (end.client for end in ends)
    with three.watch_stream() as stream:
        stream.create(b"k")
        for number, client in enumerate((one, two, three), 2):
            assert client.put(b"k", b"%d" % number).header.revision == number
            for other in (one, two, three):
                assert other.range(b"k").kvs[0].value == b"%d" % number
        values = [event.kv.value for event in stream.events(3)]
        assert values == [b"2", b"3", b"4"]
    lease = two.grant(60).ID
    assert three.keep_alive(lease)[0].TTL == one.time_to_live(lease).grantedTTL == 60
    for client in (one, two, three):
        assert [answer.TTL for answer in client.keep_alive(*[lease, 1] * 100)] == [60, 0] * 100
    assert len({client.hash_kv().hash for client in (one, two, three)}) == 1
    until_members(ends[1], len(ends))
    listed = two.members().members
    assert {(m.name, *m.clientURLs) for m in listed} == {(end.name, end.client_url) for end in ends}
    wait_until(lambda: one.status().storageVersion == "3.7.0")


def until_members(end: FrontEnd, count: int) -> None:
    wait_until(lambda: len(end.client.members().members) == count)


def test_front_end_replaces_a_writer_that_stops_or_dies(start: Start) -> None:
    ends = [start() for _ in range(3)]
    for how, seconds_max in (("stop", 1.0), ("kill", 5.0)):
        leader = ends[0].client.status().leader
        writer = next(end for end in ends if end.id == leader)
        ends.remove(writer)
        client = ends[0].client
        client.put(b"before", how.encode())
        getattr(writer, how)()
        wait_until(lambda: is_written(ends[0], b"after", how.encode()), seconds_max)  # noqa: B023
        assert client.range(b"before").kvs[0].value == how.encode()
        until_members(ends[0], len(ends))
        ends.append(start())
    assert ends[-1].client.range(b"after").kvs[0].value == b"kill"


def test_front_end_leadership_can_be_moved_by_a_client(start: Start) -> None:
    one, two = start(), start()
    until_members(one, 2)  # each looks twice a second who is there
    target = two.id
    request = pb.MoveLeaderRequest(targetID=target)
    one.client.call("etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse)
    wait_until(lambda: one.client.status().leader == target)
    one.client.put(b"k")


def test_members_are_not_changed_by_clients(start: Start) -> None:
    client = start().client
    own, urls = client.status().header.member_id, ["http://127.0.0.1:1"]
    for method, request in (
        ("Add", pb.MemberAddRequest(peerURLs=urls)),
        ("Promote", pb.MemberPromoteRequest(ID=own)),
        ("Update", pb.MemberUpdateRequest(ID=own, peerURLs=urls)),
        ("Remove", pb.MemberRemoveRequest(ID=own)),
    ):
        with refused(ApiError(Code.FAILED_PRECONDITION, REFUSAL)):
            client.call(f"etcdserverpb.Cluster/Member{method}", request, pb.MemberListResponse)


def test_front_ends_on_a_copy_of_the_database_are_a_cluster_of_their_own(
    start: Start, postgres: Postgres
) -> None:
    one = start()
    one.client.put(b"k", b"original")
    copy_database(postgres, "postgres", "copied")
    two = start(database=postgres.url("copied"))
    two.client.put(b"k", b"copy")
    assert one.client.range(b"k").kvs[0].value == b"original"
    assert [member.ID for member in two.client.members().members] == [two.id]
    one.client.put(b"k", b"still the original's")
    assert two.client.range(b"k").kvs[0].value == b"copy"


def test_status_shows_front_ends(start: Start) -> None:
    one, two = start(), start()
    command = [str(KVSHIM), "status", f"--data-dir={one.directory / 'data'}"]

    def status() -> str:
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    wait_until(lambda: two.name in status())
