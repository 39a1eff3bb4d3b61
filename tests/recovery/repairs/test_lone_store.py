"""When a start rebuilds a store from its own rows, and power cuts meanwhile."""

import itertools
import os
import random
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import RebuildNeeded
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.repairs.lone_store import has_only_own_rows, rebuild_at_start, rebuild_store
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.member_file import change_member
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.repairs import recorded_repairs
from kvshim.store.salvage.inputs import Hooks
from tests.recovery.data_dirs import KEYS, Life, Made, age, config_of
from tests.recovery.repairs.lost_stores import STORE, lost_store
from tests.support.page_damage import overstate_length
from tests.system.powercut import file_operations
from tests.system.powercut.vfs import Disk

pytestmark = pytest.mark.tiny_limits


async def damaged(tmp_path: Path) -> Made:
    """`clean` has an early store that cannot be opened, and the log that continues it."""
    made = await age(tmp_path / "a")
    shutil.copy(made.early / STORE, made.clean)
    overstate_length(made.clean / STORE)
    return made


@pytest.mark.parametrize(
    "other", ["", "member", "unknown members", "ballots", "backups", "missing"]
)
async def test_own_rows_count_only_if_there_can_be_no_other_copy(
    tmp_path: Path, other: str
) -> None:
    made = await damaged(tmp_path)
    peers = {"member": {7: ("http://127.0.0.1:1",)}, "unknown members": None}.get(other, {})
    change_member(
        made.clean, lambda note: replace(note, peers=peers, has_ballots=other == "ballots")
    )
    if other == "missing":
        remove_database(made.clean / STORE)
    config = config_of(made.clean, *[f"--backup-to={tmp_path / 'away'}"] * (other == "backups"))
    with closing(DataDir.open(made.clean)) as directory:
        assert has_only_own_rows(gather(directory), config) == (not other)


async def test_start_with_repairs_off_changes_nothing_and_advises(tmp_path: Path) -> None:
    made = await damaged(tmp_path)
    files = {file: file.read_bytes() for file in made.clean.glob("*.db")}
    with lost_store(made.clean) as lost, pytest.raises(RebuildNeeded, match="--accept-data-loss"):
        await rebuild_at_start(lost, "turned off")
    assert files == {file: file.read_bytes() for file in made.clean.glob("*.db")}
    assert not recorded_repairs(made.clean)


async def test_file_that_a_crash_left_too_short_for_its_wal_is_damaged(tmp_path: Path) -> None:
    life = await Life.begin(tmp_path / "a")
    life.write("first")
    life.storage.backend.checkpointer.truncate()
    short = (life.path / STORE).stat().st_size
    life.write(*(f"{number:02}" * 2000 for number in range(40)))
    grown = life.killed(tmp_path / "grown")
    life.storage.backend.checkpointer.run_once()  # the WAL starts over, and keeps its length
    life.write("last")
    truncated = life.killed(tmp_path / "truncated")
    life.stop()
    os.truncate(truncated / STORE, short)

    with lost_store(grown) as lost:
        assert not lost.finding
    with lost_store(truncated) as lost:
        assert lost.finding
        with pytest.raises(RebuildNeeded, match="--accept-data-loss"):
            await rebuild_at_start(lost, "")


@pytest.mark.parametrize("stride", [17, pytest.param(1, marks=pytest.mark.nightly(part="repairs"))])
@pytest.mark.timeout(900)
# The cut may also meet the draft's checkpoint thread.
@pytest.mark.filterwarnings("ignore:(?s).*PowerCut:pytest.PytestUnhandledThreadExceptionWarning")
async def test_power_cut_during_the_rebuild_keeps_every_write(
    tmp_path: Path, seed: int, stride: int
) -> None:
    made, rng = await damaged(tmp_path), random.Random(seed)
    for step in itertools.count(rng.randint(1, stride), stride):
        before, after, disk = tmp_path / f"{step}", tmp_path / f"{step}-cut", Disk(rng, step)
        shutil.copytree(made.clean, before)
        options = {
            "log_options": disk.log_options(),
            "store_options": BackendOptions(vfs=disk.name),
        }
        with (
            lost_store(before) as lost,
            file_operations.watched(),
            file_operations.home(before, disk),
        ):
            try:
                rebuild_store(replace(lost, **options), Hooks())
            except Exception:
                if not disk.is_off:
                    raise
        disk.surviving(after)
        disk.unregister()

        with lost_store(after) as lost:
            if lost.finding:
                assert disk.is_off
                rebuild_store(lost, Hooks())
        life = await Life.begin(after, *made.flags)
        keys = life.keys()
        life.stop()
        assert (keys, len(recorded_repairs(after))) == (KEYS, 1), disk.cut_in
        assert not list(after.glob("kv-rebuild*"))
        shutil.rmtree(before)
        shutil.rmtree(after)
        if not disk.is_off:
            break
    assert step > 30
