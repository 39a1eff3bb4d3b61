"""Makes Python's file operations part of a simulated disk, so that a power cut affects them.

The production code creates, renames, removes and syncs files beside SQLite when it handles
snapshots. Within `watched`, these calls are operations of a `Disk`, at which the power may fail, if
`home` has assigned the file's directory to it. A new name, or the removal of an old one, is durable
after the next sync of the directory. All other files are unaffected.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.system.powercut.vfs import Disk, FileRecord, PowerCut, Write

_SUFFIXES = (".db", "-wal", "-journal", ".tmp", ".json")

_homes: dict[str, Disk] = {}
_real_open, _real_close = os.open, os.close
_real_rename, _real_unlink, _real_fsync = os.rename, os.unlink, os.fsync
_real_replace = os.replace
_open: dict[int, str] = {}


@contextmanager
def home(directory: Path, disk: Disk) -> Iterator[None]:
    """Assign the files in a directory to a disk, inside the block."""
    settle(directory, disk)
    try:
        yield
    finally:
        leave(directory)


def settle(directory: Path, disk: Disk) -> None:
    """The same as `home`, until `leave`."""
    _homes[str(directory)] = disk


def leave(directory: Path) -> None:
    """Detach the files in a directory from their simulated disk."""
    _homes.pop(str(directory), None)


@contextmanager
def watched() -> Iterator[None]:
    """Patch the functions of `os`, as described above. Cannot be nested."""
    patches = {"open": _os_open, "close": _os_close, "rename": _os_rename}
    patches |= {"unlink": _os_unlink, "fsync": _os_fsync, "replace": _os_replace}
    for name, function in patches.items():
        setattr(os, name, function)
    try:
        yield
    finally:
        os.open, os.close = _real_open, _real_close
        os.rename, os.unlink, os.fsync = _real_rename, _real_unlink, _real_fsync
        os.replace = _real_replace
        _open.clear()


def write_file(path: Path, data: bytes) -> None:
    """Write a new file without syncing it."""
    disk = _disk_of(str(path))
    assert disk is not None
    cut = disk.count_operation(f"write {path.name}")
    disk.records[str(path)] = FileRecord(None, [Write(0, data)])
    if cut:
        raise PowerCut("write")
    path.write_bytes(data)


def _disk_of(path: str) -> Disk | None:
    """The simulated disk of a file; None for other files."""
    return _homes.get(os.path.dirname(path)) if path.endswith(_SUFFIXES) else None


def _os_open(path: Any, flags: int, mode: int = 0o777, **rest: Any) -> int:
    name = os.fspath(path)
    disk = _disk_of(name) if isinstance(name, str) else None
    if disk is not None and flags & os.O_CREAT and not Path(name).exists():
        cut = disk.count_operation(f"make {Path(name).name}")
        disk.records[name] = FileRecord(None)
        if cut:
            raise PowerCut("open")
    fd = _real_open(path, flags, mode, **rest)
    if isinstance(name, str) and (disk is not None or name in _homes):
        _open[fd] = name
    return fd


def _os_close(fd: int) -> None:
    _open.pop(fd, None)
    _real_close(fd)


def _os_rename(old: Any, new: Any, **rest: Any) -> None:
    before, after = os.fspath(old), os.fspath(new)
    disk = _disk_of(before)
    if disk is None:
        _real_rename(old, new, **rest)
        return
    record = disk.record(before)
    cut = disk.count_operation(f"rename {Path(before).name}")
    _real_rename(old, new, **rest)
    del disk.records[before]
    disk.records[after] = record
    disk.unsynced_names[after] = before
    if cut:
        raise PowerCut("rename")


def _os_replace(old: Any, new: Any, **rest: Any) -> None:
    """Until the directory is synced, a power cut may restore the complete old file."""
    before, after = os.fspath(old), os.fspath(new)
    disk = _disk_of(before)
    if disk is None:
        _real_replace(old, new, **rest)
        return
    replaced = disk.record(after) if Path(after).exists() else None
    cut = disk.count_operation(f"replace {Path(after).name}")
    _real_replace(old, new, **rest)
    disk.records[after] = disk.records.pop(before)
    disk.unsynced_replacements[after] = replaced
    if cut:
        raise PowerCut("replace")


def _os_unlink(path: Any, **rest: Any) -> None:
    name = os.fspath(path)
    disk = _disk_of(name)
    if disk is None or not Path(name).exists():
        _real_unlink(path, **rest)
        return
    record = disk.record(name)
    cut = disk.count_operation(f"delete {Path(name).name}")
    _real_unlink(path, **rest)
    del disk.records[name]
    disk.unsynced_deletions[name] = record
    if cut:
        raise PowerCut("unlink")


def _os_fsync(fd: int) -> None:
    name = _open.get(fd)
    if name is None:
        _real_fsync(fd)
        return
    disk = _homes.get(name)
    if disk is not None:
        if disk.count_operation("sync the directory"):
            raise PowerCut("fsync")
        disk.synced_directory()
        return
    disk = _disk_of(name)
    assert disk is not None
    if disk.count_operation(f"sync {Path(name).name}"):
        raise PowerCut("fsync")
    record = disk.record(name)
    if name.endswith(".json.tmp"):  # Python writes these files, not SQLite or `write_file`
        record.pending = [Write(0, Path(name).read_bytes())]
    record.sync()
