"""What clients have sent and seen, and whether each new answer fits it. Any thread.

Each value is sent once, each write changes one key, and a deleted key is never created again. So
revisions order all answers, and no search for a linearization is needed.
"""

from __future__ import annotations

import hashlib
import math
import threading
import time
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

from tests.system.weeks.verdicts import Broken, Violation


class Version(NamedTuple):
    revision: int
    value: bytes | None
    """None for a deletion."""


Listing = Mapping[bytes, Version]


class Ledger:
    def __init__(self) -> None:
        self.violations: list[Violation] = []
        self.revision = 0
        """The highest that any client has seen. Read it before a request, as that one's `floor`."""
        self.writes = 0
        self.allows_loss = False
        """Beyond a limit, only damaged values count."""
        self._sent: dict[bytes, bytes] = {}
        self._versions: dict[bytes, dict[int, bytes | None]] = defaultdict(dict)
        self._puts: dict[int, bytes] = {}
        self._revisions: dict[bytes, int] = {}
        self._kept_until: dict[bytes, float] = {}
        self._lock = threading.RLock()

    def new_value(self, key: bytes) -> bytes:
        with self._lock:
            serial = b"value-%06d-" % len(self._sent)
            value = serial + hashlib.shake_128(serial).hexdigest(60).encode()
            self._sent[value] = key
            return value

    def key_of(self, value: bytes) -> bytes:
        return self._sent.get(value, b"")

    def may_vanish(self, key: bytes, moment: float) -> None:
        """A deletion is about to be sent, or the key's lease lasts at least until then."""
        self._kept_until[key] = moment

    def saw(self, who: str, key: bytes, version: Version) -> None:
        """A version in any answer or event."""
        revision, value = version
        with self._lock:
            if value is None:
                if self._must_exist(key):
                    self._report(Broken.LOST, f"{who} has deleted {key} at {revision}")
            elif self._sent.get(value) != key:
                self._report(Broken.DAMAGED, f"{who} returns {key} as {value}")
                return
            elif self._puts.setdefault(revision, value) != value:
                self._report(Broken.FORKED, f"{who} has a second write at {revision}, of {key}")
            elif self._revisions.setdefault(value, revision) != revision:
                self._report(Broken.FORKED, f"{who} has a write of {key} again at {revision}")
            self._versions[key][revision] = value
            self.revision = max(self.revision, revision)

    def wrote(self, who: str, key: bytes, version: Version, *, guard: int, floor: int) -> None:
        """An acknowledged write, which required the key to be at the revision `guard`."""
        with self._lock:
            self.writes += 1
            if version.revision <= floor:
                self._report(Broken.FORKED, f"{who} writes at {version.revision}, after {floor}")
            if any(guard < other < version.revision for other in self._versions[key]):
                self._report(Broken.LOST, f"{who} accepts the outdated guard {guard} of {key}")
            self.saw(who, key, version)

    def listed(self, who: str, prefix: bytes, listing: Listing, revision: int, floor: int) -> None:
        with self._lock:
            if revision < floor:
                self._report(Broken.STALE, f"{who} reads at {revision}, after {floor}")
            for key, version in listing.items():
                self.saw(who, key, version)
            if keys := self.outdated(prefix, listing, revision):
                text = f"{who} lacks the last write of {len(keys)} keys at {revision}: {keys[:3]}"
                self._report(Broken.LOST, text)
            self.revision = max(self.revision, revision)

    def outdated(self, prefix: bytes, listing: Listing, revision: int) -> list[bytes]:
        """The keys of which a listing lacks a known write."""

        def is_outdated(key: bytes) -> bool:
            newest = max((at for at in self._versions[key] if at <= revision), default=0)
            if key in listing:
                return listing[key].revision < newest
            return newest > 0 and self._must_exist(key)

        with self._lock:
            return [key for key in self._versions if key.startswith(prefix) and is_outdated(key)]

    def begin_again(self) -> None:
        """Accept a loss. No request may be under way."""
        with self._lock:
            self._versions.clear()
            self._puts.clear()
            self._revisions.clear()
            self.revision, self.allows_loss = 0, False

    def _must_exist(self, key: bytes) -> bool:
        return time.monotonic() < self._kept_until.get(key, math.inf)

    def _report(self, kind: Broken, text: str) -> None:
        if kind is Broken.DAMAGED or not self.allows_loss:
            self.violations.append(Violation(kind, f"at {time.strftime('%T')}, {text}"))
