"""Messages between members over real sockets: order, reported loss, and refused peers."""

import asyncio
import struct
from pathlib import Path

import pytest

from raft.core.messages import AppendRequest, Heartbeat
from raft.pb import peer_pb2 as pb
from raft.transport import CallRefused, Formats, Founding, Timed
from raft.transport.frames import FrameKind, frame
from raft.transport.options import NEWEST_VERSION, OLDEST_VERSION
from raft.types import LogError, MemberId
from tests.raft.transport.members import CLUSTER, Wire, answering, append, heartbeat, host, hosts
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.ci

ONE, TWO = MemberId(1), MemberId(2)


async def test_messages_arrive_in_both_directions_and_appends_in_order(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        two.transport.set_peers({ONE: [one.url]})
        await one.transport.connected(TWO)
        await two.transport.connected(ONE)

        sent = [append(index, size=index * 97 % 5_000) for index in range(1, 500)]
        for message in sent:
            one.transport.send([message, heartbeat(message.entries[0].index)])
            if message.entries[0].index % 20 == 0:
                await asyncio.sleep(0)
        two.transport.send([Heartbeat(TWO, ONE, sent[0].term, sent[0].commit, 3)])

        await two.inbox.until(lambda: len(two.inbox.messages) == 998)
        await one.inbox.until(lambda: one.inbox.messages)
        appends = [m for m in two.inbox.messages if isinstance(m, AppendRequest)]
        beats = [m for m in two.inbox.messages if isinstance(m, Heartbeat)]
        assert appends == sent
        assert [beat.round for beat in beats] == list(range(1, 500))
        assert one.inbox.messages == [Heartbeat(TWO, ONE, sent[0].term, sent[0].commit, 3)]
        assert one.inbox.lost == two.inbox.lost == []


async def test_heartbeats_pass_a_stalled_bulk_channel(tmp_path: Path):
    """Megabytes of appends wait behind one another; the heartbeat does not wait with them."""
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)

        one.transport.send([append(index, size=1 << 20) for index in range(1, 33)])
        one.transport.send([heartbeat(1)])
        await two.inbox.until(lambda: any(isinstance(m, Heartbeat) for m in two.inbox.messages))
        before = len(two.inbox.messages)
        await two.inbox.until(lambda: len(two.inbox.messages) == 33)
        assert before < 33


async def test_a_full_queue_drops_messages_and_reports_it_once(tmp_path: Path):
    one = await host(1, tmp_path, bulk_bytes_max=1 << 20)
    async with hosts(one, await host(2, tmp_path)) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)

        one.transport.send([append(index, size=300_000) for index in range(1, 20)])

        assert one.inbox.lost == [TWO]
        await two.inbox.until(lambda: len(two.inbox.messages) == 3)
        assert [m.prev_index for m in two.inbox.messages] == [0, 1, 2]
        assert one.transport.status()[TWO].dropped == 16


async def test_an_unreachable_member_is_reported_once_and_connected_when_it_starts(tmp_path: Path):
    gone = await host(2, tmp_path)
    await gone.stop()
    async with hosts(await host(1, tmp_path)) as (one,):
        one.transport.set_peers({TWO: [gone.url]})
        one.transport.send([heartbeat(number) for number in range(10)])
        one.transport.send([heartbeat(11)])
        assert one.inbox.lost == [TWO]
        await one.notes.until(lambda: one.notes.failures)

        async with hosts(await host(2, tmp_path, port=gone.port)) as (two,):
            await one.transport.connected(TWO)
            one.transport.send([heartbeat(12)])
            await two.inbox.until(lambda: two.inbox.messages)
            assert two.inbox.messages == [heartbeat(12)]
        assert len(one.notes.failures) == 1


