"""Front ends on one log: one writes, all apply the same entries, and another one takes over."""

import pytest

from pglog.database import Database
from raft.types import ChangeKind, ConfChange, ConfChangeRefused, MemberId
from tests.pglog.conftest import Start
from tests.support.messages import pattern, wording
from tests.support.postgres import Postgres
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]


async def test_single_front_end_leads_at_once(start: Start, url: str):
    """It waits neither for a second heartbeat nor for another writer to time out."""
    one = await start(url, beat_seconds=600, dead_seconds=3600)
    await one.put("a")
    assert await one.read() == ["a"]
    assert one.leads
    assert one.lost == []


async def test_first_snapshot_is_sent_again_if_a_piece_is_lost(
    start: Start, postgres: Postgres, url: str
):
    """A failover to a replica that lacks it does that."""
    await Database.open(url)  # makes the tables
    postgres.sql(
        "create sequence kvshim.sent",
        "create function kvshim.lose() returns trigger language plpgsql as $$ begin"
        " return case when nextval('kvshim.sent') > 1 then new end; end $$",
        "create trigger lose before insert on kvshim.pieces"
        " for each row execute function kvshim.lose()",
        database=url.rpartition("/")[2],
    )
    one = await start(url)
    await one.put("a")
    assert await (await start(url)).read() == ["a"]


async def test_proposals_of_followers_reach_the_writer(start: Start, url: str):
    one = await start(url)
    await one.put("a")
    two, three = await start(url), await start(url)
    assert await two.read() == ["a"]
    for number in range(20):
        await (one, two, three)[number % 3].put(str(number))
    expected = ["a", *map(str, range(20))]
    for member in (one, two, three):
        assert await member.read() == expected
        assert member.leaders[-1] == one.leaders[-1]
    everyone = {one.id, two.id, three.id}  # read again at each heartbeat
    await async_wait_until(lambda: {row.id for row in two.log.front_ends} == everyone)
    await async_wait_until(lambda: dict(one.log.status().matches).keys() == {two.id, three.id})


async def test_long_proposals_of_followers_reach_the_writer(start: Start, url: str):
    one = await start(url)
    await one.put("a")
    two = await start(url)
    long = "b" * (5 << 20)
    await two.put(long)
    await two.put("c")
    assert await one.read() == ["a", long, "c"]


async def test_new_front_end_is_told_of_again_after_an_error(
    start: Start, url: str, monkeypatch: pytest.MonkeyPatch
):
    one = await start(url)
    await one.put("a")
    failures: list[object] = []

    def fail(known: object) -> None:
        failures.append(known)
        raise OSError("No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(one.transport, "set_known", fail)
        two = await start(url)
        await async_wait_until(lambda: len(failures) > 1)
    await async_wait_until(lambda: {row.id for row in one.log.front_ends} == {one.id, two.id})
    await two.put("b")


async def test_stopping_writer_transfers_leadership_at_once(start: Start, url: str):
    """No timeout of the follower can have made it the writer."""
    one = await start(url)
    await one.put("a")
    two = await start(url, dead_seconds=600)
    await two.put("b")
    await async_wait_until(lambda: one.log.status().matches)
    await one.log.resign()
    assert two.leads
    await two.put("c")
    await one.put("d")
    assert await one.read() == ["a", "b", "c", "d"]
    assert two.lost == []


async def test_leadership_transfer_reaches_the_chosen_front_end(start: Start, url: str):
    members = [await start(url) for _ in range(3)]
    await members[2].put("a")
    writer = next(member for member in members if member.leads)
    other = next(member for member in members if not member.leads)
    await async_wait_until(lambda: len(writer.log.front_ends) == 3)
    await writer.log.transfer_leadership(MemberId(other.id))
    await async_wait_until(lambda: all(member.leaders[-1][0] == other.id for member in members))


async def test_conf_changes_are_refused(start: Start, url: str):
    one = await start(url)
    with pytest.raises(ConfChangeRefused, match=pattern(wording("pglog.members_are_automatic"))):
        await one.log.propose_change(ConfChange(ChangeKind.ADD_VOTER, MemberId(9)))


async def test_slow_state_machine_gets_entries_later(start: Start, url: str):
    one = await start(url)
    await one.put("a")
    two = await start(url)
    assert await two.read() == ["a"]
    two.ledger.stalled = True
    for number in range(20):
        await one.put(str(number))
    assert two.ledger.commands == ["a"]
    two.ledger.stalled = False
    assert await two.read() == ["a", *map(str, range(20))]
