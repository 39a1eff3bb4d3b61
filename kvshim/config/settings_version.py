"""Orders the settings that members fetch from each other, by their changes."""

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final, Self

from kvshim.config.service_variables import variables_text

VERSION_FILE: Final = Path("/etc/kvshim/settings.version")

_CHANGE: Final = re.compile(r"[0-9a-f]{16}( [a-z-]+)*")


class SettingsOrder(Enum):
    """How a member's settings relate to another's."""

    SAME = auto()
    BEHIND = auto()
    AHEAD = auto()
    APART = auto()
    """Each has a change that the other lacks."""
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class SettingsVersion:
    """The changes that `kvshim setup` has made, oldest first. Without any, it is unknown.

    Their number is the counter. It alone would let two changes on one member hide a single one on
    another.
    """

    changes: tuple[str, ...] = ()
    """Of each a digest, followed by the retention flags that the operator has passed."""

    @classmethod
    def of(cls, lines: Iterable[str]) -> Self:
        """Unknown unless all lines are valid."""
        changes = tuple(lines)
        return cls(changes if all(map(_CHANGE.fullmatch, changes)) else ())

    @classmethod
    def read(cls) -> Self:
        """This machine's. Unknown if it cannot be read."""
        try:
            return cls.of(variables_text(VERSION_FILE).splitlines())
        except OSError:
            return cls()

    @property
    def text(self) -> str:
        return "".join(f"{change}\n" for change in self.changes)

    @property
    def last_flags(self) -> set[str]:
        """The flags of the last change."""
        return self.flags_since(SettingsVersion(self.changes[:-1]))

    def after(self, change: str, flags: Iterable[str]) -> SettingsVersion:
        """The next version. The same change on two members gives the same one."""
        digest = hashlib.sha256(change.encode(errors="surrogateescape")).hexdigest()[:16]
        return SettingsVersion((*self.changes, " ".join([digest, *sorted(flags)])))

    def compared_with(self, other: SettingsVersion) -> SettingsOrder:
        if not self.changes or not other.changes:
            return SettingsOrder.UNKNOWN
        if self._not_in(other):
            return SettingsOrder.APART if other._not_in(self) else SettingsOrder.AHEAD
        return SettingsOrder.BEHIND if other._not_in(self) else SettingsOrder.SAME

    def flags_since(self, other: SettingsVersion) -> set[str]:
        """The flags of the changes that the other version lacks."""
        return {flag for change in self._not_in(other) for flag in change.split()[1:]}

    def _not_in(self, other: SettingsVersion) -> tuple[str, ...]:
        pairs = enumerate(zip(self.changes, other.changes, strict=False))
        differing = (number for number, (own, others) in pairs if own != others)
        return self.changes[next(differing, len(other.changes)) :]
