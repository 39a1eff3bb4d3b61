"""A damaged store gives all its intact versions, and says whether any is missing."""

import asyncio
from contextlib import closing

import apsw
import pytest

from kvshim.cluster.integrity import donations
from kvshim.cluster.integrity.donations import MemberDonor, find_donors, read_part
from kvshim.cluster.integrity.store_sharing import OtherHistory
from kvshim.cluster.membership.member_calls import INTACT_VERSIONS, MemberCalls
from kvshim.store.backend.version_ids import last_id
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.salvage import donating
from kvshim.store.salvage.donating import donate
from raft.transport import CallRefused, TransportOptions

VALUES = {b"key-%03d" % number: b"value-%03d" % number * 50 for number in range(200)}
LAST_ID = last_id(1000)


def write(path, values):
    with opened_store(path) as store, store.write() as batch:
        for key, value in values.items():
            txn = batch.begin()
            txn.put(key, value, 0)
            txn.finish()
    return path


def all_donated(path, bytes_max=1 << 20):
    values, is_complete, through_id = {}, True, 0
    with opened_store(path) as store:
        while through_id < LAST_ID:
            donation = donate(store, through_id + 1, LAST_ID, bytes_max)
            values |= {version.key: version.value for version in donation.versions}
            is_complete, through_id = is_complete and donation.is_complete, donation.through_id
    return values, is_complete


def zero_page(path, offset):
    content = bytearray(path.read_bytes())
    size = int.from_bytes(content[16:18])
    page = slice(offset - offset % size, offset - offset % size + size)
    old, content[page] = content[page], bytes(size)
    path.write_bytes(content)
    return old


@pytest.mark.parametrize("bytes_max", [1, 1 << 20])
def test_intact_store_gives_everything_in_several_donations(tmp_path, monkeypatch, bytes_max):
    monkeypatch.setattr(donating, "VERSIONS_MAX", 50)
    assert all_donated(write(tmp_path / "kv.db", VALUES), bytes_max) == (VALUES, True)


def test_changed_value_is_not_given(tmp_path):
    path = write(tmp_path / "kv.db", {b"a": b"first", b"b": b"second"})
    path.write_bytes(path.read_bytes().replace(b"first", b"wrong"))
    assert all_donated(path) == ({b"b": b"second"}, False)


@pytest.mark.parametrize("dead_indexes", [[], ["history_life"]])
def test_versions_after_a_dead_page_are_given(tmp_path, dead_indexes):
    path = write(tmp_path / "kv.db", VALUES)
    with closing(apsw.Connection(str(path))) as db:
        roots = "SELECT name, (rootpage - 1) * page_size FROM sqlite_schema, pragma_page_size"
        offsets = dict(db.execute(roots).fetchall())
    for index in dead_indexes:
        zero_page(path, offsets[index])
    page = zero_page(path, path.read_bytes().index(VALUES[b"key-100"]))
    assert all_donated(path) == ({k: v for k, v in VALUES.items() if v not in page}, False)


class Answering:
    """A transport whose calls are answered from `stores` in turn, and then refused."""

    def __init__(self, *stores):
        self._stores = list(stores)

    async def call(self, _member, _name, payload, _seconds):
        if not self._stores:
            raise CallRefused("unknown-method", "")
        part = read_part(self._stores.pop(0), INTACT_VERSIONS.request.decode(payload))
        reply = INTACT_VERSIONS.reply.encode(part)
        assert len(reply) < TransportOptions(None).call_bytes_max
        return reply


async def fetched(*stores):
    donor = MemberDonor(MemberCalls(Answering(*stores), 1, int), 2, "b")
    return await asyncio.to_thread(donor.versions, 0, LAST_ID)


@pytest.mark.ci
@pytest.mark.long
async def test_value_that_is_larger_than_a_call_arrives_whole_or_not_at_all(tmp_path):
    value = bytes(range(256)) * (16 << 10)
    with (
        opened_store(write(tmp_path / "one.db", {b"key": value})) as store,
        opened_store(write(tmp_path / "other.db", {b"key": value[::-1]})) as other,
    ):
        assert [version.value for version in (await fetched(*[store] * 9)).versions] == [value]
        assert await fetched(store) is None
        assert await fetched(store, *[other] * 9) is None


async def test_only_a_member_that_has_proved_its_history_is_asked(tmp_path, monkeypatch):
    async def compare_logs(_calls, member, *_):
        if failure := {2: OtherHistory("forked"), 3: ConnectionRefusedError()}.get(member):
            raise failure

    monkeypatch.setattr(donations, "compare_logs", compare_logs)
    donors = await find_donors(None, {2: "b", 3: "c", 4: "d"}, tmp_path, 1)
    assert [(donor.name, donor.is_silent) for donor in donors] == [("c", True), ("d", False)]