async def test_a_restarted_member_is_connected_again(tmp_path: Path):
    first = await host(2, tmp_path)
    async with hosts(await host(1, tmp_path), first) as (one, _):
        one.transport.set_peers({TWO: [first.url]})
        await one.transport.connected(TWO)
        await first.stop()
        await one.notes.until(lambda: len(one.notes.ends) == 2)
        assert one.inbox.lost[0] == TWO

        async with hosts(await host(2, tmp_path, port=first.port)) as (again,):
            await one.transport.connected(TWO)
            one.transport.send([append(1), heartbeat(1)])
            await again.inbox.until(lambda: len(again.inbox.messages) == 2)


async def test_status_has_both_directions_of_a_connection(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        began = asyncio.get_running_loop().time()
        one.transport.set_peers({TWO: [two.url]})
        two.transport.set_peers({ONE: ["http://127.0.0.1:1"]})  # nothing listens there
        await one.transport.connected(TWO)
        await two.notes.until(lambda: two.notes.failures)

        there, back = one.transport.status()[TWO], two.transport.status()[ONE]
        assert there.connected_since is not None
        assert there.connected_since >= began
        assert (there.heard_since, there.failure) == (None, "")
        assert back.connected_since is None
        assert back.heard_since is not None
        assert back.failure == f"http://127.0.0.1:1: {two.notes.failures[0]}"

        two.transport.set_peers({ONE: [one.url]})
        await two.transport.connected(ONE)
        heard_since = one.transport.status()[TWO].heard_since
        assert heard_since is not None
        assert heard_since >= there.connected_since

        await two.stop()
        await one.notes.until(lambda: len(one.notes.ends) == 2)
        gone = one.transport.status()[TWO]
        assert gone.connected_since is None
        assert gone.failure.startswith(f"{two.url}: ")
        await async_wait_until(lambda: one.transport.status()[TWO].heard_since is None, 5)


@pytest.mark.alone
async def test_a_dead_connection_is_detected_and_replaced(tmp_path: Path):
    async with (
        hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two),
        Wire(two.port) as wire,
    ):
        one.transport.set_peers({TWO: [wire.url]})
        await one.transport.connected(TWO)

        wire.hold()
        began = asyncio.get_running_loop().time()
        await one.notes.until(lambda: len(one.notes.ends) == 2, seconds=2)
        assert asyncio.get_running_loop().time() - began < 1.5
        assert one.inbox.lost
        assert says(one.notes.ends[0], wording("peer.idle"))

        wire.flow()
        await one.transport.connected(TWO)
        one.transport.send([heartbeat(9)])
        await two.inbox.until(lambda: heartbeat(9) in two.inbox.messages)


@pytest.mark.long
async def test_a_member_is_silent_before_its_connections_end(tmp_path: Path):
    sender = await host(1, tmp_path, dead_seconds=3600)
    async with (
        hosts(sender, await host(2, tmp_path, idle_seconds=3600)) as (one, two),
        Wire(two.port) as wire,
    ):
        two.transport.set_peers({ONE: ["http://127.0.0.1:1"]})
        one.transport.set_peers({TWO: [wire.url]})
        await one.transport.connected(TWO)
        await async_wait_until(lambda: not two.transport.is_silent(ONE), 30)
        wire.hold()
        await async_wait_until(lambda: two.transport.is_silent(ONE), 30)
        assert two.transport.status()[ONE].heard_since is not None


async def test_a_connection_without_messages_stays_up(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)
        with pytest.raises(TimeoutError):  # half as long again as a dead connection lasts
            await one.notes.until(lambda: one.notes.ends, seconds=1)


@pytest.mark.long
async def test_a_slow_connection_is_not_taken_for_a_dead_one(tmp_path: Path):
    """Pings wait behind megabytes; received data counts as a sign of life as well."""
    async with (
        hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two),
        Wire(two.port) as wire,
    ):
        one.transport.set_peers({TWO: [wire.url]})
        await one.transport.connected(TWO)
        wire.bytes_per_second = 4 << 20
        one.transport.send([append(1, size=8 << 20)])
        await two.inbox.until(lambda: two.inbox.messages)
        assert one.notes.ends == []


