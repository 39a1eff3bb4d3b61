"""Recognizes errors of the system that pass by themselves, and that leave all data as it was."""

import errno
from typing import Final

RETRY_SECONDS: Final = 0.5


def cannot_open_now(error: BaseException | None) -> bool:
    """Is no descriptor or task left, or is a file unreadable? A failed write or sync is neither."""
    if not isinstance(error, OSError):
        return False
    is_unreadable = error.errno == errno.EACCES and error.filename is not None
    return is_unreadable or error.errno in (errno.EMFILE, errno.ENFILE, errno.EAGAIN)
