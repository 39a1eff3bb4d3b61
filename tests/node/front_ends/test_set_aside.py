"""A cache with writes that the log has lost is copied before it is replaced, within a bound."""

import os
import time
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError, StorageError
from kvshim.logs import LogEvent
from kvshim.node.front_ends.cache_check import StoreEnd, check_cache, state_of
from kvshim.node.front_ends.cache_store import rescue_unusable, unusable_state
from kvshim.recovery.repairs.set_aside import INCIDENT_SECONDS, copies_in, keep_copy
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.own_files import list_files
from kvshim.store.mvcc.store import Store
from tests.node.front_ends.caches import CLUSTER, OPTIONS, close, damage, doubt, lose_wal, opened
from tests.support.backup_senders import KeptLog
from tests.support.messages import pattern, wording

CACHED = StoreEnd(index=100, term=3, revision=50)


def advance(store: Store, state: StoreEnd) -> None:
    with store.write() as batch:
        batch.advance(state.revision)
        batch.set_applied(state.index, state.term)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    cache, data_dir = opened(tmp_path / "data", begun=False)
    advance(cache.store, CACHED)
    close(cache, data_dir)
    return data_dir.path


def snapshot(path: Path, index: int, revision: int) -> Path:
    with closing(Store(Backend.open(path))) as store:
        advance(store, StoreEnd(index, 9, revision))
    return path


@pytest.mark.parametrize(
    ("index", "revision", "is_ahead", "is_kept"),
    [
        pytest.param(90, 45, True, True, id="the log lacks its last entry"),
        pytest.param(900, 800, False, False, id="the log was only truncated"),
        pytest.param(900, 49, False, True, id="a later entry has a lower revision"),
        pytest.param(900, 30_000_000_000, False, True, id="the revision was raised since"),
    ],
)
def test_cache_is_set_aside_if_it_may_hold_lost_writes(
    directory: Path, index: int, revision: int, is_ahead: bool, is_kept: bool
):
    cache, data_dir = opened(directory)
    new = snapshot(directory.parent / "new.db", index, revision)
    for _ in range(2):  # the first try to load the snapshot may fail
        cache.before_replacing(new, index, is_ahead=is_ahead)
    close(cache, data_dir)
    copies = copies_in(directory)
    assert [state_of(copy, OPTIONS) for copy in copies] == [CACHED] * is_kept
    named = {fields["path"] for event, fields in cache.logger.lines}
    assert named == set(map(str, copies))
    assert {event for event, _ in cache.logger.lines} <= {LogEvent.CACHE_SET_ASIDE}
    assert list_files(directory).foreign == []


def test_loss_stays_unannounced_over_a_restart_and_without_the_copy(
    directory: Path, tmp_path: Path
):
    cache, data_dir = opened(directory)
    assert not cache.has_unannounced_loss()
    cache.before_replacing(snapshot(tmp_path / "new.db", 90, 45), 90, is_ahead=True)
    cache.invalidate()
    close(cache, data_dir)
    copies_in(directory)[0].unlink()

    cache, data_dir = opened(directory)
    for skipped, is_unannounced in ((CACHED.revision - 1, True), (1, False)):
        with cache.store.write() as batch:
            batch.skip(skipped)
        assert cache.has_unannounced_loss() is is_unannounced
    close(cache, data_dir)


def test_cache_that_cannot_be_copied_stays(directory: Path, tmp_path: Path):
    cache, data_dir = opened(directory)
    (directory / "set-aside").touch()
    with pytest.raises(StorageError, match=pattern(wording("data_dir.cannot_set_aside"))):
        cache.before_replacing(snapshot(tmp_path / "new.db", 90, 45), 90, is_ahead=True)
    close(cache, data_dir)
    assert state_of(directory / "kv-1.db", OPTIONS) == CACHED


@pytest.mark.parametrize("harm", [doubt, lose_wal])
def test_doubtful_cache_can_be_rescued_and_is_still_rebuilt(directory: Path, harm):
    harm(directory)
    with closing(DataDir.open(directory)) as data_dir:
        assert unusable_state(data_dir, OPTIONS, CLUSTER) == CACHED
        rescue_unusable(data_dir, CACHED, KeptLog())
    cache, data_dir = opened(directory)
    assert cache.store.applied_index == 0
    close(cache, data_dir)
    assert [state_of(copy, OPTIONS) for copy in copies_in(directory)] == [CACHED]


def test_unreadable_cache_can_be_rescued(directory: Path):
    damage(directory)
    before = (directory / "kv-1.db").read_bytes()
    with closing(DataDir.open(directory)) as data_dir:
        rescue_unusable(data_dir, unusable_state(data_dir, OPTIONS, CLUSTER), KeptLog())
    close(*opened(directory))
    assert [copy.read_bytes() for copy in copies_in(directory)] == [before]


@pytest.mark.parametrize(("history", "index"), [("the same", 0), ("restored", CACHED.index)])
def test_cache_gives_way_to_a_snapshot_only_if_the_database_has_not_changed(
    directory: Path, history: str, index: int
):
    cache, data_dir = opened(directory)
    cache.record_confirmed("the same")
    cache.invalidate_if_safe(history)
    close(cache, data_dir)
    cache, data_dir = opened(directory)
    assert cache.store.applied_index == index
    close(cache, data_dir)


@pytest.mark.parametrize(
    ("days", "kept"),
    [
        ([0, 0, 0, 0, 0], [0, 3, 4]),
        ([0, 90, 90, 90, 90], [1, 3, 4]),
        ([0, 30, 60, 90, 120], [2, 3, 4]),
    ],
)
def test_first_copy_of_an_incident_and_the_latest_two_stay(
    tmp_path: Path, days: list[int], kept: list[int]
):
    for number, day in enumerate(days):
        made = time.time() + day * INCIDENT_SECONDS + number

        def write(path: Path, number: int = number, made: float = made) -> None:
            path.write_text(str(number))
            os.utime(path, (made, made))

        keep_copy(tmp_path, 100 - number, 1, write)
    assert [int(path.read_text()) for path in copies_in(tmp_path)] == kept


def test_store_without_its_note_refuses_the_start(directory: Path):
    (directory / "member.json").unlink()
    with pytest.raises(StartupError, match=pattern(wording("data_dir.cache_without_note"))):
        opened(directory)
    assert state_of(directory / "kv-1.db", OPTIONS) == CACHED


def test_existing_begins_a_log_only_with_imported_data(tmp_path: Path):
    with closing(DataDir.open(tmp_path)) as data_dir:
        check_cache(data_dir, OPTIONS, CLUSTER, begun=True, must_exist=True)
        never = wording("data_dir.no_existing_log", "--initial-cluster-state=existing")
        with pytest.raises(StartupError, match=pattern(never)):
            check_cache(data_dir, OPTIONS, 0, begun=False, must_exist=True)
        snapshot(tmp_path / "kv-1.db", 0, 50)
        check_cache(data_dir, OPTIONS, 0, begun=False, must_exist=True)