async def test_a_dial_answered_by_another_member_fails(tmp_path: Path):
    hello = pb.HelloAnswer(version=1, cluster_id=CLUSTER, member_id=3)
    async with hosts(await host(1, tmp_path)) as (one,), answering(hello) as url:
        one.transport.set_peers({TWO: [url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.failures == [wording("peer.other_member_answers", member_id=3, target=2)]


async def test_messages_of_an_older_connection_do_not_follow_those_of_a_newer_one(
    tmp_path: Path,
):
    async with (
        hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two),
        Wire(two.port) as wire,
    ):
        one.transport.set_peers({TWO: [wire.url]})
        await one.transport.connected(TWO)
        wire.hold()
        one.transport.send([append(1), heartbeat(1)])
        await asyncio.sleep(0)  # it leaves at the end of this turn of the loop

        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: len(one.notes.ends) == 2)
        await one.transport.connected(TWO)
        wire.flow()
        await wire.idle()
        one.transport.send([append(2), heartbeat(2)])
        await two.inbox.until(lambda: len(two.inbox.messages) >= 2)
        assert sorted(map(repr, two.inbox.messages)) == [repr(append(2)), repr(heartbeat(2))]


async def test_peers_are_redialled_after_a_move_and_dropped_after_removal(tmp_path: Path):
    async with hosts(
        await host(1, tmp_path), await host(2, tmp_path), await host(2, tmp_path / "new")
    ) as (one, old, new):
        one.transport.set_peers({TWO: [old.url]})
        await one.transport.connected(TWO)

        one.transport.set_peers({TWO: [new.url]})
        await one.notes.until(lambda: len(one.notes.ends) == 2)
        await one.transport.connected(TWO)
        one.transport.send([heartbeat(1)])
        await new.inbox.until(lambda: new.inbox.messages)
        assert old.inbox.messages == []

        one.transport.set_peers({})
        one.transport.send([heartbeat(2)])
        assert one.transport.status() == {}


async def test_connections_of_a_removed_member_are_closed(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        two.transport.set_peers({ONE: [one.url]})
        await one.transport.connected(TWO)

        two.transport.set_peers({})
        await one.notes.until(lambda: len(one.notes.ends) == 2)


@pytest.mark.parametrize(
    ("cluster", "member", "said_here", "said_there"),
    [
        (
            0xC2,
            2,
            wording("peer.other_cluster", theirs="c2", ours="c1"),
            wording("peer.other_cluster", theirs="c1", ours="c2"),
        ),
        (
            0xC1,
            3,
            wording("peer.refused", refusal=wording("peer.other_member", member_id=3, target_id=2)),
            wording("peer.other_member", member_id=3, target_id=2),
        ),
        (
            0xC1,
            1,
            wording("peer.refused", refusal=wording("peer.other_member", member_id=1, target_id=2)),
            wording("peer.other_member", member_id=1, target_id=2),
        ),
    ],
)
async def test_another_cluster_or_member_is_refused_and_both_sides_report_it_once(
    tmp_path: Path, cluster: int, member: int, said_here: str, said_there: str
):
    async with hosts(
        await host(1, tmp_path), await host(member, tmp_path / "other", cluster=cluster)
    ) as (one, other):
        one.transport.set_peers({TWO: [other.url]})
        await one.notes.until(lambda: one.notes.failures)
        await other.notes.until(lambda: other.notes.refusals)
        for _ in range(3):  # the channel retries and is refused each time
            await asyncio.sleep(0.05)
        one.transport.send([heartbeat(1)])

        assert (one.notes.failures, other.notes.refusals) == ([said_here], [said_there])
        assert other.inbox.messages == []


async def test_connections_that_speak_another_protocol_are_closed(tmp_path: Path):
    async with hosts(await host(2, tmp_path)) as (two,):
        for garbage in (
            b"GET / HTTP/1.1\r\n\r\n",
            struct.pack(">IB", 1 << 30, 1),
            b"\0\0\0\1\1\xff",
        ):
            reader, writer = await asyncio.open_connection("127.0.0.1", two.port)
            writer.write(garbage)
            async with asyncio.timeout(2):
                assert await reader.read() == b""
            writer.close()
        assert two.inbox.messages == []
        assert two.notes.refusals


async def test_an_oversized_append_ends_the_connection(tmp_path: Path):
    two = await host(2, tmp_path, frame_bytes_max=1 << 20)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)
        one.transport.send([append(1, size=2 << 20)])
        await one.notes.until(lambda: one.notes.ends)
        assert one.inbox.lost
        assert two.inbox.messages == []


async def test_binding_a_used_port_fails_with_one_sentence_and_binds_nothing(tmp_path: Path):
    async with hosts(await host(1, tmp_path)) as (one,):
        with pytest.raises(
            LogError,
            match=pattern(
                wording("listen.peer_port_failed", host="127.0.0.1", port=one.port, error="Addr")
            ),
        ):
            one.transport.bind([("127.0.0.1", 0, False), ("127.0.0.1", one.port, False)])
        with pytest.raises(LogError, match=pattern(wording("listen.peer_tls_without_key"))):
            one.transport.bind([("127.0.0.1", 0, True)])


@pytest.mark.parametrize(
    "url", ["ftp://x:1", "unix://a", "http://:1", "http://x:0", "http://a..b:1"]
)
async def test_an_invalid_address_is_reported_and_the_next_one_dialled(tmp_path: Path, url: str):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [url]})
        await one.notes.until(lambda: one.notes.failures)
        assert says(
            one.notes.failures[0],
            wording("peer.malformed_url", url=url),
            wording("peer.invalid_url", url=url),
        )
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)


