"""The count, the size and the age of a group of keys."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime

from kvshim.inspection.kubernetes.values import Decoder
from kvshim.inspection.source import KeyInfo, State


@dataclass(slots=True)
class KeyTally:
    keys: int = 0
    size: int = 0
    oldest: KeyInfo | None = None
    newest: KeyInfo | None = None

    def add(self, entry: KeyInfo) -> None:
        self.keys += 1
        self.size += entry.size
        if self.oldest is None or entry.create_revision < self.oldest.create_revision:
            self.oldest = entry
        if self.newest is None or entry.create_revision > self.newest.create_revision:
            self.newest = entry


@dataclass(frozen=True, slots=True)
class Ages:
    """Reads an object's creation time, or else the time of the revision that created its key."""

    state: State
    decoder: Decoder
    time_ms_of: Callable[[int], int | None]

    def seconds(self, entry: KeyInfo | None) -> int | None:
        """None if the age is unknown."""
        if entry is None:
            return None
        stored = self.state.value(entry.revision, entry.sub)
        text = self.decoder.field(entry.key, stored, "metadata.creationTimestamp")
        try:
            created = datetime.fromisoformat(text).timestamp()
        except TypeError, ValueError, OverflowError:
            if (time_ms := self.time_ms_of(entry.create_revision)) is None:
                return None
            created = time_ms / 1000
        return max(0, int(time.time() - created))
