"""Notices that a move would take the cluster off its disk, as from an SSD to an SD card."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from kvshim.backup.destination.access import mount_of
from kvshim.config.service_variables import SERVICE_DATA_DIR
from kvshim.machine.kubernetes.steps import Distribution, MigrationProcedure
from kvshim.machine.services.service import is_hidden
from raft.mounts import read_mounts
from raft.paths import is_dir


def other_disk_warnings(
    found: Distribution, procedure: MigrationProcedure, data_dir: Path, how: Callable[[Path], str]
) -> list[str]:
    """None if the operator has chosen kvshim's disk. `how` says how to use a folder instead.

    Disks are told apart by the table of mounts, since each subvolume of btrfs has its own `st_dev`.
    """
    is_chosen = data_dir != SERVICE_DATA_DIR or data_dir.is_symlink() or data_dir.is_mount()
    if is_chosen or procedure.landmark is None:
        return []
    theirs = mount_of(procedure.landmark)
    if theirs.device == mount_of(data_dir).device:
        return []
    # Mounts below /var and /run may be the volumes of pods.
    others = (
        mount.point
        for mount in read_mounts()
        if mount.device == theirs.device and mount.point.parts[1:2] not in (("var",), ("run",))
    )
    point = next((each for each in (theirs.point, *others) if _suits(each, found)), None)
    advice = how(point / "kvshim") if point else "see docs/migrating.md#data-on-another-disk"
    warning = (
        f"{found.name} keeps its data on the disk at {theirs.point}, but {data_dir} is on another"
        f" one. To stay on that disk, {advice}"
    )
    return [warning]


def _suits(point: Path, found: Distribution) -> bool:
    """The service must see the folder, and the distribution's uninstaller must not delete it."""
    with suppress(OSError):
        is_inside = any(each.samefile(found.folder) for each in (point, *point.parents))
        return is_dir(point) and not is_hidden(point) and not is_inside
    return False