def formats(newest: int, in_use: int) -> Formats:
    return Formats(newest, lambda: in_use)


async def test_members_announce_their_format_version(tmp_path: Path):
    one = await host(1, tmp_path, formats=formats(3, 2))
    async with hosts(one, await host(2, tmp_path, formats=formats(2, 2))) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        two.transport.set_peers({ONE: [one.url]})
        await one.transport.connected(TWO)
        await two.transport.connected(ONE)
        assert one.transport.status()[TWO].format_version == 2
        assert two.transport.status()[ONE].format_version == 3


@pytest.mark.parametrize(("in_use", "refused"), [(1, False), (2, True)])
async def test_a_program_without_an_announced_format_has_the_first(
    tmp_path: Path, in_use: int, refused: bool
):
    async with hosts(await host(2, tmp_path, formats=formats(2, in_use))) as (two,):
        answer = await answer_to(two.port, OLDEST_VERSION, NEWEST_VERSION, format_version=0)
    assert bool(answer.refusal) == refused
    assert answer.format_version == 2


async def test_an_outdated_program_is_refused_when_it_dials(tmp_path: Path):
    one = await host(1, tmp_path, formats=formats(1, 1))
    async with hosts(one, await host(2, tmp_path, formats=formats(2, 2))) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert says(one.notes.failures[0], wording("peer.version_too_old", in_use="2…"))
        assert says(one.notes.failures[0], wording("peer.version_too_old"))
        assert not one.transport.status()[TWO].connected
        # The calls of a joining node as well
        with pytest.raises(
            CallRefused, match=pattern(wording("peer.version_too_old", announced="1…"))
        ):
            await one.transport.call(two.url, "cluster-info", b"", 5.0)


async def answer_to(port: int, oldest: int, newest: int, format_version: int = 1) -> pb.HelloAnswer:
    hello = pb.Hello(oldest_version=oldest, newest_version=newest, format_version=format_version)
    hello.cluster_id, hello.member_id, hello.purpose = CLUSTER, 1, pb.Hello.URGENT
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(frame(FrameKind.HELLO, hello.SerializeToString()))
    size, _ = struct.unpack(">IB", await reader.readexactly(5))
    answer = pb.HelloAnswer.FromString(await reader.readexactly(size))
    writer.close()
    return answer


