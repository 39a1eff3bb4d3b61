"""A member whose clock is ahead has uploaded a file, and the sender has sent changes since."""

import asyncio
import json
from contextlib import asynccontextmanager, closing

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.times import format_time
from kvshim.backup.restore.restore_plan import IncompleteBackup, RestorePoint, plan_restore
from kvshim.cli.data import backup
from tests.support.backups import MOMENT_ENTRIES, Source

AHEAD_MS = 3 * 3_600_000


@pytest.fixture
def source(tmp_path):
    """Its second full backup and its first file of changes are dated ahead."""

    async def write():
        source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
        await source.copy()
        source.time_ms += AHEAD_MS
        source.write(9)
        await source.send()
        await source.copy()
        source.time_ms -= AHEAD_MS
        source.write(40)
        await source.send(entries_max=20)
        return source

    (tmp_path / "place").mkdir()
    with closing(asyncio.run(write())) as written:
        yield written


async def rebuilt(source, **wanted):
    plan = await plan_restore(source.place, RestorePoint(**wanted), Keyring())
    store, result = await plan.rebuild(source.directory / "new.db", lambda _: lambda *_: None)
    store.close()
    return result


def damage(source, pattern):
    max(source.place.path.rglob(pattern)).write_bytes(b"damaged")


async def test_restore_has_the_time_of_the_last_change(source):
    assert (await rebuilt(source)).time_ms == source.moments[-1].time_ms


async def test_restore_of_a_revision_from_an_older_full_backup_has_no_later_time(source):
    damage(source, "*.db.zst")
    assert (await rebuilt(source, revision=source.store.revision)).time_ms <= source.time_ms


async def test_refusal_for_a_missing_file_offers_no_later_time(source):
    source.write(20)
    await source.send()
    await source.copy()
    damage(source, "*.db.zst")
    max(source.place.path.rglob("changes/*")).unlink()
    with pytest.raises(IncompleteBackup) as caught:
        await rebuilt(source)
    assert caught.value.time_ms == source.moments[-3].time_ms


def test_verify_has_the_time_of_the_last_change(source, capsys):
    assert backup.run(["verify", str(source.place.path), "-o", "json"]) == 0
    (cluster,) = json.loads(capsys.readouterr().out)["clusters"]
    assert cluster["newest"] == format_time(source.moments[-1].time_ms)


@asynccontextmanager
async def backed_up_ahead(tmp_path, ahead_ms):
    """Also the time and the revision of the full backup, which changes follow."""
    (tmp_path / "place").mkdir()
    with closing(Source(tmp_path / "source", await Folder.open(tmp_path / "place"))) as source:
        await source.copy()
        source.write(9)
        await source.send()
        source.time_ms += ahead_ms
        await source.copy()
        dated_ms, revision = source.time_ms, source.store.revision
        source.time_ms -= ahead_ms
        source.write(MOMENT_ENTRIES)
        await source.send()
        yield source, dated_ms, revision


async def write_much_later(source):
    source.time_ms += 3 * AHEAD_MS
    source.write(MOMENT_ENTRIES)
    await source.send()


@pytest.mark.parametrize("continues", [True, False], ids=["quiet", "after the end"])
async def test_time_after_the_wrong_time_of_a_full_backup_has_the_later_changes(
    tmp_path, continues
):
    async with backed_up_ahead(tmp_path, AHEAD_MS) as (source, dated_ms, _):
        revision = source.store.revision
        if continues:
            await write_much_later(source)
        restored = await rebuilt(source, time_ms=dated_ms + 5000, allow_missing=not continues)
        assert restored.revision == revision


@pytest.mark.parametrize(
    ("ahead_ms", "later_ms"), [(AHEAD_MS, 0), (40_000, 5000)], ids=["own time", "sender behind"]
)
async def test_full_backup_is_restored_at_its_time(tmp_path, ahead_ms, later_ms):
    async with backed_up_ahead(tmp_path, ahead_ms) as (source, dated_ms, revision):
        await write_much_later(source)
        assert (await rebuilt(source, time_ms=dated_ms + later_ms)).revision == revision
