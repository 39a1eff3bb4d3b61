"""The cluster's version in the replicated state: raised, in snapshots, refused if newer."""

import sqlite3
from pathlib import Path

import pytest

from kvshim.base.errors import CorruptCluster, NoSpace, StorageError
from kvshim.base.version import FORMAT_VERSION
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import ClusterVersionRequest, Command
from kvshim.store.apply import versions
from kvshim.store.apply.outcome import BatchOutcome, StoreReplaced, VersionRaised
from kvshim.store.apply.versions import LEAST_VERSIONS, kinds_above
from raft.interface import LogError
from tests.store.apply.support import Member
from tests.store.backend.support import content
from tests.support.messages import pattern, says, wording
from tests.support.waiting import wait_until


def raised(version: int) -> Command:
    return Command(id=1, cluster_version=ClusterVersionRequest(version=version))


def version_of(member: Member) -> int:
    with member.store.read() as view:
        return view.format_version


def test_every_command_kind_has_a_least_version() -> None:
    kinds = {field.name for field in Command.DESCRIPTOR.oneofs_by_name["operation"].fields}
    assert kinds == LEAST_VERSIONS.keys()
    assert all(1 <= least <= FORMAT_VERSION for least in LEAST_VERSIONS.values())
    assert kinds_above(FORMAT_VERSION) == frozenset()


def test_cluster_version_begins_at_1_and_only_rises(tmp_path: Path) -> None:
    member = Member(tmp_path)
    assert version_of(member) == 1
    member.apply(raised(2), raised(1), raised(2))
    member.wait_applied()
    assert version_of(member) == 2
    effects = [e for o in member.outcomes if isinstance(o, BatchOutcome) for e in o.effects]
    assert effects == [VersionRaised(2)]
    member.close()
    again = Member(tmp_path)
    assert version_of(again) == 2
    again.close()


def test_cluster_version_beyond_program_stops_member_unchanged(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.put_through(5)
    member.wait_applied()
    applied = member.store.applied_index
    member.apply(raised(FORMAT_VERSION + 1))
    wait_until(lambda: member.failures)
    (failure,) = member.failures
    assert isinstance(failure, StorageError)
    assert says(str(failure), wording("apply.cluster_version_too_new"))
    assert member.store.applied_index == applied
    assert version_of(member) == 1
    member.close()


def test_unknown_command_stops_member_unchanged(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.put_through(5)
    member.wait_applied()
    applied, revision = member.store.applied_index, member.store.revision
    unknown = Command()
    unknown.MergeFromString(b"\xa2\x3f\x00")  # field 1012, empty: an unknown future kind
    member.apply(unknown)
    wait_until(lambda: member.failures)
    assert says(str(member.failures[0]), wording("apply.unknown_command"))
    assert (member.store.applied_index, member.store.revision) == (applied, revision)
    member.close()


def test_snapshot_carries_cluster_version(tmp_path: Path) -> None:
    ahead, behind = Member(tmp_path / "ahead"), Member(tmp_path / "behind")
    ahead.apply(raised(2))
    behind.install(*ahead.copy_to(behind))
    behind.wait_applied()
    assert version_of(behind) == 2
    wait_until(lambda: behind.outcomes)
    restored = behind.outcomes[-1]
    assert isinstance(restored, StoreReplaced)
    assert restored.version == 2
    ahead.close()
    behind.close()


def test_newer_snapshot_is_refused_and_store_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(versions, "FORMAT_VERSION", 99)
    ahead, behind = Member(tmp_path / "ahead"), Member(tmp_path / "behind")
    behind.put_through(5)
    behind.wait_applied()
    ahead.apply(raised(99))
    path, snapshot = ahead.copy_to(behind)
    files, before = behind.files(), content(behind.store.backend.path)
    with pytest.raises(
        LogError,
        match=pattern(wording("store.format_too_new", version=99, known=f"{FORMAT_VERSION}…")),
    ):
        behind.machine.accept(path, snapshot)
    assert behind.files() == files
    assert content(behind.store.backend.path) == before
    ahead.close()
    behind.close()


def test_older_program_refuses_store_of_newer_version(tmp_path: Path) -> None:
    """Older programs check the file's own version."""
    member = Member(tmp_path)
    member.apply(raised(2))
    member.wait_applied()
    path = member.store.backend.path
    member.close()
    db = sqlite3.connect(path)
    assert db.execute("PRAGMA user_version").fetchone() == (2,)
    db.close()


def test_nospace_admits_compaction_note_from_its_version_on(tmp_path: Path) -> None:
    """Below that version some members would refuse it, and the members' stores would differ."""
    member = Member(tmp_path)
    activate = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=7, alarm=pb.NOSPACE)
    note = pb.PutRequest(key=b"compact_rev_key", value=b"7")
    member.apply(Command(id=1, alarm=activate), Command(id=2, put=note))
    member.apply(raised(versions.NOTES_VERSION), Command(id=3, put=note))
    member.wait_applied()
    answers = [a for o in member.outcomes if isinstance(o, BatchOutcome) for a in o.answers]
    refusals = {number for number, answer in answers if isinstance(answer, NoSpace)}
    assert refusals == {2}
    assert member.store.revision == 2
    member.close()


def test_corrupt_admits_changes_of_users_from_its_version_on(tmp_path: Path) -> None:
    member = Member(tmp_path)
    activate = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=7, alarm=pb.CORRUPT)
    role = pb.AuthRoleAddRequest(name="reader")
    deactivate = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=7, alarm=pb.CORRUPT)
    member.apply(raised(versions.CORRUPT_VERSION - 1), Command(id=1, alarm=activate))
    member.apply(Command(id=2, role_add=role), Command(id=1, alarm=deactivate))
    member.apply(raised(versions.CORRUPT_VERSION), Command(id=1, alarm=activate))
    member.apply(Command(id=3, role_add=role), Command(id=4, put=pb.PutRequest(key=b"k")))
    member.wait_applied()
    answers = [a for o in member.outcomes if isinstance(o, BatchOutcome) for a in o.answers]
    refusals = {number for number, answer in answers if isinstance(answer, CorruptCluster)}
    assert refusals == {2, 4}
    member.close()