@pytest.mark.parametrize("ahead", [-1, 0, 1])
async def test_consecutive_releases_speak_the_protocol_of_the_older_one(tmp_path: Path, ahead: int):
    theirs = NEWEST_VERSION + ahead
    async with hosts(await host(2, tmp_path)) as (two,):
        answer = await answer_to(two.port, theirs - 1, theirs)
    assert (answer.refusal, answer.version) == ("", min(theirs, NEWEST_VERSION))


@pytest.mark.parametrize("ahead", [-2, 2])
async def test_peer_without_a_common_protocol_is_told_how_to_skip_releases(
    tmp_path: Path, ahead: int
):
    theirs = NEWEST_VERSION + ahead
    async with hosts(await host(2, tmp_path)) as (two,):
        answer = await answer_to(two.port, max(0, theirs - 1), theirs)
    assert says(answer.refusal, wording("peer.no_common_protocol", its_newest=theirs))
    assert says(answer.refusal, wording("peer.skip_releases"))


@pytest.mark.parametrize(("announced", "refused"), [(9, True), (10, False)])
async def test_old_format_tells_an_early_release_of_protocol_1(
    tmp_path: Path, announced: int, refused: bool
):
    async with hosts(await host(2, tmp_path, formats=Formats(10, oldest_of_protocol_1=10))) as (
        two,
    ):
        answer = await answer_to(two.port, 1, 1, announced)
    assert bool(says(answer.refusal, wording("peer.release_too_old"))) == refused


async def test_an_outdated_program_is_refused_when_it_is_dialled(tmp_path: Path):
    one = await host(1, tmp_path, formats=formats(2, 2))
    async with hosts(one, await host(2, tmp_path, formats=formats(1, 1))) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert says(one.notes.failures[0], wording("peer.version_too_old", in_use="2…"))


@pytest.mark.parametrize(
    ("one_has", "two_has", "apart"),
    [(7, 8, True), (0, 7, True), (7, 7, False), (0, 0, False), (7, None, False)],
    ids=["other data", "older data", "the same", "both older", "no data yet"],
)
async def test_members_of_a_cluster_that_was_formed_twice_refuse_each_other(
    tmp_path: Path, one_has: int, two_has: int | None, apart: bool
):
    """An id of 0 belongs to data without an id; older programs send none."""
    reported: list[tuple[int, MemberId]] = []
    first, second = [
        await host(number, tmp_path, founding=Founding(lambda has=has: has, on_other))
        for number, has, on_other in (
            (1, one_has, lambda member: reported.append((1, member))),
            (2, two_has, lambda member: reported.append((2, member))),
        )
    ]
    async with hosts(first, second) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        if apart:
            await one.notes.until(lambda: one.notes.failures)
            await two.notes.until(lambda: two.notes.refusals)
            reason = wording("peer.same_flags_other_data")
            assert one.notes.failures == two.notes.refusals == [reason]
            assert set(reported) == {(1, TWO), (2, ONE)}
        else:
            await one.transport.connected(TWO)
            assert not reported


async def test_traffic_is_counted_on_both_sides(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)
        one.transport.send([append(1, size=100_000)])
        await two.inbox.until(lambda: two.inbox.messages)
        await one.notes.until(lambda: Timed.ROUND_TRIP in one.notes.times)

        sent, received = one.transport.traffic()[TWO], two.transport.traffic()[ONE]
        assert 100_000 < sent.sent_bytes < 110_000
        assert 100_000 < received.received_bytes < 110_000
        assert 0 < one.notes.times[Timed.ROUND_TRIP] < 5
        assert sent.sent_failures == received.received_failures == 0

        await two.stop()
        await one.notes.until(lambda: one.notes.ends)
        one.transport.send([heartbeat(1)])
        assert one.transport.traffic()[TWO].sent_failures > 0
