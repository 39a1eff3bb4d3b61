"""A start that is killed after any of its changes to the data directory: the next one succeeds.

Real power cuts (`tests/system/real_cuts`) hit such moments by chance. This visits each of them.
"""

import shutil
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

import pytest

from kvshim.base.types import LeaseID
from kvshim.pki.files import Pki
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.backend.datadir import DataDir
from tests.recovery import data_dirs
from tests.recovery.data_dirs import ISSUED_AT, KEYS, Life, flags_of
from tests.recovery.offline.steps import STEPS, only_first_steps

Prepared = tuple[tuple[str, ...], set[str]]
"""The flags of the start, and the keys that it must find."""


async def nothing(path: Path) -> Prepared:
    DataDir.open(path).close()
    return (), set()


async def first_of_three(path: Path) -> Prepared:
    DataDir.open(path).close()
    return flags_of("a"), set()


async def never_ran(path: Path) -> Prepared:
    """The first start ended before its election. The next one makes a cluster with another id."""
    life = await Life.begin(path.with_name("first"))
    Pki.of(life.path).found(life.formation.cluster_id, life.formation.member_id, [], ISSUED_AT)
    life.killed(path)
    life.stop()
    return (), set()


async def imported(path: Path) -> Prepared:
    def fill(store, _room) -> None:
        with store.write() as batch:
            txn = batch.begin()
            txn.put(b"imported", b"value", LeaseID(0))
            txn.finish()

    make_data(path, fill)
    return (), {"imported"}


async def killed(path: Path) -> Prepared:
    made = await data_dirs.joined(path.with_name("joined"))
    shutil.copytree(made.killed, path)
    return made.flags, KEYS


async def recovery_interrupted(path: Path) -> Prepared:
    """It had made the new store, and not yet committed the new cluster."""
    made = await data_dirs.formed(path.with_name("formed"))
    shutil.copytree(made.killed, path)
    with only_first_steps(STEPS.index("commit")):
        data_dirs.recover(["--from-this-node", "--yes", "--data-dir", str(path)])
    assert (path / "kv-2.db").exists()
    return made.flags, KEYS


BEFORE: Mapping[str, Callable[[Path], Awaitable[Prepared]]] = {
    prepare.__name__: prepare
    for prepare in (nothing, first_of_three, never_ran, imported, killed, recovery_interrupted)
}


@contextmanager
def copies_after_each_change(path: Path) -> Iterator[list[Path]]:
    """Copy the directory whenever a function of the product or a call of `os` has changed it."""
    copies: list[Path] = []
    seen: object = None

    def look(frame: FrameType, event: str, function: object) -> None:
        nonlocal seen
        module = frame.f_globals.get("__name__", "")  # `typing` evaluates annotations without one
        ours = event == "return" and module.startswith(("kvshim.", "raft."))
        if not ours and not (event == "c_return" and function.__module__ == "posix"):
            return
        stats = {file: file.stat() for file in path.rglob("*") if not file.name.endswith("-shm")}
        state = {file: (stat.st_size, stat.st_mtime_ns) for file, stat in stats.items()}
        if state != seen:
            seen = state
            copies.append(shutil.copytree(path, path.with_name(f"copy-{len(copies)}")))

    sys.setprofile(look)
    try:
        yield copies
    finally:
        sys.setprofile(None)


@pytest.mark.long
@pytest.mark.parametrize("before", BEFORE)
async def test_start_killed_at_any_change_is_followed_by_a_start_with_all_data(
    tmp_path: Path, before: str
) -> None:
    path = tmp_path / "data"
    flags, keys = await BEFORE[before](path)
    with copies_after_each_change(path) as copies:
        (await Life.begin(path, *flags)).stop()
    assert len(copies) > 5
    for copy in copies:
        life = await Life.begin(copy, *flags)
        found = life.keys()
        life.stop()
        assert found == keys, copy
