"""Two hundred power cuts at random moments lose no acknowledged write.

The node's storage (log, backend, store) runs on a simulated disk. `vfs` describes what the disk
loses, `member` what runs. The last five tests remove one safeguard each and must find a loss, to
prove that the harness would notice one.
"""

import time
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from unittest.mock import patch

import pytest

from kvshim.base.errors import CorruptStore, StartupError
from kvshim.store.backend.checkpointer import Checkpointer
from kvshim.store.mvcc import compaction
from raft.interface import LogError
from raft.storage.extents import EntriesDamaged
from tests.support.seeds import seeds
from tests.support.waiting import Errors
from tests.system.powercut.member import CarelessMachine, Life, Lost, Machine, MarksBehind
from tests.system.powercut.vfs import DiskEntryFile, synchronous_replaced

pytestmark = [pytest.mark.long, pytest.mark.ci]

CUTS = 200
CUTS_A_LIFE = 4
LOSSES_ENOUGH = 3
SYNCHRONOUS_OFF, SYNCHRONOUS_NORMAL = 0, 1


@pytest.fixture(autouse=True)
def stopped_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clocks end transactions and compaction slices, so a busy machine would move the cuts."""
    for clock in ("monotonic", "perf_counter"):
        monkeypatch.setattr(time, clock, lambda: 1000.0)


@pytest.mark.tiny_limits
@pytest.mark.seeded
def test_power_cuts_lose_no_acknowledged_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    monkeypatch.setattr(compaction, "_DELETE_ROWS", 4)  # so that cuts interrupt compactions
    hit: list[tuple[str, str]] = []
    for seed in seeds(CUTS // CUTS_A_LIFE):
        life = Life(seed, tmp_path)
        try:
            life.live(CUTS_A_LIFE)
        except Exception as error:
            error.add_note(f"seed {seed}, cuts so far {life.hit}")
            raise
        hit += life.hit

    assert len(hit) == CUTS
    phases = {phase for phase, _ in hit}
    assert phases >= {
        "start",
        "write",
        "apply",
        "log cut",
        "compaction",
        "checkpoint raft.db",
        "checkpoint kv.db",
    }
    operations = {operation for _, operation in hit}
    assert operations >= {
        "write raft.db-wal",
        "sync raft.db-wal",
        "write raft.db",
        "write raft.db-entries",
        "sync raft.db-entries",
        "write kv-1.db-wal",
        "write kv-1.db",
    }


@pytest.mark.parametrize(
    ("sabotage", "machine_type", "found_as"),
    [
        pytest.param(
            synchronous_replaced("kv-1.db", SYNCHRONOUS_OFF),
            Machine,
            (Lost, CorruptStore, LogError),
            id="kv.db OFF",
        ),
        pytest.param(
            synchronous_replaced("raft.db", SYNCHRONOUS_NORMAL), Machine, Lost, id="raft.db NORMAL"
        ),
        pytest.param(
            patch.object(DiskEntryFile, "sync", lambda _: None),
            Machine,
            (Lost, EntriesDamaged),
            id="no fdatasync",
        ),
        pytest.param(
            patch.object(Checkpointer, "_sync_database", lambda _: None),
            Machine,
            MarksBehind,
            id="marks move after a checkpoint that was not synced",
        ),
        # The start finds a store that is older than the log's first entry.
        pytest.param(nullcontext(), CarelessMachine, LogError, id="log cut at the applied index"),
    ],
)
def test_power_cuts_without_a_safeguard_lose_writes(
    tmp_path: Path,
    sabotage: AbstractContextManager[None],
    machine_type: type[Machine],
    found_as: Errors,
) -> None:
    losses = 0
    with sabotage:
        for seed in range(CUTS // CUTS_A_LIFE):
            try:
                Life(seed, tmp_path, machine_type).live(CUTS_A_LIFE)
            except found_as:
                losses += 1
                if losses == LOSSES_ENOUGH:
                    return
            except (StartupError, LogError) as error:  # a refused start, which is not this loss
                print(f"seed {seed}: {error}".splitlines()[0])
    raise AssertionError(f"only {losses} losses: the harness does not notice")
