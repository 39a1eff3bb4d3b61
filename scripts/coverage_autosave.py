"""A plugin for coverage.py that saves a process's lines every second, for `make coverage`.

coverage.py saves when a process exits, but tests end many nodes with SIGKILL. With this plugin
such a node loses only the lines that it first ran in its last second.
"""

import os
import signal
import threading
import time
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

from coverage import Coverage, CoverageData, CoverageException

SAVE_SECONDS = 1.0


def coverage_init(_registry: object, _options: object) -> None:
    """Called by coverage.py in every process that it measures."""
    # The thread inherits this mask, so it never takes a signal that is meant for the program.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    threading.Thread(target=_save_periodically, name="coverage", daemon=True).start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _save_periodically() -> None:
    name, saved = uuid4().hex, 0
    while True:
        time.sleep(SAVE_SECONDS)
        if (coverage := Coverage.current()) is None or coverage._collector is None:
            continue
        # Not `Coverage.save`, which drops the lines that other threads run while it writes.
        lines = {file: ran.copy() for file, ran in coverage._collector.data.copy().items()}
        if (total := sum(map(len, lines.values()))) != saved:
            with suppress(OSError, CoverageException):  # some tests forbid a node to write
                _save(lines, Path(f"{coverage.get_option('run:data_file')}.{name}"))
                saved = total


def _save(lines: dict[str, set[int]], file: Path) -> None:
    """Replace the file atomically, so that a kill never leaves half of one."""
    draft = file.with_name(f"draft-{file.name}")
    data = CoverageData(draft)
    data.add_lines(lines)
    data.close()
    os.replace(draft, file)
