"""A few real power cuts; `make power-cuts` makes hundreds."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.files import write_text_durably
from kvshim.node.front_ends.cache_store import Cache
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.options import BackendOptions
from tests.support.backup_senders import KeptLog
from tests.system.real_cuts.disk import FILE_SYSTEMS, LoopDisk, why_unavailable
from tests.system.real_cuts.moments import (
    Moment,
    all_under_load,
    first_start,
    join,
    one_at_a_time,
    overtaken_checkpoint,
    restart,
    stop,
    torn_write,
)
from tests.system.real_cuts.series import Setup, Tally, run_series

pytestmark = [pytest.mark.long, pytest.mark.timeout(400), pytest.mark.xdist_group("real cuts")]

UNDER_LOAD = (all_under_load, *[overtaken_checkpoint] * 3)
"""If checkpoints are not synced, about every second cut of the latter kind shows it."""

SERIES: dict[Setup, list[Moment]] = {
    Setup("ext4", 16, 1, by_flags=True): [first_start, *UNDER_LOAD, torn_write, stop],
    Setup("xfs", 64, 1, by_flags=False, batch_interval="5m"): [
        first_start,
        *UNDER_LOAD,
        torn_write,
        restart,
    ],
    Setup("xfs", 16, 3, by_flags=False): [first_start, join, join, all_under_load, one_at_a_time],
}


def require(file_system: str) -> None:
    if reason := why_unavailable(file_system):
        pytest.skip(reason)


@pytest.mark.parametrize(
    "setup",
    [pytest.param(setup, marks=pytest.mark.ci if "ext4" in setup else ()) for setup in SERIES],
    ids=lambda setup: "-".join(map(str, setup[:3])),
)
def test_members_start_after_power_cuts_with_every_acknowledged_write(
    tmp_path: Path, setup: Setup, seed: int
) -> None:
    require(setup.file_system)
    run_series(tmp_path, setup, str(seed), SERIES[setup], Tally())


@pytest.mark.parametrize("file_system", FILE_SYSTEMS)
def test_power_cut_loses_exactly_what_was_not_synced(tmp_path: Path, file_system: str) -> None:
    require(file_system)
    with closing(LoopDisk(tmp_path, file_system)) as disk:
        path = disk.root / "file"
        write_text_durably(path, "synced")
        with path.open("r+") as file:
            file.write("cached")
        # Other tests make mount namespaces, which keep this mount alive.
        holder = ["unshare", "--mount", "sh", "-c", "echo; read -r _"]
        with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            other.stdout.readline()
            disk.cut()
            disk.power_on()
        assert path.read_text() == "synced"


def test_front_end_rebuilds_an_invalidated_cache_after_a_power_cut(tmp_path: Path) -> None:
    require("ext4")
    with closing(LoopDisk(tmp_path, "ext4")) as disk:
        with closing(DataDir.open(disk.root)) as data_dir:
            cache = Cache.open(data_dir, BackendOptions(), 7, KeptLog(), begun=False)
            cache.store.close()
            cache.invalidate()
            disk.cut()
        disk.power_on()
        with closing(DataDir.open(disk.root)) as data_dir:
            cache = Cache.open(data_dir, BackendOptions(), 7, KeptLog(), begun=True)
            with closing(cache.store):
                assert cache.store.applied_index == 0
