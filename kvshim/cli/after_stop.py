"""`kvshim after-stop`: restarts a K3s whose member stays down (ADR 0074). Runs as root.

Only the timer of the drop-in runs this command, so the table of commands does not list it.
"""

from collections.abc import Sequence

from kvshim.config import UsageError
from kvshim.machine.services.after_stop import watch_member


def run(arguments: Sequence[str]) -> int:
    if arguments:
        raise UsageError("after-stop takes no arguments, and only the service runs it")
    watch_member()
    return 0
