"""Temporary space for stores that are rebuilt or converted.

A command locks its folder before it writes there. So a folder with files and without a lock was
left by a command that was killed.
"""

import fcntl
import glob
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError

_ON_DISK: Final = "/var/tmp"
"""/tmp is often in memory, which the node and Kubernetes need."""
_SUFFIX: Final = ".scratch"


@contextmanager
def scratch_dir() -> Iterator[Path]:
    """A temporary folder that only this user can read, since a store holds Secrets.

    Commands turn signals into `SystemExit`, so those remove it too. Raises `KvshimError`.
    """
    try:
        folder = tempfile.TemporaryDirectory(_SUFFIX, _prefix(), _parent())
    except OSError as error:
        raise KvshimError(
            f"cannot create a temporary directory ({error.strerror or error}): set TMPDIR to a"
            " writable directory with space for a copy of the store"
        ) from error
    with ExitStack() as lock, folder as path:
        with suppress(OSError):  # on a file system without locks, `remove_leftovers` gets none
            fcntl.flock(lock.enter_context(_opened(Path(path))), fcntl.LOCK_EX)
        yield Path(path)


def remove_leftovers() -> None:
    """Remove the folders of this user's killed commands, as far as possible."""
    with suppress(OSError):
        for path in Path(_parent()).glob(f"{glob.escape(_prefix())}????????{_SUFFIX}"):
            with suppress(OSError), _opened(path) as fd:
                if os.fstat(fd).st_uid == os.geteuid() and os.listdir(fd):
                    fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    shutil.rmtree(path)


def _parent() -> str:
    on_disk = not os.environ.get("TMPDIR") and os.access(_ON_DISK, os.W_OK)
    return _ON_DISK if on_disk else tempfile.gettempdir()


def _prefix() -> str:
    """Has the host name, since a network file system may not show another machine's locks."""
    return f"kvshim-{os.uname().nodename.replace('/', '-')}-"


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield fd
    finally:
        os.close(fd)
