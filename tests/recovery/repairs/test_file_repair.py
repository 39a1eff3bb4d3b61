"""Damaged notes and certificates are rebuilt at a start, and still protect what they did."""

import asyncio
import shutil
import ssl
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvshim.backup.destination.data_disk import DataDisk
from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.joined import Joined
from kvshim.pki.damage import identity_works
from kvshim.pki.files import Pki, certificates_in
from kvshim.recovery.repairs.file_repair import repair_files
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import Began, MoveNote, change_member
from kvshim.store.backend.own_files import list_files
from kvshim.store.backend.repairs import REPAIRS_MAX, Part, begin_repair, recorded_repairs
from tests.recovery.data_dirs import ISSUED_AT, KEYS, Life, config_of, joined, plain
from tests.support.findings import as_shown
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci

ZEROS = bytes(512)


@pytest.fixture(scope="module")
def original(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("original")
    path = asyncio.run(joined(folder / "b")).killed
    shutil.copy(folder / "b-first/pki/ca.key", path / "pki")
    Pki.of(path).derive_client_ca()
    return path


@pytest.fixture
def voter(original, tmp_path) -> Path:
    """The directory of a joined voter, after a crash."""
    return shutil.copytree(original, tmp_path / "voter")


def repair(path: Path, *flags: str) -> None:
    directory = DataDir.open(path)
    try:
        repair_files(directory, config_of(path, *flags), Mock())
    finally:
        directory.close()


async def start(path: Path, *flags: str) -> None:
    repair(path, *flags)
    life = await Life.begin(path)
    try:
        assert life.keys() == KEYS
    finally:
        life.stop()


async def test_healthy_member_is_not_repaired(voter):
    await start(voter)
    assert not recorded_repairs(voter)


@pytest.mark.long
@pytest.mark.parametrize("name", ["member.json", "joined.json", "pki/node.pem", "pki/ca.crt"])
async def test_damaged_file_is_rebuilt_and_kept(original, voter, name):
    (voter / name).write_bytes(ZEROS)
    repair(voter, "--self-repair=false")
    assert (voter / name).read_bytes() == ZEROS

    await start(voter)

    assert identity_works(Pki.of(voter))
    assert Pki.of(voter).owner() == Pki.of(original).owner()
    assert Joined.load(voter) == Joined.load(original)
    (record,) = recorded_repairs(voter)
    assert name in record.finding
    assert record.action
    assert [file.read_bytes() for file in voter.glob("damaged/*/*")] == [ZEROS]
    assert (voter / name).stat().st_mode & 0o777 == 0o600
    assert not list_files(voter).foreign


async def test_files_that_only_inform_stop_no_start(voter):
    for name in ("last-backup", "backup-folder", "admin", "repairs"):
        (voter / f"{name}.json").write_bytes(ZEROS)
    await start(voter)


@pytest.mark.parametrize("name", ["member.json", "joined.json", "pki/node.pem"])
@pytest.mark.parametrize("wal", ["raft.db-wal", "kv-2.db-wal"])
async def test_repair_hides_no_lost_wal(voter, name, wal):
    (voter / name).write_bytes(ZEROS)
    (voter / wal).unlink()
    with pytest.raises(KvshimError):
        await start(voter)
    assert not (voter / wal).exists()


@pytest.mark.parametrize(
    "fact",
    [
        {"overtaken": True},
        {"lost_wal": "raft.db-wal"},
        {"log_move": MoveNote(address="db")},
        {"began": Began.REHEARSED},
    ],
)
async def test_note_with_a_warning_is_not_rebuilt(voter, fact):
    change_member(voter, lambda note: replace(note, **fact))
    (voter / "member.json").write_bytes(ZEROS)
    with pytest.raises(KvshimError, match="--replace"):
        await start(voter)


async def test_note_is_rebuilt_once_its_warning_has_ended(voter):
    change_member(voter, lambda note: replace(note, log_move=MoveNote(address="db")))
    change_member(voter, lambda note: replace(note, log_move=MoveNote()))
    (voter / "member.json").write_bytes(ZEROS)
    await start(voter)


@pytest.mark.long
@pytest.mark.parametrize(("name", "place"), [("ca.crt", 0), ("node.pem", 0), ("node.pem", 1)])
@pytest.mark.parametrize("offset", [0, 12, 20, -1])
def test_flipped_bit_in_a_certificate_is_repaired(original, voter, name, place, offset):
    file = voter / "pki" / name
    good = certificates_in(file)[place]
    bad = bytearray(good)
    bad[offset] ^= 1
    file.write_text(file.read_text().replace(*map(ssl.DER_cert_to_PEM_cert, (good, bytes(bad)))))
    repair(voter)
    assert bad not in certificates_in(file)
    assert identity_works(Pki.of(voter))
    assert Pki.of(voter).ca_certificate() == Pki.of(original).ca_certificate()


async def test_missing_certificate_is_reissued_only_with_the_ca_key(voter):
    pki = Pki.of(voter)
    pki.node_file.unlink()
    await start(voter)
    pki.node_file.unlink()
    pki.ca_key_file.unlink()
    with pytest.raises(KvshimError, match="--renew"):
        await start(voter)


async def test_directory_of_empty_files_is_refused_with_advice(voter):
    for file in filter(Path.is_file, voter.rglob("*")):
        file.write_bytes(b"")
    with pytest.raises(KvshimError, match=r"add-node --replace.*restore .*--replace"), as_shown():
        await start(voter)
    assert "pki" in list_files(voter).own


async def test_intact_data_without_any_certificate_is_kept_as_advised(voter, tmp_path):
    for file in (voter / "pki").iterdir():
        file.write_bytes(b"")
    with pytest.raises(KvshimError, match=f"{voter / 'pki'} ") as refusal:
        await start(voter)
    assert "--replace" not in str(refusal.value)
    (voter / "pki").rename(tmp_path / "elsewhere")
    with pytest.raises(KvshimError, match="--renew"):
        await start(voter)


def test_ca_of_another_cluster_is_not_taken_for_damage(voter, tmp_path):
    Pki.of(tmp_path).found(1, 1, [], ISSUED_AT)
    for name in ("ca.crt", "ca.key"):
        shutil.copy(tmp_path / "pki" / name, voter / "pki")
    repair(voter)
    assert not recorded_repairs(voter)


@pytest.mark.parametrize("name", ["ca.key", "client-ca.crt"])
def test_file_that_another_voter_has_is_moved_aside(voter, name):
    (voter / "pki" / name).write_bytes(ZEROS)
    repair(voter)
    assert not (voter / "pki" / name).exists()
    assert (voter / "damaged/certificate" / name).exists()


async def test_only_copy_of_the_ca_key_stays(tmp_path):
    path = (await plain(tmp_path / "alone")).clean
    Pki.of(path).found(1, 1, [], ISSUED_AT)
    Pki.of(path).ca_key_file.write_bytes(ZEROS)
    repair(path)
    assert Pki.of(path).ca_key_file.exists()


def test_repeated_damage_stops_the_repairs(voter):
    for _ in range(REPAIRS_MAX):
        (voter / "joined.json").write_bytes(ZEROS)
        repair(voter)
    (voter / "joined.json").write_bytes(ZEROS)
    with pytest.raises(KvshimError, match="disk"):
        repair(voter)


@pytest.mark.parametrize("part", [Part.NOTES, Part.CERTIFICATE])
def test_repair_that_was_interrupted_after_its_write_is_ended(voter, part):
    begin_repair(voter, part, "damaged")
    repair(voter)
    assert recorded_repairs(voter)[0].action


def test_damaged_record_of_the_backup_folder_hides_no_unmounted_disk(voter, tmp_path):
    (tmp_path / "mount").mkdir()
    (voter / "backup-folder.json").write_bytes(ZEROS)
    with pytest.raises(DestinationError, match=pattern(wording("backup_folder.unmounted"))):
        DataDisk(str(tmp_path / "mount"), voter).check_mounted()
