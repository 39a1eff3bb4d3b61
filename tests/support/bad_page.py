"""One page of a file that can be neither read nor partly written, until it is overwritten whole.

`python bad_page.py FILE OFFSET ARGUMENT...` runs kvshim with it.
"""

import errno
import os
import sys
from importlib.metadata import entry_points
from pathlib import Path

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


class BadPage:
    """Replacements for `os.pread` and `os.pwrite`."""

    def __init__(self, file: Path, offset: int) -> None:
        self._stat = file.stat()
        self._start = offset - offset % PAGE_BYTES
        self._end = min(self._start + PAGE_BYTES, self._stat.st_size)
        self._pread, self._pwrite = os.pread, os.pwrite
        self.is_bad = True

    def pread(self, fd: int, size: int, offset: int) -> bytes:
        if self._is_hit(fd, size, offset):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return self._pread(fd, size, offset)

    def pwrite(self, fd: int, data: bytes, offset: int) -> int:
        if self._is_hit(fd, len(data), offset):
            if offset > self._start or offset + len(data) < self._end:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            self.is_bad = False
        return self._pwrite(fd, data, offset)

    def _is_hit(self, fd: int, size: int, offset: int) -> bool:
        overlaps = offset < self._end and self._start < offset + size
        return self.is_bad and overlaps and os.path.samestat(os.fstat(fd), self._stat)


if __name__ == "__main__":
    del sys.path[0]  # this folder
    page = BadPage(Path(sys.argv.pop(1)), int(sys.argv.pop(1)))
    os.pread, os.pwrite = page.pread, page.pwrite
    sys.exit(entry_points(group="console_scripts")["kvshim"].load()())
