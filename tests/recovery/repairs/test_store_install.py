"""Which stores a start may replace, which copies it takes, and power cuts meanwhile."""

import itertools
import random
import shutil
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StartupError, StorageError
from kvshim.logs import open_logger
from kvshim.node.startup.raft_log import found_or_join, open_or_repair
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.repairs import store_repair
from kvshim.store.apply.members import store_cluster, store_founding, store_members
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.member_file import change_member
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.repairs import (
    REPAIRS_MAX,
    Part,
    begin_repair,
    end_repair,
    recorded_repairs,
)
from kvshim.store.mvcc.store import WriteBatch
from raft.core.types import HardState
from raft.interface import MemberId, Term
from raft.storage.log_storage import LogStorage
from tests.recovery.data_dirs import KEYS, Life, Made, age, config_of, flags_of, formed
from tests.recovery.repairs.lost_stores import STORE, copy_of, lost_store, record_fork, repair
from tests.support.messages import pattern, wording
from tests.support.ports import free_ports
from tests.support.seeds import seeds
from tests.system.powercut import file_operations
from tests.system.powercut.vfs import Disk

pytestmark = [pytest.mark.long, pytest.mark.ci]


def zero_header(directory: Path) -> None:
    with (directory / STORE).open("r+b") as file:
        file.write(bytes(512))


def lose_wal(directory: Path) -> None:
    """As `kvshim recover` leaves it, which has only looked."""
    (directory / f"{STORE}-wal").unlink()
    change_member(directory, lambda note: replace(note, lost_wal=f"{STORE}-wal"))


def raise_version(directory: Path) -> None:
    with closing(apsw.Connection(str(directory / STORE))) as db:
        db.pragma("user_version", 1000)


HARMS: dict[str, tuple[bool, Callable[[Made], object]]] = {
    "none": (False, lambda _: None),
    "header": (True, lambda made: zero_header(made.clean)),
    "missing": (True, lambda made: remove_database(made.clean / STORE)),
    "empty": (True, lambda made: (made.clean / STORE).write_bytes(b"")),
    "wal": (True, lambda made: lose_wal(made.clean)),
    "old": (True, lambda made: shutil.copy(made.early / STORE, made.clean)),
    "newer version": (False, lambda made: raise_version(made.clean)),
    "other cluster": (False, lambda made: copy_of(made.clean, lambda b: store_cluster(b, 7))),
    "ahead": (False, lambda made: copy_of(made.clean, lambda b: b.set_applied(99, 2))),
    "fork": (False, lambda made: (zero_header(made.clean), record_fork(made.clean))),
    "old log too": (
        False,
        lambda made: (
            zero_header(made.clean),
            [shutil.copy(file, made.clean) for file in made.early.glob("raft.db*")],
        ),
    ),
}


@pytest.mark.parametrize("name", HARMS)
async def test_only_a_damaged_store_beside_an_intact_log_is_replaced(
    tmp_path: Path, name: str
) -> None:
    made = await age(tmp_path / "a", flags_of("a"), cut=15)
    is_replaced, harm = HARMS[name]
    harm(made)
    with lost_store(made.clean) as lost:
        assert bool(lost.finding) == is_replaced


@pytest.mark.parametrize(
    "change",
    [
        lambda batch: store_cluster(batch, 7),
        lambda batch: store_founding(batch, 7),
        lambda batch: store_members(batch, []),
        lambda batch: batch.set_applied(11, 3),
        lambda batch: batch.set_applied(99, 1),
    ],
    ids=["cluster", "bootstrap", "members", "other term", "older term"],
)
async def test_copy_of_another_history_is_refused(
    tmp_path: Path, change: Callable[[WriteBatch], object]
) -> None:
    made = await formed(tmp_path / "a")
    copy = copy_of(made.early, change)
    with lost_store(made.clean) as lost, pytest.raises(StorageError):
        repair(lost, copy)


async def test_copy_with_a_damaged_row_is_refused(tmp_path: Path) -> None:
    made = await formed(tmp_path / "a")
    copy = copy_of(made.early).replace(b"value of key-03", b"value of key-33")
    with lost_store(made.clean) as lost, pytest.raises(StorageError):
        repair(lost, copy)


