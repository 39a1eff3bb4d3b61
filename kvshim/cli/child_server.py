"""A node that exits with its parent process. `kvshim.testing` runs its servers this way.

`python -m kvshim.cli.child_server PID DIRECTORY [flags]`: when the process PID is gone, for
whatever reason, the node stops and the directory is removed.
"""

import os
import shutil
import signal
import sys
import threading
import time
from typing import Final

from kvshim.cli.main import main
from kvshim.cli.signal_exit import exit_on_signals

_POLL_SECONDS: Final = 0.2
_STOP_SECONDS_MAX: Final = 5.0


def run() -> int:
    parent, directory, *flags = sys.argv[1:]
    sys.argv[1:] = flags
    exit_on_signals(0)  # until the node installs handlers of its own
    watch = threading.Thread(target=_exit_with_parent, args=(int(parent), directory), daemon=True)
    watch.start()
    try:
        return main()
    finally:
        if os.getppid() != int(parent):
            shutil.rmtree(directory, ignore_errors=True)


def _exit_with_parent(parent: int, directory: str) -> None:
    """Poll the parent's pid. A pipe would stay open in processes that the parent forked."""
    while os.getppid() == parent:
        time.sleep(_POLL_SECONDS)
    # Remove it before the signal too: a node that backs up to an object store calls `os._exit`.
    shutil.rmtree(directory, ignore_errors=True)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(_STOP_SECONDS_MAX)
    shutil.rmtree(directory, ignore_errors=True)
    os._exit(1)


if __name__ == "__main__":
    sys.exit(run())
