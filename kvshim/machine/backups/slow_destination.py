"""Keeps commands from waiting silently for a backup destination that hangs. No event loop."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import local_paths
from kvshim.backup.destination.folder import SECONDS_MAX, folder_errors
from kvshim.base.blocking_calls import CallTimeout
from kvshim.base.threads import start_thread
from kvshim.machine.dialog import Dialog, Said
from kvshim.store.backend.disk_reserve import disk_usage

NOTE_SECONDS: Final = 10.0

NODE_SECONDS_MAX: Final = 2 * 3600.0


def require_response(dialog: Dialog, url: str) -> None:
    """Raise `DestinationError` for a folder that hangs. Call this before touching it."""
    for folder in local_paths(url):
        with folder_errors(folder):
            _wait_for(dialog, folder)


@contextmanager
def waiting_for_node(dialog: Dialog) -> Iterator[None]:
    """Print a note if the block takes long. The node has its own deadlines."""
    ended = threading.Event()

    def note() -> None:
        if not ended.wait(NOTE_SECONDS):
            dialog.say(
                "Note: still waiting for the node. `kvshim status` shows whether its backup"
                " destination responds.",
                kind=Said.ASIDE,
            )

    start_thread(note, "blocking call")
    try:
        yield
    finally:
        ended.set()


def _wait_for(dialog: Dialog, folder: Path) -> None:
    def probe() -> None:
        with suppress(OSError, ValueError):  # the command explains these
            disk_usage(folder)  # unlike `stat`, it is not answered from a cache

    thread = start_thread(probe, "backup folder")
    thread.join(NOTE_SECONDS)
    if thread.is_alive():
        dialog.say(
            f"Note: waiting up to {SECONDS_MAX:.0f} s for {folder} to respond.", kind=Said.ASIDE
        )
        thread.join(SECONDS_MAX - NOTE_SECONDS)
    if thread.is_alive():
        raise CallTimeout
