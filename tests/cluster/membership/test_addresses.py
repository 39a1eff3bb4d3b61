"""The peer addresses that a member announces, and those that it tries, dials and lists."""

import asyncio
from collections.abc import Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvshim.cluster.membership.own_address import OwnAddress
from kvshim.cluster.membership.peer_addresses import UNLISTED_MAX, PeerAddresses
from kvshim.config.url import parse_url
from kvshim.store.backend.member_file import MemberNote, read_member, write_member
from raft.transport import Announcement
from tests.cluster.membership.support import Cluster, url
from tests.config.helpers import config_of
from tests.support.waiting import async_wait_until

NEW, OTHER = "http://10.9.0.2:2380", "http://10.9.0.3:2380"

NOTHING = Announcement()


class Network:
    """Which members answer at which addresses, and which are connected."""

    def __init__(self) -> None:
        self.answers: set[tuple[int, str]] = set()
        self.reached = {1, 2, 3}
        self.tried: list[str] = []
        self.changed = asyncio.Event()

    async def verify_address(self, member: int, where: str) -> None:
        self.tried.append(where)
        if (member, where) not in self.answers:
            raise ConnectionRefusedError(where)


@asynccontextmanager
async def looking(
    cluster: Cluster,
    network: Network,
    flags: Iterable[str] = (),
    *,
    leader: int = 1,
    own: Announcement = NOTHING,
) -> Any:
    """Run member 1; `after` waits until it has handled all changes."""
    logs: list[tuple[object, dict[str, object]]] = []
    callbacks: list[Any] = []
    leadership = SimpleNamespace(
        leads=leader == 1, leader_id=leader, on_change=callbacks.append, tell=callbacks
    )
    addresses = PeerAddresses(
        config_of(flags),
        cast("Any", SimpleNamespace(announcement=lambda: own)),
        cluster.registry,
        cast("Any", leadership),
        reached=lambda: network.reached,
        found=network.changed.set,
        logger=cast("Any", SimpleNamespace(info=lambda event, **f: logs.append((event, f)))),
    )
    task = asyncio.create_task(addresses.run(network))

    async def settled() -> None:
        for _ in range(20):
            await asyncio.sleep(0)

    yield addresses, settled
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def listed(cluster: Cluster) -> dict[int, list[str]]:
    return {member.id: list(member.peer_urls) for member in cluster.registry.members}


async def test_a_lost_member_is_dialled_where_it_answers_and_listed_if_it_moved():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW), (3, OTHER)}
    async with looking(cluster, network) as (addresses, settled):
        network.reached = {1}
        addresses.announces(2, Announcement((NEW,), moved=False))
        addresses.announces(3, Announcement((OTHER,), moved=True))
        await settled()
        assert addresses.of(cluster.registry.find(2)) == (NEW, url(2))
        assert listed(cluster) == {1: [url(1)], 2: [url(2)], 3: [OTHER]}


async def test_a_member_that_is_reached_keeps_its_address_until_it_answers_at_the_new_one():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    async with looking(cluster, network) as (addresses, settled):
        addresses.announces(2, Announcement((NEW,), moved=True))
        await settled()
        assert network.tried == [NEW]
        assert addresses.of(cluster.registry.find(2)) == (url(2),)
        assert listed(cluster)[2] == [url(2)]
        network.answers.add((2, NEW))
        addresses.check()
        await settled()
        assert listed(cluster)[2] == [NEW]


@pytest.mark.parametrize(("leader", "lists"), [(1, True), (2, True), (3, False), (0, False)])
async def test_the_leader_lists_moves_and_others_the_leaders(leader: int, lists: bool):
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW)}
    async with looking(cluster, network, leader=leader) as (addresses, settled):
        addresses.announces(2, Announcement((NEW,), moved=True))
        await settled()
        assert (listed(cluster)[2] == [NEW]) is lists


async def test_a_later_update_is_not_undone_by_what_was_announced_before():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW)}
    async with looking(cluster, network) as (addresses, settled):
        addresses.announces(2, Announcement((NEW,), moved=True))
        await settled()
        await cluster.registry.update(2, [OTHER])
        addresses.check()
        await settled()
        assert listed(cluster)[2] == [OTHER]


async def test_without_word_from_a_lost_member_the_flags_are_a_hint():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW)}
    flags = [
        f"--initial-cluster=n1={url(1)},n2={NEW},n3={url(3)}",
        "--name=n1",
        f"--initial-advertise-peer-urls={url(1)}",
    ]
    async with looking(cluster, network, flags) as (addresses, settled):
        assert network.tried == []
        network.reached = {1}
        addresses.check()
        await settled()
        assert network.tried == [NEW], "the list's own are the transport's business"
        assert addresses.of(cluster.registry.find(2)) == (NEW, url(2))
        assert listed(cluster)[2] == [url(2)]


async def test_members_that_swapped_addresses_are_listed_at_their_new_ones():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, url(3)), (3, url(2))}
    async with looking(cluster, network) as (addresses, _):
        for member, where in sorted(network.answers):
            addresses.announces(member, Announcement((where,), moved=True))
        await async_wait_until(
            lambda: listed(cluster) == {1: [url(1)], 2: [url(3)], 3: [url(2)]}, 10
        )


