"""Limits the threads and processes that were abandoned on a file system that hangs. Any thread.

Work that hangs on a mount never ends once that mount has been replaced, so it is counted for each
mount. Only Linux lists its mounts; elsewhere the count stays until the work ends.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from raft.mounts import read_mounts

HANGING_MAX: Final = 4

_LINKS_MAX: Final = 40

type IsRunning = Callable[[], bool]
type Abandon = Callable[[IsRunning], None]


class HungWork:
    """The abandoned work of one kind on `paths`."""

    def __init__(self, paths: Sequence[Path] = ()) -> None:
        self._paths: list[Path] = []
        with suppress(OSError):  # the working directory is gone
            self._paths = [Path(os.path.abspath(path)) for path in paths]
        self._last_read: frozenset[int] = frozenset()
        self._mounts = self.mounts()
        self._abandoned: set[IsRunning] = set()

    def admit(self) -> Abandon | None:
        """None if too much work hangs. Otherwise call the result if the new work is abandoned."""
        self._abandoned -= {is_running for is_running in list(self._abandoned) if not is_running()}
        if len(self._abandoned) >= HANGING_MAX:
            mounts = self.mounts()
            if mounts == self._mounts:
                return None
            self._mounts, self._abandoned = mounts, set()
        return self._abandoned.add

    def mounts(self) -> frozenset[int]:
        """The ids of the mounts on the way to the paths. Does not touch them."""
        try:
            mounts = read_mounts() if self._paths else []
        except OSError:
            return self._last_read
        places = [place for path in self._paths for place in list(_places(path))]
        folders = {folder for place in places for folder in (place, *place.parents)}
        self._last_read = frozenset(mount.id for mount in mounts if mount.point in folders)
        return self._last_read

    def follow_links(self) -> None:
        """Once work hangs, find the mounts that symbolic links lead to. This may hang too."""
        if not self._abandoned:
            return
        for path in self._paths:
            place = path
            for _ in range(_LINKS_MAX):
                link = next(filter(os.path.islink, [*reversed(place.parents), place]), None)
                if link is None:
                    break
                target = link.parent / link.readlink() / place.relative_to(link)
                place = Path(os.path.normpath(target))
                _places(path).add(place)


@cache
def hung_work(_kind: str, *paths: Path) -> HungWork:
    """The process's one count for this kind of work on these paths."""
    return HungWork(paths)


@cache
def _places(path: Path) -> set[Path]:
    """The path, and where its symbolic links have led."""
    return {path}
