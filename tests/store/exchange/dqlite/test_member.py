"""A Dqlite directory gives the exact database of one entry, and says if later ones are lost."""

import errno
import fcntl
import os
import random
import shutil
import struct
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.lazy import install_advice
from kvshim.store.exchange.dqlite.directory import fingerprint, is_dqlite_directory
from kvshim.store.exchange.dqlite.member import DqliteMember, UnreadableDqlite, read_member
from tests.support import dqlite
from tests.support.dqlite import MadeEntry, closed_name, flip_bit, segment, write_member
from tests.support.messages import pattern, says, wording

pytestmark = pytest.mark.tiny_limits

LOG = dqlite.history(40, voters=(1, 2, 3))
OLD, NEW = "snapshot-1-8-0", "snapshot-1-18-0"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return write_member(tmp_path / "m", LOG, closed=(1, 10, 20, 30), snapshots=(8, 18))


def read(directory: Path, log: list[MadeEntry] = LOG) -> DqliteMember:
    """Also compares the database, byte for byte."""
    target = directory.with_name("kine.db")
    member = read_member(directory, target)
    assert target.read_bytes() == log[member.last_index - 1].database
    return member


def outcome(directory: Path) -> tuple[int, bool]:
    member = read(directory)
    return member.last_index, bool(member.loss)


def offset(first: int, index: int) -> int:
    """Where an entry's batch begins in the segment that starts with `first`."""
    return len(segment(LOG[first - 1 : index - 1]))


def zero(path: Path, begin: int, size: int) -> None:
    data = bytearray(path.read_bytes())
    data[begin : begin + size] = bytes(len(data[begin : begin + size]))
    path.write_bytes(data)


@pytest.mark.parametrize("state", ["stopped", "killed"])
def test_real_directory_gives_every_key_and_is_not_changed(state, tmp_path: Path):
    directory, target = dqlite.sample(state, tmp_path), tmp_path / "kine.db"
    before = fingerprint(directory), directory.stat().st_mtime_ns
    progress = []

    member = read_member(directory, target, lambda done, total: progress.append(done / total))

    assert dqlite.keys_in(target) == dqlite.expected()
    assert (member.last_term, member.last_index, member.loss, member.notes) == (1, 675, "", ())
    assert member.voters == {member.member_id: "127.0.0.1:19001"}
    assert (fingerprint(directory), directory.stat().st_mtime_ns) == before
    assert target.stat().st_mode & 0o777 == 0o600
    assert progress == sorted(progress)
    assert 0.99 < progress[-1] <= 1
    assert is_dqlite_directory(directory)
    assert not any(map(is_dqlite_directory, (tmp_path, target, tmp_path / "missing")))


def test_member_has_its_identity_and_the_newest_voters(directory: Path, tmp_path: Path):
    log = [*LOG, MadeEntry(2, 3, dqlite.configuration([1, 2], standbys=[3]), LOG[-1].database)]
    first = read(directory)
    second = read(write_member(tmp_path / "2", log, member=2), log)
    foreign = read(write_member(tmp_path / "3", LOG, cluster="other"))

    assert first.cluster == second.cluster != foreign.cluster
    assert (first.member_id, set(first.voters), first.last_term) == (1, {1, 2, 3}, 1)
    assert (second.member_id, set(second.voters), second.last_term) == (2, {1, 2}, 2)


def test_lost_identity_is_unknown_and_blocks_nothing(directory: Path):
    for name in ("info.yaml", "cluster.crt", closed_name(2, 10)):
        (directory / name).unlink()
    flip_bit(directory / f"{NEW}.meta", 45)
    member = read(directory)
    assert (member.cluster, member.member_id, member.voters, member.loss) == ("", None, {}, "")


@pytest.mark.parametrize(
    ("name", "at"),
    [
        (NEW, 500),
        (NEW, -1),
        (closed_name(2, 10), 500),
        (closed_name(11, 20), offset(11, 18) + 100),
        (closed_name(11, 20), offset(11, 12) + 9),
    ],
    ids=["snapshot", "its checksum", "old segment", "payload before snapshot", "header before it"],
)
def test_damage_that_is_not_needed_is_only_noted(directory: Path, name: str, at: int):
    flip_bit(directory / name, at)
    member = read(directory)
    assert (member.last_index, member.loss) == (40, "")
    assert member.notes == (wording("dqlite.not_needed", path=directory / name),)


@pytest.mark.parametrize(
    ("name", "first", "index"),
    [(closed_name(21, 30), 21, 25), ("open-1", 31, 33), ("open-1", 31, 40)],
)
def test_needed_damage_names_the_last_entry_that_can_be_saved(directory: Path, name, first, index):
    flip_bit(directory / name, offset(first, index) + 100)
    member = read(directory)
    assert member.last_index == index - 1
    assert member.loss.startswith(name)
    assert says(member.loss, wording("dqlite.loss", last=index - 1, revision=index - 3))


