"""The folder as a place for backups, and its errors."""

import asyncio
import errno
import os
import random
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from kvshim.backup.destination import folder as module
from kvshim.backup.destination.destinations import DeleteRefused, DestinationError
from kvshim.backup.destination.folder import DRAFTS, ID_NAME, Folder
from kvshim.backup.destination.opening import open_destination
from kvshim.base.blocking_calls import HANGING_MAX
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

NOBODY = 65534


@pytest.fixture
def mounted(tmp_path: Path) -> Iterator[Callable[[str], Path]]:
    """Mounts a small file system with the given options."""
    directory = tmp_path / "disk"
    directory.mkdir()

    def mount(options: str) -> Path:
        command = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(directory)]
        if os.geteuid() or subprocess.run(command, capture_output=True, check=False).returncode:
            pytest.skip("needs root")
        return directory

    yield mount
    while os.path.ismount(directory):
        subprocess.run(["umount", "--lazy", str(directory)], check=True)


async def run(*command: str) -> None:
    process = await asyncio.create_subprocess_exec(*command)
    assert await process.wait() == 0


@contextmanager
def refused(words: str) -> Iterator[None]:
    """The call fails with one sentence that holds these words."""
    with pytest.raises(DestinationError) as refusal:
        yield
    assert says(refusal.value, words)
    assert "\n" not in str(refusal.value)


async def test_folder_stores_reads_and_lists_files(tmp_path: Path, seed: int):
    home = tmp_path / "my backups \u00fc"
    home.mkdir()
    place = await open_destination(f"file://{home}")
    large = tmp_path / "large"
    large.write_bytes(random.Random(seed).randbytes(3 << 20))
    await place.put("c/1/copies/5", b"five")
    await place.put("c/1/copies/5", b"five again")
    await place.put_file("c/1/copies/7", large)
    await place.put("c/1/changes/6", b"")

    assert await place.get("c/1/copies/5") == b"five again"
    told: list[tuple[int, int]] = []
    await place.get_file("c/1/copies/7", tmp_path / "back", lambda *so: told.append(so))
    assert (tmp_path / "back").read_bytes() == large.read_bytes()
    assert (tmp_path / "back").stat().st_mode & 0o077 == 0
    assert told[-1] == (3 << 20, 3 << 20)

    assert await place.folders() == ["c/"]
    assert await place.folders("c/1/") == ["changes/", "copies/"]
    assert await place.folders("nobody/") == []
    five, seven = await place.files("c/1/copies/")
    assert (five.name, five.size) == ("c/1/copies/5", 10)
    assert (seven.name, seven.size) == ("c/1/copies/7", 3 << 20)
    assert await place.files("c/1/copies/", "5") == [seven]
    assert await place.files("nobody/") == []


async def test_folder_removes_empty_subfolders(tmp_path: Path):
    place = await Folder.open(tmp_path)
    await place.put("c/1/copies/5", b"")
    await place.put("c/2/copies/5", b"")
    await place.delete(["c/1/copies/4", "c/1/copies/5", "c/0/copies/5"])
    assert await place.folders("c/") == ["2/"]
    await place.delete(["c/2/copies/5"])
    assert await place.folders() == []
    await place.put("c/1/copies/5", b"")
    assert await place.get("c/1/copies/5") == b""


async def test_folder_id_is_the_same_for_all_members(tmp_path: Path):
    (tmp_path / "other").mkdir()
    opened = await asyncio.gather(*(Folder.open(tmp_path) for _ in range(20)))
    assert len({folder.id for folder in opened}) == 1
    assert len(opened[0].id) == 32
    assert (await Folder.open(tmp_path / "other")).id != opened[0].id


async def test_folder_id_emptied_by_a_power_cut_is_renewed(tmp_path: Path):
    (tmp_path / ID_NAME).touch()
    assert len((await Folder.open(tmp_path)).id) == 32


async def test_missing_backup_folder_is_refused_and_not_created(tmp_path: Path):
    with refused(wording("backup_folder.not_a_directory")):
        await Folder.open(tmp_path / "disk")
    assert not (tmp_path / "disk").exists()
    (tmp_path / "file").touch()
    with refused(wording("backup_folder.not_a_directory")):
        await Folder.open(tmp_path / "file")


