"""Announced addresses: sent in the hello, and verified before they are used."""

from pathlib import Path

import pytest

from raft.transport import Announcement
from raft.types import LogError, MemberId
from tests.raft.transport.members import CLUSTER, host, hosts
from tests.support.messages import pattern, wording

ONE, TWO = MemberId(1), MemberId(2)
MOVED = Announcement(("http://10.0.0.1:2380", "http://10.1.0.1:2380"), moved=True)


async def test_each_connection_sends_the_current_announcement(tmp_path: Path):
    said = MOVED
    two = await host(2, tmp_path)
    async with hosts(await host(1, tmp_path, announce=lambda: said), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)
        await two.notes.until(lambda: two.notes.announced == {ONE: MOVED})
        said = Announcement()
        one.transport.set_peers({})
        one.transport.set_peers({TWO: [two.url]})
        await two.notes.until(lambda: two.notes.announced == {ONE: Announcement()})


@pytest.mark.parametrize(
    "urls",
    [[f"http://10.0.0.{n}:2380" for n in range(9)], ["http://" + "a" * 250 + ":2380"]],
    ids=["many", "long"],
)
async def test_long_announcements_are_neither_sent_nor_accepted(tmp_path: Path, urls: list[str]):
    """So a hello always fits the largest frame that a stranger may send."""
    announcement = Announcement(tuple(urls), moved=True)
    two = await host(2, tmp_path)
    async with hosts(await host(1, tmp_path, announce=lambda: announcement), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)
        await two.notes.until(lambda: two.notes.announced)
        assert two.notes.announced == {ONE: Announcement()}
    assert Announcement.checked(urls, moved=True) == Announcement()


async def test_an_address_is_verified_only_by_the_member_itself(tmp_path: Path):
    other = await host(3, tmp_path)
    namesake = await host(2, tmp_path / "other", cluster=CLUSTER + 1)
    gone = await host(4, tmp_path)
    await gone.stop()
    async with hosts(await host(1, tmp_path), await host(2, tmp_path), other, namesake) as found:
        one, two = found[:2]
        await one.transport.verify_address(TWO, two.url)
        for wrong, reason in (
            (other, wording("peer.other_member", member_id="3…")),
            (namesake, "cluster"),
            (gone, "Connect call failed"),
        ):
            with pytest.raises(OSError, match=pattern(reason)):
                await one.transport.verify_address(TWO, wrong.url)
        with pytest.raises(LogError, match=pattern(wording("peer.invalid_url"))):
            await one.transport.verify_address(TWO, "two")
