"""Free pages stay in the file while the next cycles need them, and the disk does not."""

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

from kvshim.cluster.upkeep.free_pages import (
    SLACK_BYTES_MIN,
    UNUSED_CHECKS,
    FreePages,
    return_free_pages,
)
from kvshim.store.backend.backend import Sizes
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.hooks import NO_HOOKS
from tests.store.exchange.support import change, compact, open_store

MIB = 1 << 20
LARGE_DISK = DiskUsage(1 << 36, 1 << 37)
CYCLE = [200 + second // 5 for second in range(300)]
"""MiB in use at each check between two compactions."""


def file_sizes(
    size: int, in_use: list[int], disk: DiskUsage = LARGE_DISK, quota: int = -1
) -> list[int]:
    """The file's size after each check, in MiB like the arguments."""
    pages, sizes = FreePages(quota * MIB), []
    for used in in_use:
        size = max(size, used)
        kept = pages.check(Sizes(size * MIB, used * MIB, (size - used) * MIB, 0), disk)
        size = min(size, used + kept // MIB)
        sizes.append(size)
    return sizes


def test_file_of_steady_cluster_keeps_its_size() -> None:
    assert set(file_sizes(260, CYCLE * 36)) == {260}


def test_space_that_stays_unused_returns_after_an_hour() -> None:
    sizes = file_sizes(390, CYCLE * 36)
    assert sizes[UNUSED_CHECKS - 2] == 390
    assert set(sizes[UNUSED_CHECKS:]) == {259 + 12}


def test_space_that_would_raise_the_fragmentation_alert_returns_at_once() -> None:
    assert file_sizes(1000, [200, 10]) == [400, 110]


def test_space_that_would_raise_the_quota_alert_returns_at_once() -> None:
    assert file_sizes(1000, [930, 600], quota=1000) == [940, 900]


def test_space_that_a_backup_needs_returns_at_once() -> None:
    assert file_sizes(390, [200], DiskUsage(800 * MIB, 1 << 34)) == [210]


async def test_nearly_full_disk_gets_space_back_without_a_write(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv.db")
    change(store, (b"k", bytes(3 * MIB)))
    compact(store, change(store, (b"k", b"")))
    while store.run_upkeep():
        pass
    assert store.backend.sizes().free_bytes > 2 * MIB
    woken = asyncio.Event()
    store.set_hooks(replace(NO_HOOKS, on_upkeep_due=woken.set))
    disk = SimpleNamespace(usage=DiskUsage(MIB, 1 << 34))
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        task = tasks.create_task(return_free_pages(store, disk, -1))
        await woken.wait()
        while store.run_upkeep():
            pass
        task.cancel()
    assert store.backend.sizes().free_bytes <= SLACK_BYTES_MIN
    store.close()
