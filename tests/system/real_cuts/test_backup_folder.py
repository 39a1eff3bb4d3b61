"""A file in a backup folder is whole or absent after a real power cut, and cheap on ext4."""

import os
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.backup.destination import folder as module
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import Folder
from tests.system.real_cuts.disk import FILE_SYSTEMS, LoopDisk, Writeback, why_unavailable

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.xdist_group("real cuts")]

CHANGES = b"changes " * 1000


@pytest.fixture(params=FILE_SYSTEMS)
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LoopDisk]:
    if reason := why_unavailable(request.param):
        pytest.skip(reason)
    with closing(LoopDisk(tmp_path, request.param)) as disk:
        yield disk


async def used_folder(disk: LoopDisk) -> Folder:
    folder = await Folder.open(disk.root)
    await folder.put("timeline/first", CHANGES)
    return folder


async def test_file_survives_a_cut_once_it_is_put(disk: LoopDisk) -> None:
    await (await used_folder(disk)).put("timeline/second", CHANGES)
    disk.cut()
    disk.power_on()
    assert (disk.root / "timeline/second").read_bytes() == CHANGES


async def test_name_that_another_programs_sync_saves_has_the_whole_content(
    disk: LoopDisk, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = await used_folder(disk)

    def rename_and_cut(draft: Path, target: Path) -> None:
        draft.rename(target)
        disk.write_back(Writeback.METADATA, random.Random(0))
        disk.cut()

    monkeypatch.setattr(module, "rename_unsynced", rename_and_cut)
    with pytest.raises(DestinationError):
        await folder.put("timeline/second", CHANGES)
    disk.power_on()
    assert (disk.root / "timeline/second").read_bytes() == CHANGES


@pytest.mark.parametrize("disk", ["ext4"], indirect=True)
async def test_file_takes_one_commit_of_the_journal(disk: LoopDisk) -> None:
    folder, device = await used_folder(disk), disk.root.stat().st_dev

    def commits() -> int:
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
        return int(Path(f"/proc/fs/jbd2/{name}-8/info").read_text().split()[0])

    before = commits()
    for number in range(20):
        await folder.put(f"timeline/{number}", CHANGES)
    assert commits() - before < 30  # the journal's timer may add some
