"""Snapshots of the store are complete, or refused, and are installed without losing a byte."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import apsw
import pytest

from kvshim.base.errors import RevisionCompacted
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.outcome import StoreReplaced
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.backend.schema import READ_STATE
from kvshim.store.backend.session import Session
from kvshim.store.backend.version_ids import last_id
from kvshim.store.backend.wal_mark import open_alone
from kvshim.store.mvcc import compaction
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.sliced_ranges import SlicePlan, open_range
from kvshim.store.mvcc.store import Store
from raft.interface import Index, LogError, Membership, Term
from tests.store.apply.support import KEYS, TERM, Member, put
from tests.support.messages import pattern, says, wording
from tests.support.waiting import wait_until

pytestmark = pytest.mark.ci

ALL = rpc_pb2.RangeRequest(key=b"\x00", range_end=b"\x00")


@pytest.fixture
def ahead(tmp_path: Path) -> Iterator[Member]:
    member = Member(tmp_path / "ahead")
    yield member
    member.close()


@pytest.fixture
def behind(tmp_path: Path) -> Iterator[Member]:
    member = Member(tmp_path / "behind")
    yield member
    member.close()


def fingerprint(store: Store) -> int:
    with store.read() as view:
        return hash_all(view)


def test_store_copy_is_consistent_during_writes(ahead: Member, behind: Member) -> None:
    ahead.put_through(500)
    stop = threading.Event()

    def write() -> None:
        while not stop.is_set():
            ahead.put_through(ahead.handed + 20)
            wait_until(lambda: ahead.machine.pending_bytes() == 0)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        path = behind.data_dir.path / "received.tmp"
        snapshot = ahead.machine.copy(path)
    finally:
        stop.set()
        writer.join()
    assert snapshot.term == TERM
    assert snapshot.membership == Membership.of([7], [8])
    assert not path.with_name(path.name + "-wal").exists()
    behind.install(path, snapshot)
    behind.wait_applied()
    behind.put_through(ahead.handed)
    behind.wait_applied()
    ahead.wait_applied()
    assert behind.store.revision == ahead.store.revision
    assert fingerprint(behind.store) == fingerprint(ahead.store)
    with behind.store.read() as view:
        assert view.revision == behind.store.applied_index


@pytest.mark.alone
def test_store_copy_blocks_no_writer_and_wal_is_reset_after_it(ahead: Member) -> None:
    backend = ahead.store.backend
    object.__setattr__(backend.options, "wal_bytes_max", 200_000)
    copying, finish = threading.Event(), threading.Event()

    def hold(session: Session) -> None:
        session.one("SELECT count(*) FROM kv")
        copying.set()
        assert finish.wait(30)

    path = ahead.data_dir.path / "copy.tmp"
    copier = threading.Thread(target=backend.copy, args=(path, hold))
    copier.start()
    assert copying.wait(10)
    for _ in range(60):
        ahead.apply(put(ahead.handed + 1, b"v" * 50_000))
        wait_until(lambda: ahead.machine.pending_bytes() == 0, 1)
    ahead.wait_applied()
    assert backend.pinned_seconds() == 0
    assert backend.checkpointer.restarts_total == 0
    finish.set()
    copier.join()
    wait_until(lambda: backend.checkpointer.restarts_total > 0)
    assert ahead.failures == []


@pytest.mark.parametrize("wrong", ["index", "term", "members", "bytes", "foreign", "cut", "key"])
def test_snapshot_file_with_other_content_is_refused(
    ahead: Member, behind: Member, wrong: str
) -> None:
    ahead.put_through(400)
    path, snapshot = ahead.copy_to(behind)
    data = bytearray(path.read_bytes())
    match wrong:
        case "index":
            snapshot = replace(snapshot, index=Index(snapshot.index + 1))
        case "term":
            snapshot = replace(snapshot, term=Term(snapshot.term + 1))
        case "members":
            snapshot = replace(snapshot, membership=Membership.of([7]))
        case "bytes":
            data[8 * 4096 : 9 * 4096] = b"\xa5" * 4096
        case "key":
            with closing(apsw.Connection(str(path))) as db:
                db.execute("DELETE FROM kv WHERE key = (SELECT max(key) FROM kv)")
            data = bytearray(path.read_bytes())
        case "foreign":
            data[68:72] = b"else"
        case "cut":
            del data[len(data) // 2 :]
    path.write_bytes(data)
    with pytest.raises(LogError):
        behind.machine.accept(path, snapshot)
    assert behind.files() == {"kv-1.db"}
    behind.put_through(10)
    behind.wait_applied()


def test_repeated_snapshot_is_kept_once_and_superseded_ones_are_removed(
    ahead: Member, behind: Member
) -> None:
    ahead.put_through(50)
    path, first = ahead.copy_to(behind)
    assert behind.machine.accept(path, first) == 2
    path, again = ahead.copy_to(behind)
    assert again == first
    assert behind.machine.accept(path, again) == 2
    assert not path.exists()
    behind.put_through(60)
    behind.wait_applied()
    ahead.put_through(100)
    path, later = ahead.copy_to(behind)
    assert behind.install(path, later) == 3
    behind.wait_applied()
    wait_until(lambda: behind.files() == {"kv-3.db"})
    behind.put_through(110)
    behind.wait_applied()
    assert behind.store.revision == 110


def test_snapshot_replaces_queued_entries_it_contains(ahead: Member, behind: Member) -> None:
    """Given a queue that the apply thread has not touched, none of its entries is applied again."""
    ahead.put_through(300)
    path, snapshot = ahead.copy_to(behind)
    generation = behind.machine.accept(path, snapshot)
    with behind.machine._changed:
        behind.put_through(200)
        behind.machine.install(generation, snapshot)
    assert behind.machine.pending_bytes() == 0
    behind.handed = snapshot.index
    behind.put_through(310)
    behind.wait_applied()
    assert behind.indices[0] == 300
    assert isinstance(behind.outcomes[0], StoreReplaced)
    assert behind.store.revision == 310


def test_reads_under_way_finish_on_the_old_store(ahead: Member, behind: Member) -> None:
    behind.put_through(20)
    behind.wait_applied()
    ahead.put_through(80)
    path, snapshot = ahead.copy_to(behind)
    with behind.store.read() as view:
        old = behind.store.backend
        behind.install(path, snapshot)
        behind.wait_applied()
        with behind.store.read() as newer:
            assert newer.revision == 80
        assert view.revision == 20
        assert view.rows("SELECT max(id) >> 24 FROM history", ()) == [(20,)]
        assert old.path.exists(), "an open database was unlinked"
    wait_until(lambda: not old.path.exists())
    assert behind.files() == {"kv-2.db"}
    assert not list(behind.data_dir.path.glob("kv-1.db*"))


def half_sent(ahead: Member, behind: Member) -> tuple[SlicePlan, bytes, list[bytes]]:
    """A long list at revision 401 on both members: the plan of a partly sent one, and its complete
    bytes.
    """
    for member in (ahead, behind):
        member.apply(*(wide(index) for index in range(2, 402)))
        member.wait_applied()
    complete = open_range(behind.store, ALL, 1)
    plan = open_range(behind.store, ALL, 1)
    assert isinstance(complete, SlicePlan)
    assert isinstance(plan, SlicePlan)
    pieces = [complete.opening(b""), *iter(complete.next_slice, b"")]
    return plan, b"".join(pieces), [plan.opening(b"")]


def wide(index: int) -> Command:
    key = b"wide%04d" % (index % 400)
    return Command(put=rpc_pb2.PutRequest(key=key, value=b"%d" % index * 1000))


def test_sliced_list_continues_through_snapshot(ahead: Member, behind: Member) -> None:
    """Given a snapshot in which every key has changed, the rest is read from it, at the same
    revision.
    """
    plan, complete, pieces = half_sent(ahead, behind)
    ahead.apply(*(wide(index) for index in range(402, 802)))
    behind.install(*ahead.copy_to(behind))
    behind.wait_applied()
    sent = len(pieces)
    pieces += iter(plan.next_slice, b"")
    assert len(pieces) > sent
    assert b"".join(pieces) == complete


def test_sliced_list_ends_when_snapshot_compacted_its_revision(
    ahead: Member, behind: Member
) -> None:
    plan, _, _ = half_sent(ahead, behind)
    ahead.apply(*(wide(index) for index in range(402, 802)))
    ahead.apply(Command(compaction=rpc_pb2.CompactionRequest(revision=801)))
    ahead.wait_applied()
    wait_until(lambda: ahead.store.physically_compacted == 801)
    behind.install(*ahead.copy_to(behind))
    behind.wait_applied()
    with pytest.raises(RevisionCompacted):
        plan.next_slice()
    plan.close()


def test_snapshot_in_the_middle_of_a_compaction(
    ahead: Member, behind: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    removed = ahead.store.compactions
    monkeypatch.setattr(  # stops after one slice
        ahead.store.retained_revisions, "oldest", lambda: 1 if removed.removed_total else None
    )
    ahead.put_through(KEYS + 200)
    ahead.wait_applied()
    revision = ahead.store.revision
    ahead.apply(Command(compaction=rpc_pb2.CompactionRequest(revision=revision)))
    wait_until(lambda: removed.removed_total)
    with ahead.store.read() as view:
        assert view.rows(READ_STATE, ())[0][4:] == (-1, -1, last_id(revision))
    path, snapshot = ahead.copy_to(behind)
    with closing(open_alone(path)) as db:
        assert db.execute(READ_STATE).fetchall()[0][4:] == (-1, -1, last_id(revision))
    behind.install(path, snapshot)
    wait_until(lambda: behind.store.physically_compacted == revision)
    assert fingerprint(behind.store) == fingerprint(ahead.store)
    with behind.store.read() as view:
        assert view.rows("SELECT count(*) FROM history", ()) == [(KEYS,)]


def test_store_callbacks_move_to_the_new_database(ahead: Member, behind: Member) -> None:
    reported: list[str] = []
    backend = behind.store.backend
    hooks = replace(
        NO_HOOKS,
        on_failure=lambda _: reported.append("failure"),
        on_checkpoint=lambda _: reported.append("checkpoint"),
        on_compacted=lambda revision: reported.append(f"compacted {revision}"),
    )
    behind.store.set_hooks(hooks)
    ahead.put_through(60)
    behind.install(*ahead.copy_to(behind))
    behind.wait_applied()
    del reported[:]
    behind.apply(Command(compaction=rpc_pb2.CompactionRequest(revision=50)))
    wait_until(lambda: {"compacted 50", "checkpoint"} <= set(reported))
    assert behind.store.backend._hooks is hooks
    assert backend._hooks is NO_HOOKS


def test_store_replaced_outcome_has_leases_alarms_and_members(
    ahead: Member, behind: Member
) -> None:
    ahead.apply(
        Command(lease_grant=rpc_pb2.LeaseGrantRequest(ID=5, TTL=600)),
        Command(
            alarm=rpc_pb2.AlarmRequest(
                action=rpc_pb2.AlarmRequest.ACTIVATE, memberID=9, alarm=rpc_pb2.NOSPACE
            )
        ),
    )
    behind.install(*ahead.copy_to(behind))
    behind.wait_applied()
    wait_until(lambda: behind.outcomes)
    (restored,) = behind.outcomes
    assert isinstance(restored, StoreReplaced)
    assert list(restored.leases) == [LeaseRecord(5, 600, 0)]
    assert list(restored.alarms) == [(9, rpc_pb2.NOSPACE)]
    assert [member.id for member in restored.members] == [7, 8]
    behind.apply(put(4))
    behind.wait_applied()
    assert behind.store.revision == 1, "the alarm does not hold on the new store"


STEPS = {
    "received": 1,
    "checked": 1,
    "renamed": 1,
    "accepted": 1,
    "named": 2,
    "opened": 2,
    "used": 2,
    "removing": 2,
}
"""The steps at which the process dies, each with the generation that the log then names."""


@pytest.mark.long
@pytest.mark.parametrize("step", STEPS)
def test_kill_at_any_snapshot_step_leaves_startable_store(tmp_path: Path, step: str) -> None:
    killed = subprocess.run(
        [sys.executable, "-m", "tests.store.apply.crash_at_step", str(tmp_path), step],
        timeout=60,
        check=False,
    )
    assert killed.returncode == -9
    member = Member(tmp_path / "behind", generation=STEPS[step])
    try:
        assert member.files() == {f"kv-{STEPS[step]}.db"}
        assert member.store.revision == (20 if STEPS[step] == 1 else 80)
        member.put_through(120)
        member.wait_applied()
        assert member.store.revision == 120
        for index in range(81, 121):
            with member.store.read() as view:
                assert view.pair(b"key%02d" % (index % KEYS), view.revision) is not None
    finally:
        member.close()


def test_missing_generation_stops_the_node(ahead: Member, behind: Member) -> None:
    """An empty store must not replace it."""
    ahead.put_through(30)
    path, snapshot = ahead.copy_to(behind)
    generation = behind.machine.accept(path, snapshot)
    behind.data_dir.generation_path(generation).unlink()
    behind.machine.install(generation, snapshot)
    wait_until(lambda: behind.failures)
    assert says(str(behind.failures[0]), wording("apply.store_file_missing"))


def test_front_end_makes_no_snapshot_of_a_damaged_store(ahead: Member, tmp_path: Path) -> None:
    ahead.put_through(10)
    ahead.wait_applied()
    on_corrupt = Mock()
    hooks = replace(ahead.machine._hooks, on_corrupt=on_corrupt)
    machine = ApplyMachine(ahead.store, hooks, checks_copies=True)
    machine.copy(tmp_path / "whole.db")
    with ahead.store.backend.upkeep() as session:
        session.run("DELETE FROM kv")
    with pytest.raises(LogError, match=pattern(wording("store.copy_damaged"))):
        machine.copy(tmp_path / "damaged.db")
    on_corrupt.assert_called_once()


def test_store_with_known_damage_is_not_copied(ahead: Member, tmp_path: Path) -> None:
    machine = ApplyMachine(ahead.store, replace(ahead.machine._hooks, is_damaged=lambda: True))
    with pytest.raises(LogError):
        machine.copy(tmp_path / "copy.db")