async def test_folder_refuses_all_calls_once_its_mount_is_gone(
    mounted: Callable[[str], Path], tmp_path: Path
):
    disk = mounted("size=100m")
    place = await Folder.open(disk)
    await place.put("c/5", b"five")
    await run("umount", str(disk))
    (tmp_path / "six").write_bytes(b"six")
    for call in (
        place.put("c/6", b"six"),
        place.put_file("c/6", tmp_path / "six"),
        place.get("c/5"),
        place.get_file("c/5", tmp_path / "back", lambda *_: None),
        place.files("c/"),
        anext(place.pages("c/")),
        place.exists("c/5"),
        place.folders(),
        place.delete(["c/5"]),
    ):
        with refused(wording("backup_folder.unmounted")):
            await call
    with refused(wording("backup_folder.unmounted")):  # as the process does that sends copies
        await open_destination(str(disk), place.id)
    assert list(disk.iterdir()) == []

    other = await Folder.open(disk)  # as if another disk were there
    with refused(wording("backup_folder.replaced")):
        await open_destination(str(disk), place.id)
    await place.put("c/6", b"six")
    assert place.id == other.id


async def test_folder_on_a_full_disk_keeps_its_spare_room(
    mounted: Callable[[str], Path], tmp_path: Path
):
    disk = mounted("size=80m")
    place = await Folder.open(disk)
    (tmp_path / "large").write_bytes(bytes(20 << 20))
    await place.put("c/5", b"five")
    with refused(wording("backup_folder.no_space", size=21, spare=64)):
        await place.put_file("c/6", tmp_path / "large")
    assert [file.name for file in await place.files("")] == ["c/5", ID_NAME]


@pytest.mark.parametrize("mount_point", [True, False])
async def test_write_creates_nothing_where_the_folder_has_just_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, mount_point: bool
):
    path = tmp_path / "place"
    path.mkdir()
    place = await Folder.open(path)

    def unmount(_draft: Path) -> None:
        path.rename(tmp_path / "away")
        if mount_point:
            path.mkdir()

    monkeypatch.setattr(module, "prepare_rename", unmount)
    with refused(wording("backup_folder.unmounted")):
        await place.put("c/copies/5", b"five")
    assert list(os.walk(path)) == [(str(path), [], [])] * mount_point


async def test_folder_on_a_full_disk_takes_empty_files(mounted: Callable[[str], Path]):
    disk = mounted("size=1m")
    place = await Folder.open(disk)
    with pytest.raises(OSError, match="No space"):
        (disk / "other").write_bytes(bytes(2 << 20))
    await place.put("c/5.pruned", b"")
    assert await place.exists("c/5.pruned")


