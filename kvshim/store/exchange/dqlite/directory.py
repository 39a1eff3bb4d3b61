"""The files in the directory of a Dqlite member. Nothing here writes to it."""

import errno
import fcntl
import hashlib
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.store.exchange.dqlite.encoding import DqliteDamage
from raft.paths import is_file

_CLOSED: Final = r"(\d{16})-(\d{16})"
_OPEN: Final = r"open-(\d+)"
_SNAPSHOT: Final = r"snapshot-(\d+)-(\d+)-\d+(?:\.meta)?"
_SET_ASIDE: Final = rf"corrupt-\d+-(?:{_CLOSED}|{_OPEN})"
_LOCK: Final = "dqlite-lock"
_ANY: Final = re.compile(f"{_CLOSED}|{_OPEN}|{_SNAPSHOT}|{_SET_ASIDE}|{_LOCK}|metadata[12]")

_FILE_BYTES_MAX: Final = 1 << 30
"""For files that are read whole. A segment has 8 MiB, or one larger transaction."""
_DISK_ERRORS: Final = (errno.EIO, errno.EBADMSG)


class ClosedSegment(NamedTuple):
    """A segment whose name has the indexes of its entries."""

    first: int
    last: int
    path: Path


class DqliteSnapshot(NamedTuple):
    """A snapshot, of whose two files one may be missing."""

    last: int
    term: int
    path: Path


class DqliteFiles:
    """A listing; each kind of file is sorted from old to new. Raises `OSError`."""

    def __init__(self, directory: Path) -> None:
        self._paths = sorted(directory.iterdir())
        self.closed = [ClosedSegment(int(n[1]), int(n[2]), p) for n, p in self._named(_CLOSED)]
        self.open = [p for _, p in sorted((int(n[1]), p) for n, p in self._named(_OPEN))]
        self.emptied = [p for p in self.open[:-1] if is_file(p) and not p.stat().st_size]
        """Open segments are allocated in turn, so only the last one can be empty by a crash."""
        self.snapshots = sorted(
            {
                DqliteSnapshot(int(name[2]), int(name[1]), path.with_suffix(""))
                for name, path in self._named(_SNAPSHOT)
            }
        )
        self.set_aside = {path: int(name[2] or 0) for name, path in self._named(_SET_ASIDE)}
        """Segments that Dqlite renamed to start without them, and their last index if known."""
        self.last_named = max(
            [0, *(f.last for f in self.closed), *(f.last for f in self.snapshots)]
        )
        """The index after which the open segments begin."""

    def _named(self, pattern: str) -> Iterator[tuple[re.Match[str], Path]]:
        for path in self._paths:
            if name := re.fullmatch(pattern, path.name):
                yield name, path


def is_dqlite_directory(path: Path) -> bool:
    """True if a file in it has one of Dqlite's names."""
    return bool(fingerprint(path))


def fingerprint(directory: Path) -> dict[str, tuple[int, int]]:
    """The size and time of Dqlite's files, which change with each write. Never raises."""
    found = {}
    with suppress(OSError):
        for path in directory.iterdir():
            if _ANY.fullmatch(path.name):
                with suppress(OSError):
                    status = path.stat()
                    found[path.name] = (status.st_size, status.st_mtime_ns)
    return found


def refuse_running(directory: Path) -> None:
    """Raise `KvshimError` if Dqlite holds its lock. Old versions have none."""
    with suppress(DqliteDamage), reading(directory / _LOCK), (directory / _LOCK).open("rb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            socket = shell(f"unix://{directory.absolute()}/kine.sock:12379")
            raise KvshimError(
                f"Dqlite is running on {directory}: stop it and try again, or import from its"
                f" socket with --from-endpoint {socket}"
            ) from None
        except OSError:  # a file system without locks
            return


def cluster_identity(directory: Path) -> str:
    """A hash of the certificate that all members share, or empty. Dqlite has no cluster id."""
    with suppress(DqliteDamage):
        if certificate := b"".join(read_file(directory / "cluster.crt").split()):
            return hashlib.sha256(certificate).hexdigest()
    return ""


def own_id(directory: Path) -> int | None:
    """The member's id, unless info.yaml is lost."""
    with suppress(DqliteDamage):
        if found := re.search(rb"(?m)^ID: *(\d{1,20})\s*$", read_file(directory / "info.yaml")):
            return int(found[1])
    return None


def read_file(path: Path) -> bytes:
    """A whole file. Raises as `reading` does."""
    with reading(path):
        if path.stat().st_size > _FILE_BYTES_MAX:
            raise DqliteDamage("too large")
        return path.read_bytes()


@contextmanager
def reading(path: Path) -> Iterator[None]:
    """Raise `DqliteDamage` for a lost file, and `KvshimError` for what the operator can fix."""
    try:
        if not is_file(path):  # opening a pipe would block
            raise DqliteDamage("no such file")
        yield
    except OSError as error:
        if error.errno in _DISK_ERRORS:
            raise DqliteDamage(error.strerror) from error
        raise unreadable(path, error) from error


def unreadable(path: Path, error: OSError) -> KvshimError:
    """The error for a file that may well be intact."""
    advice = "run the command as root" if isinstance(error, PermissionError) else "try a copy"
    return KvshimError(f"cannot read {path} ({error.strerror or error}): {advice}")
