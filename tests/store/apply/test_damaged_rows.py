"""One column of one row is damaged: no read returns it, and no command's effect depends on it."""

import random
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import AnswerDamaged, CorruptStore, DamagedRow, StorageError
from kvshim.base.requests import read_range
from kvshim.base.types import KeyRange
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.backend.paged_reader import PagedReader
from kvshim.store.mvcc import txn
from kvshim.store.mvcc.encoding import checksum, encode_put
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.row_check import sum_of_checksums
from kvshim.store.mvcc.view import ReadView
from tests.store.apply.support import Member, set_hooks
from tests.support.waiting import wait_until

LEASE, REVISION = 7, 4
ALL = {"key": b"a", "range_end": b"z"}
ROW, LIVE = f"WHERE id = {REVISION} << 24", "WHERE key = x'6b'"
VALUE = f"UPDATE history SET value = CAST('wrong' AS BLOB) {ROW}"
DAMAGES = [
    VALUE,
    f"UPDATE history SET value = 5 {ROW}",
    f"UPDATE history SET head = x'12ff' {ROW}",
    f"UPDATE history SET tail = x'3006' {ROW}",
    f"UPDATE history SET crc = crc + 1 {ROW}",
    f"UPDATE history SET version = 'x' {ROW}",
    f"UPDATE history SET key = x'6a' {ROW}",
    f"UPDATE kv SET version = 9 {LIVE}",
    f"UPDATE kv SET create_id = 2 << 24 {LIVE}",
    f"UPDATE kv SET id = 3 << 24 {LIVE}",
    f"UPDATE kv SET id = 2 << 24 {LIVE}",
    f"UPDATE kv SET id = id + 1 {LIVE}",
]


def put(key: bytes, value: bytes = b"", **options: object) -> Command:
    return Command(id=1, put=pb.PutRequest(key=key, value=value, **options))


def put_if(*operations: pb.RequestOp, **compare: object) -> Command:
    success = [*operations, pb.RequestOp(request_put=pb.PutRequest(key=b"then"))]
    return Command(id=1, txn=pb.TxnRequest(compare=[pb.Compare(**compare)], success=success))


WITHOUT_VALUE = {
    "put": put(b"k", b"new", prev_kv=True),
    "keep lease": put(b"k", b"new", ignore_lease=True),
    "delete": Command(id=1, delete_range=pb.DeleteRangeRequest(key=b"k", prev_kv=True)),
    "delete range": Command(id=1, delete_range=pb.DeleteRangeRequest(**ALL, prev_kv=True)),
    "revoke": Command(id=1, lease_revoke=pb.LeaseRevokeRequest(ID=LEASE)),
    "compare": put_if(key=b"k", target="MOD", mod_revision=REVISION),
    "compare range": put_if(key=b"k", range_end=b"l", target="VERSION", version=2),
    "get": put_if(pb.RequestOp(request_range=pb.RangeRequest(key=b"k")), key=b"absent"),
    "list": put_if(pb.RequestOp(request_range=pb.RangeRequest(**ALL)), key=b"absent"),
}
WITH_VALUE = {
    "keep value": put(b"k", ignore_value=True),
    "compare value": put_if(key=b"k", target="VALUE", value=b"right"),
    "compare values": put_if(key=b"k", range_end=b"l", target="VALUE", value=b"right"),
}
COMMANDS = WITHOUT_VALUE | WITH_VALUE


def filled(path: Path) -> Iterator[Member]:
    with closing(Member(path)) as member:
        member.apply(Command(id=1, lease_grant=pb.LeaseGrantRequest(ID=LEASE, TTL=60)))
        member.apply(put(b"a"), put(b"k", b"older"), put(b"k", b"right", lease=LEASE), put(b"m"))
        member.wait_applied()
        yield member


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    yield from filled(tmp_path / "damaged")


@pytest.fixture
def healthy(tmp_path: Path) -> Iterator[Member]:
    yield from filled(tmp_path / "healthy")


def damage(member: Member, *statements: str) -> None:
    member.machine.hold()
    with member.store.backend.upkeep() as session:
        for statement in statements:
            session.run(statement)
    member.machine.release()


def ranged(**options: object) -> Callable[[ReadView], object]:
    request = read_range(pb.RangeRequest(**options).SerializeToString())
    return lambda view: execute_range(view, request).encode(b"")


