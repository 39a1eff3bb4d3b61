"""Starts threads so that a refusal by the system leaves nothing half done. Any thread."""

import errno
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

_NO_THREAD: Final = "cannot start a thread: a limit on tasks or memory is reached"


def start_thread(work: Callable[[], object], name: str) -> threading.Thread:
    """Run `work` on a new daemon thread. Raises `OSError`."""
    thread = threading.Thread(target=work, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, _NO_THREAD) from error
    return thread


def start_pool(
    size: int, name: str, initializer: Callable[[], object] | None = None
) -> ThreadPoolExecutor:
    """A pool whose threads all run, so that it accepts work during a shortage. Raises `OSError`.

    A pool that starts threads on demand raises an error from `submit`, and still runs the job.
    """
    from concurrent.futures import ThreadPoolExecutor  # slow to import, and commands need none

    pool = ThreadPoolExecutor(size, name, initializer)
    all_started = threading.Event()
    try:
        for _ in range(size):
            pool.submit(all_started.wait)  # a pool grows only while all its threads are busy
    except RuntimeError as error:
        pool.shutdown(wait=False)
        raise OSError(errno.EAGAIN, _NO_THREAD) from error
    finally:
        all_started.set()
    return pool