def test_interrupted_write_is_no_loss_unless_the_log_continues(directory: Path):
    zero(directory / "open-1", (offset(31, 40) // 512 + 2) * 512, 1 << 20)
    assert outcome(directory) == (39, False)
    assert says(read(directory).notes[0], wording("dqlite.interrupted"))

    (directory / "open-2").write_bytes(segment(dqlite.history(41)[40:]))
    assert outcome(directory) == (39, True)


def test_zeros_or_truncation_do_not_pass_for_the_end_of_the_log(directory: Path):
    os.truncate(directory / "open-1", offset(31, 38) + 100)
    assert outcome(directory) == (37, True)
    zero(directory / "open-1", offset(31, 35), 512)
    assert outcome(directory) == (34, True)
    os.truncate(directory / closed_name(21, 30), offset(21, 29))
    assert outcome(directory) == (28, True)


def test_open_segments_are_ordered_by_number(directory: Path):
    (directory / "open-1").unlink()
    (directory / "open-9").write_bytes(segment(LOG[30:35]))
    (directory / "open-10").write_bytes(segment(LOG[35:]))
    assert outcome(directory) == (40, False)


@pytest.mark.parametrize(("first", "last", "saved"), [(11, 20, 18), (21, 30, 20)])
def test_deleted_segment_is_a_loss(directory: Path, first: int, last: int, saved: int):
    (directory / closed_name(first, last)).unlink()
    assert outcome(directory) == (saved, True)


def test_one_deleted_entry_before_the_open_segment_is_never_lost_in_silence(tmp_path: Path):
    """Some of these databases pass SQLite's integrity check."""
    log, target = dqlite.history(80), tmp_path / "kine.db"
    for gap in range(55, 78):
        directory = write_member(tmp_path / str(gap), log[: gap + 2], closed=(gap - 1, gap))
        (directory / closed_name(gap, gap)).unlink()
        member = read_member(directory, target)
        assert target.read_bytes() == log[gap - 2 if member.loss else gap + 1].database


def test_several_writes_in_the_first_open_entry_are_no_gap(tmp_path: Path):
    together = dqlite.frames(dqlite.changed(LOG[9].database, LOG[-1].database))
    log = [*LOG[:10], replace(LOG[-1], payload=together)]
    assert read(write_member(tmp_path / "m", log, closed=[10]), log).last_index == 11


def test_open_segment_continues_only_the_newest_snapshot(tmp_path: Path):
    directory = write_member(tmp_path / "m", LOG, closed=[18], snapshots=(8, 18))
    (directory / closed_name(1, 18)).unlink()
    assert outcome(directory) == (40, False)
    (directory / NEW).unlink()
    assert outcome(directory) == (8, True)
    flip_bit(directory / OLD, 100)
    with pytest.raises(UnreadableDqlite, match=f"{NEW}.*{OLD}"):
        read(directory)


def test_overlapping_segments_must_agree(directory: Path):
    (directory / closed_name(21, 25)).write_bytes(segment(LOG[20:25]))
    assert outcome(directory) == (40, False)
    (directory / closed_name(24, 24)).write_bytes(segment([replace(LOG[23], term=2)]))
    assert outcome(directory) == (23, True)


def test_open_segment_from_an_earlier_copy_is_ignored(directory: Path):
    (directory / closed_name(31, 40)).write_bytes(segment(LOG[30:]))
    (directory / "open-1").write_bytes(segment(LOG[30:39]))
    assert outcome(directory) == (40, False)


def test_discarded_open_segment_is_a_loss_until_the_log_has_passed_it(directory: Path):
    for name in ("open-1", "open-2"):
        (directory / name).rename(directory / f"corrupt-1700000000-{name}")
    assert outcome(directory) == (30, True)
    (directory / "open-1").write_bytes(segment(LOG[30:]))
    assert outcome(directory) == (40, False)


def test_only_the_last_open_segment_may_be_empty(directory: Path):
    (directory / "open-3").touch()
    assert outcome(directory) == (40, False)
    os.truncate(directory / "open-1", 0)
    assert outcome(directory) == (30, True)


def test_single_node_is_identified_without_its_info_file(tmp_path: Path):
    log = dqlite.history(3)
    directory = write_member(tmp_path / "m", log)
    os.truncate(directory / "info.yaml", 0)
    assert read(directory, log).member_id == 1


def test_segment_that_dqlite_discarded_is_a_loss(directory: Path):
    for name in (closed_name(21, 30), "open-1"):
        (directory / name).rename(directory / f"corrupt-1700000000-{name}")
    assert outcome(directory) == (20, True)


@pytest.mark.parametrize(
    "payload",
    [
        dqlite.frames({1 << 60: bytes(512)}),
        dqlite.frames({0: bytes(512)}),
        dqlite.frames({2: bytes(8)}),
        dqlite.frames({}, commits=0),
        b"\1\7" + bytes(14),
    ],
    ids=["far page", "page 0", "short page", "no commit", "unknown command"],
)
def test_invalid_command_with_a_valid_checksum_is_a_loss(directory: Path, payload: bytes):
    (directory / "open-1").write_bytes(segment([MadeEntry(1, 1, payload, b"")]))
    assert outcome(directory) == (30, True)


def test_other_databases_are_skipped(tmp_path: Path):
    log = [*LOG, replace(LOG[-1], payload=dqlite.frames({1: bytes(512)}, b"k8s2"))]
    directory = write_member(tmp_path / "m", log, closed=[18], snapshots=[18])
    other = struct.pack("<QQ16sQQ", 1, 2, b"a long name", 8, 8) + bytes(16)
    (directory / NEW).write_bytes(other + dqlite.snapshot_content(LOG[17].database)[16:])
    (directory / closed_name(1, 18)).unlink()
    assert read(directory, log).last_index == 41


def test_old_snapshot_has_a_wal_and_no_compression(directory: Path):
    wal = struct.pack(">8xI20x", 512)
    for number, page in dqlite.changed(LOG[4].database, LOG[17].database).items():
        wal += struct.pack(">I20x", number) + page
    (directory / NEW).write_bytes(dqlite.snapshot_content(LOG[4].database, wal))
    assert outcome(directory) == (40, False)
    assert read(directory).notes == (wording("dqlite.no_checksum", path=directory / NEW),)


def test_spare_has_nothing_to_save(tmp_path: Path):
    with pytest.raises(UnreadableDqlite):
        read(write_member(tmp_path / "m", LOG[:1]))


def test_running_dqlite_is_refused(directory: Path):
    with (directory / "dqlite-lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(KvshimError, match=pattern(wording("dqlite.running"))):
            read(directory)


def test_change_during_the_read_is_refused(directory: Path, tmp_path: Path):
    with pytest.raises(KvshimError, match=pattern(wording("dqlite.changed"))):
        read_member(directory, tmp_path / "kine.db", lambda *_: (directory / "open-3").touch())


def test_disk_error_is_damage_but_a_missing_permission_is_not(directory: Path, monkeypatch):
    read_bytes, code = Path.read_bytes, errno.EIO

    def failing(path: Path) -> bytes:
        if path.name == "open-1":
            raise OSError(code, os.strerror(code))
        return read_bytes(path)

    monkeypatch.setattr(Path, "read_bytes", failing)
    assert outcome(directory) == (30, True)
    code = errno.EACCES
    with pytest.raises(KvshimError, match="open-1"):
        read(directory)


def test_missing_library_is_not_taken_for_damage(directory: Path, monkeypatch):
    monkeypatch.setitem(sys.modules, "lz4.frame", None)
    with pytest.raises(KvshimError, match=pattern(install_advice("dqlite"))):
        read(directory)


@pytest.mark.long
def test_random_damage_never_gives_wrong_data_or_a_silent_loss(tmp_path: Path, seed: int):
    rng = random.Random(seed)
    log = dqlite.history(30, seed=seed)
    for _ in range(150):
        closed = sorted(rng.sample(range(3, 31), 4))
        snapshots = rng.sample(range(3, closed[-1] + 1), rng.randrange(3))
        directory = write_member(
            tmp_path / "m", log, closed=closed, snapshots=snapshots, per_batch=rng.randint(1, 3)
        )
        for path in rng.sample(sorted(directory.glob("[0os]*")), rng.randint(1, 3)):
            damage(path, rng, closed[-1])
        try:
            member = read(directory, log)
        except UnreadableDqlite:
            pass
        else:
            assert member.loss or member.last_index == len(log)
        shutil.rmtree(directory)


def damage(path: Path, rng: random.Random, last_closed: int) -> None:
    """Anything but removing the end of the log without a trace."""
    at = rng.randrange(path.stat().st_size)
    kind = 0 if path.name.startswith("open") else rng.randrange(4)
    if kind == 0:
        flip_bit(path, at)
    elif kind == 1:
        zero(path, at, 512)
    elif kind == 2 or path.name.endswith(f"{last_closed:016}"):
        os.truncate(path, at)
    else:
        path.unlink()
