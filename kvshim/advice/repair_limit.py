"""Says why an automatic repair may not begin, and how to allow it. Any thread."""

import os
from pathlib import Path

from kvshim.advice.detection import own_machine
from kvshim.store.backend.repairs import (
    RECORD_NAME,
    REPAIR_DAYS,
    REPAIRS_MAX,
    Part,
    has_reached_limit,
)


def repair_obstacle(data_dir: Path, part: Part, *, enabled: bool) -> str:
    """Why `part` may not be repaired automatically; empty if it may. `enabled` is --self-repair."""
    if not enabled:
        return "automatic repairs are turned off by --self-repair=false"
    if not has_reached_limit(data_dir, part):
        return ""
    forget = own_machine(data_dir).remove_file(str(data_dir.absolute() / RECORD_NAME))
    return (
        f"automatic repairs have stopped after {REPAIRS_MAX} in {REPAIR_DAYS} days: replace the "
        f"disk of {data_dir}{_device(data_dir)}, or allow more repairs with `{forget}`"
    )


def _device(directory: Path) -> str:
    """The directory's block device, such as " (/dev/sda1)"; empty if the system does not say."""
    try:
        number = directory.stat().st_dev
        link = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")
        return f" (/dev/{link.readlink().name})"
    except OSError:
        return ""
