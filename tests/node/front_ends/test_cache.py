"""A front end's cache: it is kept or rebuilt, and a member's data is left alone."""

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.node.front_ends.cache_store import may_be_served, unusable_state
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import check_start
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import Began, MemberNote, MoveNote, write_member
from kvshim.store.mvcc.store import Store
from tests.node.front_ends.caches import (
    CLUSTER,
    OPTIONS,
    close,
    damage,
    doubt,
    fill,
    lose_wal,
    opened,
)
from tests.recovery.data_dirs import KINDS
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci


def test_empty_cache_is_filled_from_the_log(tmp_path: Path) -> None:
    cache, data_dir = opened(tmp_path)
    assert cache.store.applied_index == 0
    close(cache, data_dir)


def test_cache_is_kept_over_a_restart(tmp_path: Path) -> None:
    fill(tmp_path)
    cache, data_dir = opened(tmp_path)
    assert (cache.store.applied_index, cache.store.applied_term) == (9, 3)
    close(cache, data_dir)


@pytest.mark.parametrize("harm", [lose_wal, doubt, damage])
def test_doubtful_cache_is_rebuilt(tmp_path: Path, harm: Callable[[Path], None]) -> None:
    fill(tmp_path)
    harm(tmp_path)
    cache, data_dir = opened(tmp_path)
    assert cache.store.applied_index == 0
    assert cache.was_just_repaired()
    close(cache, data_dir)
    fill(tmp_path)


def test_first_cache_after_a_move_is_no_repair(tmp_path: Path) -> None:
    write_member(
        tmp_path, MemberNote(began=Began.CACHE, generation=1, log_move=MoveNote(is_done=True))
    )
    cache, data_dir = opened(tmp_path)
    assert not cache.was_just_repaired()  # or else the watches would not resume
    close(cache, data_dir)


def test_cache_of_another_log_is_rebuilt_if_no_key_was_ever_written(tmp_path: Path) -> None:
    fill(tmp_path)
    cache, data_dir = opened(tmp_path, CLUSTER + 1)
    assert cache.store.applied_index == 0
    close(cache, data_dir)


@pytest.mark.parametrize("begun", [False, True])
def test_cache_of_another_log_refuses_the_start(tmp_path: Path, begun: bool) -> None:
    cache, data_dir = opened(tmp_path, begun=False)
    close(cache, data_dir)
    cache, data_dir = opened(tmp_path, CLUSTER + 1, begun=False)  # nothing was written
    with cache.store.write() as batch:
        batch.skip(5)
    close(cache, data_dir)
    with pytest.raises(
        StartupError,
        match=pattern(wording("data_dir.cache_of_another_log", store="…kv-1.db")),
    ) as refusal:
        opened(tmp_path, CLUSTER, begun=begun)
    assert f"kvshim import {tmp_path}/kv-1.db" in str(refusal.value)
    cache, data_dir = opened(tmp_path, CLUSTER + 1)
    assert cache.store.revision == 6
    close(cache, data_dir)


@pytest.mark.long
@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"imported"}))
async def test_cache_refuses_a_members_data_and_keeps_it(tmp_path: Path, kind: str) -> None:
    path = (await KINDS[kind](tmp_path / "made")).clean
    before = {file.name: file.read_bytes() for file in path.glob("*.db")}
    with pytest.raises(StartupError, match=pattern(wording("data_dir.member_as_front_end"))):
        opened(path)
    assert {file.name: file.read_bytes() for file in path.glob("*.db")} == before


def test_cache_keeps_imported_data_and_begins_a_log_with_it(tmp_path: Path) -> None:
    store = Store(Backend.open(tmp_path / "kv-1.db", OPTIONS))
    with store.write() as batch:
        batch.skip(5)
    store.close()
    with pytest.raises(StartupError, match=pattern(wording("data_dir.import_into_started_log"))):
        opened(tmp_path)
    cache, data_dir = opened(tmp_path, begun=False)
    assert (cache.store.applied_index, cache.store.revision) == (1, 6)
    close(cache, data_dir)


def test_member_does_not_start_on_a_cache(tmp_path: Path) -> None:
    fill(tmp_path)
    data_dir = DataDir.open(tmp_path)
    with pytest.raises(
        StartupError, match=pattern(wording("data_dir.cache_as_member", "--datastore-endpoint"))
    ):
        check_start(gather(data_dir))
    data_dir.close()


def test_moved_member_never_begins_an_empty_log(tmp_path: Path) -> None:
    write_member(
        tmp_path,
        MemberNote(began=Began.CACHE, generation=1, log_move=MoveNote("", "there", is_done=True)),
    )
    with pytest.raises(StartupError, match=pattern(wording("data_dir.moved_log_missing"))):
        opened(tmp_path, begun=False)
    close(*opened(tmp_path))


@pytest.mark.parametrize(
    ("calls", "loses_wal", "is_servable"),
    [
        ("request_rebuild", False, True),
        ("request_rebuild", True, False),
        ("request_rebuild invalidate", False, False),
        ("invalidate request_rebuild", False, False),
    ],
)
def test_cache_that_may_be_silently_wrong_is_never_served(
    tmp_path: Path, calls: str, loses_wal: bool, is_servable: bool
) -> None:
    fill(tmp_path)
    cache, data_dir = opened(tmp_path)
    for call in calls.split():
        getattr(cache, call)()
    close(cache, data_dir)
    if loses_wal:
        lose_wal(tmp_path)
    with closing(DataDir.open(tmp_path)) as data_dir:
        unusable_state(data_dir, OPTIONS, CLUSTER)
        assert may_be_served(data_dir) is is_servable
