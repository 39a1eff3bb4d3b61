"""Backups that do not hold what is asked for are neither restored nor reported as verified."""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.layout.names import VERIFIED
from kvshim.backup.restore.restore_selection import BackupNotFound
from kvshim.backup.restore.verification import Verification
from kvshim.backup.work.full_backup_upload import BackupMismatch, FullBackupUpload
from tests.backup.restore.commands import run
from tests.backup.work.support import ignore, job_for, source
from tests.store.exchange.support import change
from tests.support.backups import Source
from tests.support.messages import pattern, says, wording

__all__ = ["source"]


def test_restore_without_a_whole_copy_creates_no_store(source: Source, tmp_path: Path) -> None:
    (copy,) = (tmp_path / "place").glob("*/*/copies/*.db.zst")
    copy.write_bytes(copy.read_bytes()[:-50])
    expected = wording("restore.no_whole_copy", problems=f"copies/{copy.name}")
    with pytest.raises(DestinationError, match=pattern(expected)):
        run(tmp_path / "place", tmp_path / "new")
    assert list(tmp_path.glob("new/kv-*")) == []


def test_restore_refuses_revisions_outside_the_backups(source: Source, tmp_path: Path) -> None:
    oldest, newest = source.revisions[21], source.revisions[41]
    for revision, expected in {
        oldest - 1: wording("restore.revision_too_old", revision=oldest),
        newest + 1: wording("restore.revision_out_of_range", revision=newest + 1, last=newest),
        5000: wording("restore.revision_too_new", revision=5000),
    }.items():
        with pytest.raises(BackupNotFound, match=pattern(expected)):
            run(tmp_path / "place", tmp_path / "new", "--revision", str(revision))
        assert list(tmp_path.glob("new/kv-*")) == []


async def test_copy_that_differs_from_another_member_is_not_uploaded(
    source: Source, tmp_path: Path
) -> None:
    job = job_for(source, tmp_path / "copy.db")
    ((own, compacted),) = job.hashes
    before = await source.place.files(source.folder)
    job = replace(job, hashes=[(own, compacted), (own ^ 1, compacted)])
    expected = wording("backup_verify.copy_differs_from_members", "kvshim status")
    with pytest.raises(BackupMismatch, match=pattern(expected)):
        await FullBackupUpload(job, source.place, time.monotonic).send()
    assert await source.place.files(source.folder) == before


@pytest.mark.parametrize("fault", ["none", "changes are damaged", "changes give other content"])
async def test_copy_is_verified_only_if_the_changes_lead_to_it(
    source: Source, tmp_path: Path, fault: str
) -> None:
    if fault == "changes are damaged":
        (changes,) = (tmp_path / "place").glob("*/*/changes/*")
        changes.write_bytes(changes.read_bytes()[:-20])
    elif fault == "changes give other content":
        change(source.store, (b"not in the log", b""))
    job = job_for(source, tmp_path / "copy.db")
    upload = FullBackupUpload(job, source.place, time.monotonic)
    sent, _ = await upload.send()

    if fault == "none":
        await upload.verify(sent)
    else:
        cause = (
            wording("backup_verify.not_restorable")
            if fault == "changes are damaged"
            else wording("backup_verify.restored_content_differs")
        )
        with pytest.raises(BackupMismatch, match=pattern(cause)):
            await upload.verify(sent)

    assert any((tmp_path / "place").rglob(f"*{VERIFIED}")) == (fault == "none")
    (history,) = await read_histories(source.place)
    found = Verification(source.place, history, Keyring(), tmp_path, lambda _: ignore).every()
    newer, older = [verdict async for verdict in found]
    assert not newer.problem
    assert bool(older.problem) == (fault != "none")


async def test_verify_finds_a_hidden_key_although_the_hash_matches(
    source: Source, tmp_path: Path
) -> None:
    with source.store.backend.upkeep() as session:
        session.run("DELETE FROM kv WHERE key = (SELECT max(key) FROM kv)")
    job = job_for(source, tmp_path / "copy.db")
    await FullBackupUpload(job, source.place, time.monotonic).send()
    (history,) = await read_histories(source.place)
    found = Verification(source.place, history, Keyring(), tmp_path, lambda _: ignore).newest()
    (verdict,) = [each async for each in found]
    assert says(verdict.problem, wording("store.row_unlinked"))