async def test_a_later_leader_completes_a_move_to_the_address_of_an_absent_member():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, url(3))}
    async with looking(cluster, network) as (addresses, settled):
        addresses.announces(2, Announcement((url(3),), moved=True))
        await settled()
        assert parse_url(*listed(cluster)[2]) == parse_url(url(3))
    async with looking(cluster, network) as (_, settled):
        await settled()
        await cluster.registry.update(3, [OTHER])
        await async_wait_until(lambda: listed(cluster)[2] == [url(3)], 10)


async def test_a_member_gets_the_address_of_another_only_if_it_answers_there():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW)}
    async with looking(cluster, network) as (addresses, settled):
        addresses.announces(2, Announcement((NEW, url(3)), moved=True))
        await settled()
        assert listed(cluster)[2] == [url(2)]


async def test_a_sole_member_lists_its_own_move():
    for numbers, now in (((1,), NEW), ((1, 2), url(1))):
        cluster = Cluster(started=numbers)
        async with looking(cluster, Network(), own=Announcement((NEW,), moved=True)) as (
            _,
            settled,
        ):
            await settled()
            assert listed(cluster)[1] == [now]


@pytest.mark.parametrize(
    "urls",
    [["http://10.9.0.2"], ["http://:2380"], ["unix:///tmp/s"], [NEW, "x"], ["http://a:1/path"]],
    ids=str,
)
async def test_peer_addresses_that_flags_refuse_are_not_tried(urls: list[str]):
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    async with looking(cluster, network) as (addresses, settled):
        network.reached = {1}
        addresses.announces(2, Announcement(tuple(urls), moved=True))
        await settled()
        assert network.tried == []


async def test_a_member_with_a_certificate_does_not_move_to_where_none_is_asked_for():
    cluster, network = Cluster(started=(1, 2, 3)), Network()
    network.answers = {(2, NEW)}
    await cluster.registry.update(2, ["https://10.0.0.2:2380"])
    async with looking(cluster, network) as (addresses, settled):
        addresses.announces(2, Announcement((NEW,), moved=True))
        await settled()
        assert listed(cluster)[2] == ["https://10.0.0.2:2380"]


# -- what this member says of itself


def own_address(cluster: Cluster, tmp_path: Any, *urls: str) -> OwnAddress:
    (tmp_path / "lock").touch()
    flags = [f"--initial-advertise-peer-urls={','.join(urls)}"] if urls else []
    return OwnAddress(tmp_path, config_of(flags), cluster.registry)


async def test_only_a_changed_flag_is_a_move_and_it_stays_one_until_the_list_changes(tmp_path):
    cluster = Cluster(started=(1, 2))
    assert own_address(cluster, tmp_path, url(1)).announcement() == Announcement((url(1),))
    for _ in range(2):  # it may crash before anybody hears it
        moved = own_address(cluster, tmp_path, NEW)
        assert moved.announcement() == Announcement((NEW,), moved=True)
    await cluster.registry.update(2, [OTHER])
    assert moved.announcement().moved
    await cluster.registry.update(1, [NEW])
    assert moved.announcement() == Announcement((NEW,))  # a member that was away has an older list
    await cluster.registry.update(1, [url(1)])
    assert moved.announcement() == Announcement((NEW, url(1)))
    assert own_address(cluster, tmp_path, NEW).announcement() == Announcement((NEW, url(1)))


async def test_a_flag_from_before_anything_was_noted_is_no_move(tmp_path):
    cluster = Cluster(started=(1, 2))
    write_member(tmp_path, MemberNote(member_id=1))
    assert own_address(cluster, tmp_path, NEW).announcement() == Announcement((NEW, url(1)))
    note = read_member(tmp_path)
    assert note == replace(MemberNote(member_id=1), peer_urls=(NEW,))


async def test_listen_address_is_announced_and_is_no_move(tmp_path):
    (tmp_path / "lock").touch()
    cluster = Cluster(started=(1, 2))
    flags = [f"--initial-advertise-peer-urls={url(1)}"]
    for listens, hint in (
        (NEW, (url(1), NEW)),
        ("http://0.0.0.0:2380", (url(1),)),
        (url(1), (url(1),)),
    ):
        config = config_of([*flags, f"--listen-peer-urls={listens}"])
        found = OwnAddress(tmp_path, config, cluster.registry).announcement()
        assert found == Announcement(hint, moved=False)


async def test_the_default_of_the_flag_is_no_change_and_the_first_flag_is_one(tmp_path):
    cluster = Cluster(started=(1, 2))
    assert own_address(cluster, tmp_path).announcement() == Announcement((url(1),))
    assert own_address(cluster, tmp_path, NEW).announcement().moved


async def test_unlisted_members_are_asked_only_with_tls_and_in_bounded_numbers():
    cluster = Cluster(started=(1, 2))
    await cluster.registry.update(1, ["https://10.9.0.1:2380"])
    secure = [f"https://10.9.1.{number}:2380" for number in range(100)]
    async with looking(cluster, Network()) as (addresses, _):
        for number, address in enumerate(secure, start=10):
            addresses.announces(number, Announcement((NEW, "nonsense", address)))
        assert addresses.all_known([]) == set(secure[-UNLISTED_MAX:])


async def test_a_flag_or_an_update_makes_a_detected_address_a_configured_one(tmp_path):
    cluster = Cluster(started=(1, 2))
    write_member(tmp_path, MemberNote(detected_peer_urls=(url(1),)))
    assert not own_address(cluster, tmp_path, url(1)).is_detected
    own = own_address(cluster, tmp_path)
    assert own.is_detected
    await cluster.registry.update(1, [NEW])
    assert not own.is_detected