async def test_folder_leaves_no_draft_when_the_disk_fills_up(
    mounted: Callable[[str], Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    disk = mounted("size=10m")
    monkeypatch.setattr(module, "SPARE_BYTES", -(100 << 20))
    place = await Folder.open(disk)
    (tmp_path / "large").write_bytes(bytes(20 << 20))
    with refused(wording("backup_folder.disk_full")):
        await place.put_file("c/6", tmp_path / "large")
    assert list((disk / DRAFTS).iterdir()) == []


async def test_errors_of_local_files_name_the_local_file(
    mounted: Callable[[str], Path], tmp_path: Path
):
    (tmp_path / "place").mkdir()
    place = await Folder.open(tmp_path / "place")
    (tmp_path / "large").write_bytes(bytes(20 << 20))
    await place.put_file("c/6", tmp_path / "large")
    disk = mounted("size=10m")
    with refused(wording("file.cannot_write", path=disk / "back", error="No space left on device")):
        await place.get_file("c/6", disk / "back", lambda *_: None)
    assert list(disk.iterdir()) == []
    with refused(wording("file.cannot_write", path=tmp_path / "large", error="File exists")):
        await place.get_file("c/6", tmp_path / "large", lambda *_: None)
    assert (tmp_path / "large").exists()
    with refused(wording("file.cannot_read", path=tmp_path / "none", error="No such file")):
        await place.put_file("c/7", tmp_path / "none")


async def test_folder_on_a_read_only_disk_can_be_read(
    mounted: Callable[[str], Path], tmp_path: Path
):
    disk = mounted("size=100m")
    (disk / "c").mkdir()
    (disk / "c" / "5").write_bytes(b"copied there without its id")
    await run("mount", "-o", "remount,ro", str(disk))
    place = await Folder.open(disk)
    assert await place.get("c/5") == b"copied there without its id"
    assert [file.name for file in await place.files("c/")] == ["c/5"]
    with refused(wording("backup_folder.read_only")):
        await place.put("c/6", b"six")
    with pytest.raises(DeleteRefused, match=pattern(wording("backup_folder.read_only"))):
        await place.delete(["c/5"])


async def test_folder_deletes_the_other_files_if_one_is_protected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    place = await Folder.open(tmp_path)
    for name in ("c/5", "c/6", "c/7"):
        await place.put(name, b"")
    unlink = Path.unlink

    def protecting(path: Path, **how: bool) -> None:
        if path.name == "6":
            raise PermissionError(errno.EPERM, "Operation not permitted")
        unlink(path, **how)

    monkeypatch.setattr(Path, "unlink", protecting)
    with pytest.raises(DeleteRefused, match=pattern(wording("backup_folder.delete_denied"))):
        await place.delete(["c/5", "c/6", "c/7"])
    assert [file.name for file in await place.files("c/")] == ["c/6"]


async def test_missing_file_in_a_folder_is_named(tmp_path: Path):
    place = await Folder.open(tmp_path)
    with refused(wording("backup_folder.file_missing", file="c/5")):
        await place.get("c/5")


async def test_folder_removes_drafts_after_a_day(tmp_path: Path):
    place = await Folder.open(tmp_path)
    (tmp_path / "large").write_bytes(b"large")
    await place.put_file("c/5", tmp_path / "large")
    old, new = tmp_path / DRAFTS / "old", tmp_path / DRAFTS / "new"
    old.touch()
    new.touch()
    os.utime(old, times=(0, time.time() - 25 * 3600))
    await place.put_file("c/6", tmp_path / "large")
    assert list((tmp_path / DRAFTS).iterdir()) == [new]


async def test_hanging_share_blocks_neither_callers_nor_threads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """A pipe without a writer blocks like a network share whose server is gone."""
    monkeypatch.setattr(module, "SECONDS_MAX", 0.2)
    place = await Folder.open(tmp_path)
    await place.put("c/5", b"five")
    os.mkfifo(tmp_path / "c" / "hangs")
    try:
        for _ in range(HANGING_MAX):
            with refused(wording("backup_folder.hangs")):
                await place.get("c/hangs")
        threads = set(threading.enumerate())
        for _ in range(20):
            with refused(wording("backup_folder.hangs")):
                await place.get("c/5")
        assert set(threading.enumerate()) <= threads
    finally:
        for _ in range(HANGING_MAX):
            with suppress(OSError):
                os.close(os.open(tmp_path / "c" / "hangs", os.O_WRONLY | os.O_NONBLOCK))
    assert await async_wait_until(lambda: place.get("c/5"), ignoring=DestinationError) == b"five"


async def test_reading_and_writing_leave_the_age_of_the_marker(tmp_path: Path):
    await Folder.open(tmp_path)
    os.utime(tmp_path / ID_NAME, (0, 0))
    place = await Folder.open(tmp_path)
    await place.put("c/1", b"one")
    assert await place.get("c/1") == b"one"
    assert (tmp_path / ID_NAME).stat().st_mtime == 0


async def test_refresh_creates_nothing_in_a_bare_mount_point(tmp_path: Path):
    place = await Folder.open(tmp_path)
    await place.refresh(["gone", "gone/"])
    (tmp_path / ID_NAME).unlink()
    with pytest.raises(DestinationError, match=ID_NAME):
        await place.refresh(["gone"])
    assert os.listdir(tmp_path) == []


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
async def test_marker_that_root_has_touched_is_refreshed_too():
    with tempfile.TemporaryDirectory() as name:  # other users cannot reach `tmp_path`
        os.chown(name, NOBODY, -1)
        place, marker = await Folder.open(Path(name)), Path(name, ID_NAME)
        os.truncate(marker, 0)
        os.chmod(marker, 0o644)
        os.utime(marker, (0, 0))
        os.seteuid(NOBODY)
        try:
            await place.refresh([])
        finally:
            os.seteuid(0)
        assert os.stat(marker).st_mtime > 0