async def test_only_a_leaders_copy_may_be_ahead_of_the_log(tmp_path: Path) -> None:
    made = await formed(tmp_path / "a")
    copy = copy_of(made.clean)
    with lost_store(made.early) as lost:
        with pytest.raises(StorageError):
            repair(lost, copy, from_leader=False)
        repair(lost, copy)
    with closing(LogStorage.open(made.early / "damaged" / "log" / "raft.db")) as kept:
        assert (kept.first_index, kept.last_index) == (2, lost.log.last_index)


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("is_ahead", [False, True])
async def test_power_cut_at_any_step_keeps_the_writes_and_the_vote(
    tmp_path: Path, seed: int, *, is_ahead: bool
) -> None:
    made, rng = await formed(tmp_path / "a"), random.Random(seed)
    damaged, source = (made.early, made.clean) if is_ahead else (made.killed, made.early)
    copy = copy_of(source)
    with closing(LogStorage.open(damaged / "raft.db")) as log:
        log.save_hard_state(HardState(Term(5), MemberId(7), log.hard_state.commit))
    (zero_header if is_ahead else lose_wal)(damaged)

    for step in itertools.count(1):
        before, after, disk = tmp_path / f"{step}", tmp_path / f"{step}-cut", Disk(rng, step)
        shutil.copytree(damaged, before)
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
                repair(replace(lost, **options), copy)
            except Exception:
                if not disk.is_off:
                    raise
        disk.surviving(after)
        disk.unregister()

        with lost_store(after) as lost:
            if lost.finding:
                assert disk.is_off
                repair(lost, copy)
        life = await Life.begin(after, *made.flags)
        keys, state = life.keys(), life.storage.log.hard_state
        life.stop()
        assert (keys, state.term, state.vote) == (KEYS, 5, 7), disk.cut_in
        assert len(recorded_repairs(after)) == 1
        if not disk.is_off:
            break
    assert step > 15
    assert recorded_repairs(after)[0].action


async def start(made: Made) -> None:
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    urls = (f"--listen-client-urls={client}", f"--advertise-client-urls={client}")
    config = config_of(made.clean, *urls, f"--listen-peer-urls={peer}")
    with closing(DataDir.open(made.clean)) as directory:
        logger = open_logger(config.log)
        await found_or_join(await open_or_repair(config, directory, logger), config, logger)


async def test_start_without_a_source_is_refused_with_each_members_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_repair, "WAIT_SECONDS", 0.0)
    made = await formed(tmp_path / "a")
    peers = {0xB0B: (f"http://127.0.0.1:{free_ports(1)[0]}",)}
    change_member(made.clean, lambda note: replace(note, peers=peers))
    zero_header(made.clean)
    files = {file: file.read_bytes() for file in made.clean.glob("*.db")}
    with pytest.raises(StartupError, match=pattern(wording("store_repair.failed"))) as refusal:
        await start(made)
    assert "b0b" in str(refusal.value)
    assert files == {file: file.read_bytes() for file in made.clean.glob("*.db")}
    assert not recorded_repairs(made.clean)


async def test_repeated_damage_stops_the_repairs(tmp_path: Path) -> None:
    made = await formed(tmp_path / "a")
    for _ in range(REPAIRS_MAX):
        begin_repair(made.clean, Part.STORE, "damaged")
        end_repair(made.clean, Part.STORE, "replaced")
    zero_header(made.clean)
    with pytest.raises(StartupError, match=r"repairs\.json"):
        await start(made)


async def test_member_that_never_had_data_gets_an_empty_store(tmp_path: Path) -> None:
    config = config_of(tmp_path)
    with closing(DataDir.open(tmp_path)) as directory:
        with closing(LogStorage.open(directory.raft_path)) as log:
            log.set_identity(1, 2)
        (tmp_path / STORE).write_bytes(bytes(512))
        assert await store_repair.repair_store(config, directory, open_logger(config.log))
        assert check_start(gather(directory)) is DataDirContents.WAITING


async def test_founder_without_its_flags_does_not_become_the_sole_voter(tmp_path: Path) -> None:
    made = await formed(tmp_path / "a")
    remove_database(made.clean / STORE)
    with pytest.raises(StartupError, match="--initial-cluster"):
        await Life.begin(made.clean)
