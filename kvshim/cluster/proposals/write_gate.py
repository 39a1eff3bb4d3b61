"""Refuses clients' writes that only this process would keep, because its log was deleted.

The member's own commands, logins and alarms still pass, so that it can be read and saved.
`node.data_dir_watch` closes the gate. Event loop.
"""

from dataclasses import dataclass
from pathlib import Path

from kvshim.base.errors import Unhealthy


@dataclass(slots=True)
class WriteGate:
    """It is closed while `deleted` names files of the log."""

    deleted: tuple[Path, ...] = ()

    def check(self) -> None:
        """Raise `Unhealthy`, which clients may retry, if the gate is closed."""
        if self.deleted:
            raise Unhealthy
