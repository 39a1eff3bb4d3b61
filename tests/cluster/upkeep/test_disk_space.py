"""Free space on the disk: one warning for the operator, and a reserve to start again."""

from pathlib import Path

from kvshim.cluster.upkeep.disk_space import CRITICAL_BYTES, NEARLY_FULL_BYTES, DiskSpace
from kvshim.logs import LogEvent
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.disk_reserve import DiskUsage

DISK_BYTES = 1 << 40


class FakeDisk:
    """A disk with `free` bytes, and a logger that records warnings."""

    def __init__(self, directory: Path) -> None:
        self.free = DISK_BYTES
        self.warnings: list[tuple[str, dict[str, object]]] = []
        self.disk = DiskSpace(directory, self, lambda: DiskUsage(self.free, DISK_BYTES))  # type: ignore[arg-type]

    def warn(self, event: str, **fields: object) -> None:
        self.warnings.append((event, fields))


def test_disk_space_warns_once_while_the_disk_is_nearly_full(tmp_path: Path) -> None:
    fake = FakeDisk(tmp_path)
    assert not fake.disk.check()
    fake.free = NEARLY_FULL_BYTES - 1
    for _ in range(3):
        assert fake.disk.check()
    assert fake.warnings == [(LogEvent.DISK_NEARLY_FULL, {"free_bytes": NEARLY_FULL_BYTES - 1})]
    assert not fake.disk.is_critical
    fake.free = CRITICAL_BYTES - 1
    fake.disk.check()
    assert fake.disk.is_critical
    fake.free = NEARLY_FULL_BYTES
    fake.disk.check()
    assert not fake.disk.is_critical
    assert len(fake.warnings) == 1


def test_disk_reserve_that_a_crash_left_empty_is_filled(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(DISK_BYTES, DISK_BYTES))
    kept = tmp_path / disk_reserve.RESERVE_NAME
    kept.touch()
    assert disk_reserve.create_if_missing(tmp_path)
    assert kept.stat().st_blocks * 512 >= disk_reserve.RESERVE_BYTES


def test_disk_reserve_is_freed_only_on_a_full_disk(tmp_path: Path, monkeypatch) -> None:
    free = DISK_BYTES
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(free, DISK_BYTES))
    kept = tmp_path / disk_reserve.RESERVE_NAME
    assert disk_reserve.create_if_missing(tmp_path)
    assert kept.stat().st_blocks * 512 >= disk_reserve.RESERVE_BYTES
    assert kept.stat().st_mode & 0o777 == 0o600
    disk_reserve.release_if_full(tmp_path)
    assert kept.exists()
    free = disk_reserve.RESERVE_BYTES - 1
    disk_reserve.release_if_full(tmp_path)
    assert not kept.exists()
    assert not disk_reserve.create_if_missing(tmp_path)
    assert not kept.exists()
