"""Whose hashes count in a comparison, and which differences raise an alarm."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.cluster.integrity import divergence
from kvshim.cluster.integrity.content_hash import ContentHash
from kvshim.cluster.integrity.divergence import CHECK_SECONDS, Divergence
from kvshim.cluster.integrity.small_tables import small_tables_at
from kvshim.cluster.integrity.store_survey import HashPoint, StoreSurvey
from kvshim.cluster.membership.integrity_messages import CheckReply, HashRequest, StoreHashes
from kvshim.pb.etcd.rpc_pb2 import PutRequest
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.replay import Replay
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import WriteBatch
from raft.interface import Entry
from raft.transport import CallRefused


class Stores:
    """A `StoreSurvey` for member 1. Each member's hash is a letter, and "-" is no answer."""

    def __init__(self, contents: str, *, failing: str = "", tables: str = "") -> None:
        self._contents, self._tables = contents, tables
        self.points: dict[HashPoint, str] = {}
        self.check = AsyncMock(side_effect=lambda asked: asked - set(map(int, failing)))
        self.alarms: set[int] = set()
        self.context = context = Mock(log=AsyncMock(), store=Mock(revision=5))
        context.registry = Mock(own_id=1, holders=[Member(id=n + 1) for n in range(len(contents))])
        context.config.corrupt_check_time_s = 0
        raises = AsyncMock(side_effect=lambda member, _: self.alarms.add(member))
        handler = Mock(corrupt_members=lambda: self.alarms, set_corrupt=raises)
        self.divergence = Divergence(context, self, handler)

    def is_unfit(self) -> bool:
        return False

    async def hashes(self, asked):
        return {point: answers(letters, asked) for point, letters in self.points.items()}

    async def highest_revision(self, _asked):
        return 5

    async def contents(self, asked, _revision):
        return answers(self._contents, asked)

    async def small_tables(self, asked):
        return answers(self._tables, asked)


def answers(letters: str, asked: set[int]) -> dict[int, tuple[str, int]]:
    return {n: (each, 0) for n, each in enumerate(letters, 1) if n in asked and each != "-"}


@pytest.mark.parametrize(
    ("contents", "failing", "tables", "alarms"),
    [
        ("abb", "", "", {1}),
        ("abb", "23", "", set()),
        ("abb", "2", "", {0}),
        ("ab", "2", "", set()),
        ("ab", "", "", {0}),
        ("aaa", "", "aab", {3}),
        ("aaa", "", "a-b", set()),
    ],
)
async def test_only_stores_that_pass_are_voted_on(contents, failing, tables, alarms) -> None:
    stores = Stores(contents, failing=failing, tables=tables)
    await stores.divergence.compare()
    assert stores.alarms == alarms


@pytest.mark.parametrize("failing", ["", "1", "2", "3"])
async def test_member_is_outvoted_only_if_no_store_fails(failing: str) -> None:
    stores = Stores("abb", failing=failing)
    stores.context.leadership.configure_mock(leads=False, leader_id=2)
    vote = await stores.divergence.outvoted_at()
    assert (vote and vote.majority) == (None if failing else {2, 3})


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("point", "alarms"), [(HashPoint("one", is_compaction=True), set()), (HashPoint("one"), {0})]
)
@pytest.mark.parametrize("contents", ["aa", "aa-"])
async def test_tie_about_versions_that_were_compacted_away_raises_no_alarm(
    point, alarms, contents
) -> None:
    stores = Stores(contents)
    stores.points = {point: "ab"}
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(stores.divergence.run(), 20 * CHECK_SECONDS)
    assert (stores.alarms, stores.check.await_count) == (alarms, 1)


@pytest.mark.virtual_time
@pytest.mark.parametrize(("hash_seconds", "comparisons"), [(60, 2), (1000, 2), (30, 4)])
async def test_comparisons_are_paced_by_all_their_tries_but_run_daily(
    monkeypatch, hash_seconds, comparisons
) -> None:
    async def without_result(*_: object) -> dict:
        await asyncio.sleep(hash_seconds)
        return {}

    monkeypatch.setattr(divergence, "time", Mock(monotonic=asyncio.get_running_loop().time))
    monkeypatch.setattr(divergence, "CHECK_SECONDS", 100)
    stores = Stores("aaa")
    stores.contents = AsyncMock(side_effect=without_result)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(stores.divergence.run(), 26.5 * 3600)
    assert stores.contents.await_count == comparisons * divergence.CONTENT_TRIES


