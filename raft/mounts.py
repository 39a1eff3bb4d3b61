"""Linux's table of mounts (proc_pid_mountinfo(5)). Any thread.

Reading it touches no mount, so a share that hangs does not block it.
"""

import os
import re
from pathlib import Path
from typing import Final, NamedTuple

MOUNTINFO: Final = Path("/proc/self/mountinfo")


class Mount(NamedTuple):
    id: int
    device: int
    """As `st_dev`."""
    point: Path
    kind: str
    source: str
    options: tuple[str, ...]
    """Of the mount, then of its file system. These and the source may hold a password."""


def read_mounts() -> list[Mount]:
    """All mounts, each after those that it covers. Raises `OSError`, as on other systems."""
    return [_mount(line) for line in MOUNTINFO.read_bytes().split(b"\n") if line]


def _mount(line: bytes) -> Mount:
    fields = list(map(_unescaped, line.split(b" ")))
    number, _, device, _, point, options = fields[:6]
    kind, source, more_options = fields[fields.index("-", 6) + 1 :][:3]
    major, minor = map(int, device.split(":"))
    all_options = tuple(f"{options},{more_options}".split(","))
    return Mount(int(number), os.makedev(major, minor), Path(point), kind, source, all_options)


def _unescaped(field: bytes) -> str:
    """The kernel writes white space and backslashes as octal escapes."""
    return os.fsdecode(re.sub(rb"\\([0-3][0-7]{2})", lambda code: bytes([int(code[1], 8)]), field))