def events(keys: KeyRange, start: int) -> Callable[[ReadView], object]:
    return lambda view: [(e.key, e.pair, e.prev) for e in view.history(keys, start, 99, 1 << 20)[0]]


READS = [
    *(
        ranged(**keys, **options, revision=revision)
        for keys in ({"key": b"k"}, ALL)
        for options in ({}, {"keys_only": True}, {"sort_target": "VALUE"}, {"sort_target": "MOD"})
        for revision in (0, REVISION)
    ),
    events(KeyRange(b"a", b"z"), 2),
    lambda view: view.get(b"k"),
    lambda view: list(view.select(KeyRange(b"a", b"z"))),
]


def answer(member: Member, read: Callable[[ReadView], object]) -> object:
    with member.store.read() as view:
        return read(view)


def written(member: Member) -> object:
    member.wait_applied()
    return answer(member, lambda view: view.rows("SELECT * FROM history WHERE revision > 5", ()))


@pytest.mark.parametrize("statement", [*DAMAGES, f"UPDATE kv SET lease = 6 {LIVE}"])
def test_each_read_is_right_or_reports_the_damage(member: Member, statement: str) -> None:
    expected = [answer(member, read) for read in READS]
    reported: list[CorruptStore] = []
    member.store.set_hooks(replace(NO_HOOKS, on_corrupt=reported.append))
    damage(member, statement)
    answered = 0
    for read, right in zip(READS, expected, strict=True):
        with suppress(DamagedRow):
            assert answer(member, read) == right
            answered += 1
    assert len(reported) == len(READS) - answered
    assert reported[0].key == b"k"
    assert answer(member, lambda view: view.get(b"m"))


@pytest.mark.parametrize("keys", [KeyRange(b"a", b"z"), KeyRange.of(b"k", b"")])
def test_replaced_version_of_an_event_is_verified(member: Member, keys: KeyRange) -> None:
    damage(member, "UPDATE history SET value = x'00' WHERE id = 3 << 24")
    with pytest.raises(DamagedRow) as found:
        answer(member, events(keys, REVISION))
    assert (found.value.revision, found.value.event_revision) == (3, REVISION)


def test_inspection_refuses_a_damaged_value(member: Member) -> None:
    member.apply(put(b"k", b"new"))
    member.wait_applied()
    damage(member, VALUE)
    with closing(PagedReader(member.store.backend.path)) as reader:
        assert reader.value(6 << 24) == b"new"

        def edit(version_id: int) -> object:
            return list(reader.edits([version_id]))

        for read, revision in ((reader.value, REVISION), (edit, REVISION), (edit, 6)):
            with pytest.raises(StorageError, match="'k'"):
                read(revision << 24)


@pytest.mark.parametrize("name", COMMANDS)
def test_entry_waits_for_the_repair(member: Member, healthy: Member, name: str) -> None:
    set_hooks(member.machine, on_corrupt=lambda _: True, may_withhold=lambda _: False)
    damage(member, VALUE)
    path, snapshot = healthy.copy_to(member)
    for each in (member, healthy):
        each.apply(put(b"b"), COMMANDS[name])  # a batch of two prefetches its keys
    wait_until(lambda: member.machine.is_held)
    assert member.machine.hold() == snapshot.index
    member.machine.install(member.machine.accept(path, snapshot), snapshot)
    assert written(member) == written(healthy)
    assert member.outcomes[-2].was_wrong


@pytest.mark.parametrize("name", WITHOUT_VALUE)
def test_without_a_source_the_value_is_withheld(member: Member, healthy: Member, name: str) -> None:
    damage(member, VALUE)
    for each in (member, healthy):
        each.apply(COMMANDS[name])
    assert written(member) == written(healthy) != []
    outcome = member.outcomes[-1]
    assert not any(event.prev for event in outcome.events if event.key == b"k")
    ((_, response),) = outcome.answers
    if name in ("get", "list"):
        assert isinstance(response, AnswerDamaged)
    elif name != "revoke":
        assert b"\x0a\x01k" not in response.encode()


@pytest.mark.parametrize("statement", [*DAMAGES, f"DELETE FROM history {ROW}"])
def test_overwrite_gets_the_true_numbers(member: Member, healthy: Member, statement: str) -> None:
    damage(member, statement)
    for each in (member, healthy):
        each.apply(COMMANDS["compare"], COMMANDS["keep lease"])
    assert written(member) == written(healthy)