@pytest.mark.virtual_time
async def test_only_a_member_that_passes_the_check_keeps_its_vote(tmp_path) -> None:
    async def ask(member: int, *_: object) -> CheckReply:
        if member > 3:
            raise CallRefused("failed", "") if member == 4 else TimeoutError
        return CheckReply(passed=member == 2)

    peers = Mock(reached=lambda: {2, 3, 4, 5}, calls=Mock(ask=ask))
    survey = StoreSurvey(Mock(data_dir=tmp_path), peers, Mock(), Mock())
    assert await survey.check({2, 3, 4, 5, 6}) == {2}


@pytest.mark.virtual_time
@pytest.mark.parametrize("state", ["damaged", "replacing", "forked"])
async def test_unfit_member_gives_no_hash_and_keeps_nobody_waiting(tmp_path, state: str) -> None:
    context = Mock(data_dir=tmp_path, registry=Mock(own_id=1), store=Mock(revision=1))
    context.log.status().refusal = "a fork" * (state == "forked")
    store = Mock(is_damaged=state == "damaged", is_replacing=state == "replacing")
    survey = StoreSurvey(context, Mock(), Mock(), store)
    async with asyncio.timeout(1):
        assert not await survey.hashes({1})
        assert not await survey.contents({1}, 99)
        assert not await survey.small_tables({1})
        assert not await survey.check({1})


@pytest.mark.parametrize(
    "change",
    [
        lambda batch: batch.lease_put(LeaseRecord(2, 60, 0)),
        lambda batch: batch.lease_delete(1),
        lambda batch: batch.alarm_put(2, 1),
        lambda batch: batch.alarm_delete(1, 1),
        lambda batch: batch.auth_put(1, 2),
        lambda batch: batch.auth_user_put("user", b"x"),
        lambda batch: batch.auth_role_put("role", None),
        lambda batch: batch.compact(1),
    ],
)
async def test_small_tables_are_hashed_as_of_an_entry_until_they_change(
    tmp_path: Path, change: Callable[[WriteBatch], None]
) -> None:
    with opened_store(tmp_path / "kv-1.db") as store:
        context = Mock(store=store, reader=Mock(on_thread=asyncio.to_thread))
        with store.write() as batch:
            batch.lease_put(LeaseRecord(1, 60, 0))
            batch.alarm_put(1, 1)
            batch.auth_put(0, 1)
            batch.auth_role_put("role", b"x")
            batch.set_applied(1, 1)
        first = await small_tables_at(context, 1)
        with store.write() as batch:
            batch.set_applied(2, 1)
        assert await small_tables_at(context, 1) == first is not None
        with store.write(stays_open=True) as batch:
            change(batch)
            batch.set_applied(3, 1)
        assert await small_tables_at(context, 2) is None
        assert await small_tables_at(context, 3) not in (None, first)


async def test_store_that_lacks_a_revision_waits_only_for_its_entry(tmp_path: Path) -> None:
    with opened_store(tmp_path / "kv.db") as store:
        with store.write() as batch:
            batch.set_applied(7, 1)
        contents = ContentHash(store, AsyncMock(side_effect=lambda work: work()), lambda: False)

        async def answer(request: HashRequest):
            await contents.handle(request)
            await asyncio.sleep(0)
            return await contents.handle(request)

        assert await answer(HashRequest(2)) is None
        assert await answer(HashRequest(2, index=8)) is None
        assert (await answer(HashRequest(2, index=7))).hash < 0
        assert (await answer(HashRequest(2, index=6))).refused  # its hash would be a later one
        assert (await answer(HashRequest(1, index=7))).hash >= 0


async def test_stores_that_lack_a_revision_agree_only_if_they_are_equal(tmp_path: Path) -> None:
    """Otherwise two with different damage would outvote the intact one."""

    async def answer(name: str, key: bytes):
        with opened_store(tmp_path / name) as store:
            put = Command(id=1, put=PutRequest(key=key))
            Replay(store).apply([Entry(1, 1, put.SerializeToString())])
            contents = ContentHash(store, AsyncMock(side_effect=lambda work: work()), lambda: False)
            contents.at(3, index=1)
            await asyncio.sleep(0)
            return contents.at(3, index=1).result

    assert await answer("1.db", b"a") == await answer("2.db", b"a") != await answer("3.db", b"b")


@pytest.mark.parametrize(
    ("others", "compared"),
    [
        ([(5, 9), (6, 9)], 6),
        ([(5, 9), (6, 10)], 5),
    ],
    ids=["diverged", "further in the log"],
)
async def test_compared_revision_is_one_that_nobody_waits_for(tmp_path, others, compared) -> None:
    context = Mock(data_dir=tmp_path, store=Mock(revision=5, applied_index=9))
    peers = Mock(reached=lambda: {2, 3})
    peers.calls.ask = AsyncMock(side_effect=[StoreHashes((), (), *each) for each in others])
    assert await StoreSurvey(context, peers, Mock(), Mock()).highest_revision({2, 3}) == compared
