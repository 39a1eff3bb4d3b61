"""What clients have sent and seen, and whether each new answer fits it. Any thread.

Each value is sent once, each write changes one key, and a deleted key is never created again. So
revisions order all answers, and no search for a linearization is needed. `who` is the member
that has answered.
"""

import hashlib
import math
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping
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
        self.may_lack_users = False
        """A cluster has begun empty, and nobody has turned authentication on again."""
        self._safe_until: float = math.inf
        """Beyond a limit, the writes above this revision may be lost or have rivals."""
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

    def report(self, kind: Broken, who: str, text: str, revision: float = 0) -> None:
        """Fail the week, unless this is about a `revision` that may be lost."""
        if revision <= self._safe_until:
            self.violations.append(Violation(kind, f"at {time.strftime('%T')}, {who} {text}", who))

    # -- answers

    def check_value(self, who: str, key: bytes, value: bytes) -> bool:
        """Was it ever sent for this key? No limit excuses any other."""
        is_intact = self._sent.get(value) == key
        if not is_intact:
            self.report(Broken.DAMAGED, who, f"returns {key} as {value}")
        return is_intact

    def saw(self, who: str, key: bytes, version: Version) -> None:
        """A version in any answer or event."""
        revision, value = version
        with self._lock:
            if value is None:
                if self._must_exist(key):
                    created = min(self._versions[key], default=revision)
                    self.report(Broken.LOST, who, f"has deleted {key} at {revision}", created)
            elif not self.check_value(who, key, value):
                return
            elif self._puts.setdefault(revision, value) != value:
                text = f"has a second write at {revision}, of {key}"
                self.report(Broken.FORKED, who, text, revision)
            elif (first := self._revisions.setdefault(value, revision)) != revision:
                self.report(Broken.FORKED, who, f"has a write of {key} again at {revision}", first)
            self._versions[key][revision] = value
            self.revision = max(self.revision, revision)

    def wrote(self, who: str, key: bytes, version: Version, *, guard: int, floor: int) -> None:
        """An acknowledged write, which required the key to be at the revision `guard`."""
        revision = version.revision
        with self._lock:
            self.writes += 1
            if revision <= floor:
                self.report(Broken.FORKED, who, f"writes at {revision}, after {floor}", revision)
            if other := self._first_between(key, guard, revision):
                self.report(Broken.LOST, who, f"accepts the outdated guard {guard} of {key}", other)
            self.saw(who, key, version)

    def replaced(self, who: str, key: bytes, previous: Version | None, revision: int) -> None:
        """What an answer or an event gives as the version before the write at `revision`."""
        text = f"gives {previous} as {key} before {revision}"
        since = previous.revision if previous else 0
        with self._lock:
            if since >= revision:
                self.report(Broken.PREVIOUS, who, text)
            elif other := self._first_between(key, since, revision):
                self.report(Broken.PREVIOUS, who, f"{text}, not the write at {other}", other)
            elif previous:
                self.saw(who, key, previous)

    def listed(self, who: str, prefix: bytes, listing: Listing, revision: int, floor: int) -> None:
        with self._lock:
            if revision < floor:
                self.report(Broken.STALE, who, f"reads at {revision}, after {floor}", revision + 1)
            for key, version in listing.items():
                self.saw(who, key, version)
            if keys := self.outdated(prefix, listing, min(revision, self._safe_until)):
                text = f"lacks the last write of {len(keys)} keys at {revision}: {keys[:3]}"
                self.report(Broken.LOST, who, text)
            self.revision = max(self.revision, revision)

    def outdated(self, prefix: bytes, listing: Listing, revision: float) -> list[bytes]:
        """The keys of which a listing lacks a known write up to `revision`."""

        def is_outdated(key: bytes) -> bool:
            newest = max((at for at in self._versions[key] if at <= revision), default=0)
            if key in listing:
                return listing[key].revision < newest
            return newest > 0 and self._must_exist(key)

        with self._lock:
            return [key for key in self._versions if key.startswith(prefix) and is_outdated(key)]

    # -- losses

    @property
    def allows_loss(self) -> bool:
        return self._safe_until < math.inf

    def may_lose(self, *, after: int) -> None:
        """A limit is exceeded. Until `begin_again`, excuse the writes above this revision."""
        self._safe_until = min(self._safe_until, after)

    def gone(self, listing: Listing, prefix: bytes = b"") -> dict[bytes, Version]:
        """The last writes that a current listing lacks, even those that a limit excuses."""
        with self._lock:
            keys = self.outdated(prefix, listing, math.inf)
            return {key: Version(*max(self._versions[key].items())) for key in keys}

    def accept_loss(self, *, keys: Iterable[bytes] = (), after: float = math.inf) -> None:
        """Forget these keys, and all writes above a revision. No request may be under way."""
        with self._lock:
            for key in keys:
                self._versions.pop(key, None)
            if after < math.inf:
                for key, versions in self._versions.items():
                    self._versions[key] = {at: versions[at] for at in versions if at <= after}
                self._puts = {at: value for at, value in self._puts.items() if at <= after}
                self._revisions = {value: at for at, value in self._puts.items()}
                self._kept_until = dict.fromkeys(self._kept_until, 0)  # renewals are lost too
                self.revision = min(self.revision, int(after))

    def begin_again(self) -> None:
        """Accept what `may_lose` has excused, and excuse nothing more."""
        self.accept_loss(after=self._safe_until)
        self._safe_until = math.inf

    def _first_between(self, key: bytes, low: int, high: int) -> int:
        return min((at for at in self._versions[key] if low < at < high), default=0)

    def _must_exist(self, key: bytes) -> bool:
        if key not in self._kept_until:
            return True
        # Another history may not know of a lease's renewal.
        return not self.allows_loss and time.monotonic() < self._kept_until[key]