@pytest.mark.parametrize("statement", DAMAGES)
@pytest.mark.parametrize("operand", [b"right", b"wrong", b"other"])
def test_comparison_of_a_withheld_value_is_right_or_has_no_result(
    member: Member, healthy: Member, statement: str, operand: bytes
) -> None:
    damage(member, statement)
    for result in ("EQUAL", "NOT_EQUAL", "LESS"):
        for each in (member, healthy):
            each.apply(put_if(key=b"k", target="VALUE", result=result, value=operand))
        wait_until(lambda: member.failures or member.store.applied_index == member.handed)
        if member.failures:
            assert member.store.applied_index == member.handed - 1
            if statement == VALUE:
                assert (operand, result) in ((b"wrong", "EQUAL"), (b"other", "LESS"))
            return
        assert written(member) == written(healthy)


def test_kept_value_stays_damaged(member: Member, healthy: Member) -> None:
    damage(member, VALUE)
    keep = put(b"k", ignore_value=True, prev_kv=True)
    for each in (member, healthy):
        each.apply(keep, keep, COMMANDS["compare values"], COMMANDS["get"])
    assert str(written(member)).replace("wrong", "right") == str(written(healthy))
    assert b"wrong" not in sent(member)
    for read in (ranged(key=b"k"), events(KeyRange.of(b"k", b""), 7)):
        with pytest.raises(DamagedRow):
            answer(member, read)


def sent(member: Member) -> bytes:
    """The events and responses of the last batch."""
    member.wait_applied()
    outcome = member.outcomes[-1]
    responses = [each.encode() for _, each in outcome.answers if not isinstance(each, Exception)]
    return b"".join([*responses, *(each.encoded(with_prev=True) for each in outcome.events)])


@pytest.mark.parametrize("prev_kv", [True, False])
def test_large_deletion_passes_on_no_damaged_value(member: Member, monkeypatch, prev_kv) -> None:
    monkeypatch.setattr(txn, "EVENTS_BYTES_MAX", txn.EVENT_BYTES)
    damage(member, VALUE)
    member.apply(Command(id=1, delete_range=pb.DeleteRangeRequest(**ALL, prev_kv=prev_kv)))
    assert b"wrong" not in sent(member)
    assert member.outcomes[-1].in_history
    with pytest.raises(DamagedRow):
        answer(member, events(KeyRange(b"a", b"z"), 6))


@pytest.mark.parametrize("change", ["key = x'6a'", "create_id = 2 << 24"])
def test_large_deletion_of_a_damaged_key_waits(member: Member, monkeypatch, change: str) -> None:
    monkeypatch.setattr(txn, "EVENTS_BYTES_MAX", txn.EVENT_BYTES)
    set_hooks(member.machine, on_corrupt=lambda _: True, may_withhold=lambda _: False)
    damage(member, f"UPDATE kv SET {change} {LIVE}")
    member.apply(Command(id=1, delete_range=pb.DeleteRangeRequest(**ALL)))
    wait_until(lambda: member.machine.is_held or member.store.applied_index == member.handed)
    assert member.store.applied_index == member.handed - 1


def test_revoke_does_not_trust_the_index_of_leases(tmp_path: Path) -> None:
    for each in filled(tmp_path):
        path = each.store.backend.path
    data, entry = path.read_bytes(), b"\x03\x01\x0e\x07"
    assert entry + b"k" in data
    path.write_bytes(data.replace(entry + b"k", entry + b"m"))
    with closing(Member(tmp_path)) as member:
        member.apply(COMMANDS["revoke"])
        wait_until(lambda: member.failures)
        assert answer(member, lambda view: view.get(b"m"))


def test_sum_of_checksums_notices_every_flipped_bit(seed: int) -> None:
    rng = random.Random(seed)
    for lease in (0, 1, 0x30, 1 << 62, -1):
        pairs, total = b"", 0
        for value in (b"", b"01", b"0\x80\x01", rng.randbytes(130)):
            head, tail = encode_put(rng.randbytes(2), 5, 1 << 35, 0x30, value, lease)
            pairs, total = pairs + head + value + tail, total + checksum(head, tail, value)
        assert sum_of_checksums(pairs) == total
        for bit in range(8 * len(pairs)):
            flipped = (int.from_bytes(pairs) ^ 1 << bit).to_bytes(len(pairs))
            assert sum_of_checksums(flipped) != total
