"""The peer addresses that this member advertises. Event loop.

`--initial-advertise-peer-urls` gives them for a new member; later the replicated list takes
precedence, as in etcd. If the flag differs from the list, this member announces the flag's
addresses when it connects to others, so that they find it. The leader changes the list only if the
flag has changed since the last start: systemd units keep flags from long before an `etcdctl member
update`. A detected address that differs from the list is a move too.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from kvshim.base.errors import KvshimError, StartupError, StorageError
from kvshim.cluster.membership.detected_address import DetectedAddress
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.config.model import Config
from kvshim.config.url import Url, parse_url
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.member_file import change_member, read_member
from raft.transport import Announcement
from raft.transport.resolver import is_numeric

PEER_PORT: Final = 2380

_EVERYWHERE: Final = ("", "0.0.0.0", "::")


class OwnAddress:
    """The flag's addresses or the detected one, and whether the cluster lists them."""

    def __init__(self, data_dir: Path, config: Config, registry: MemberRegistry) -> None:
        """Raises `StartupError`."""
        self._data_dir = data_dir
        self._registry = registry
        given = config.advertise_peer_urls_given
        self._urls = tuple(map(str, config.initial_advertise_peer_urls)) if given else ()
        listens = config.listen_peer_urls if config.peer_urls_given else ()
        self._listens = tuple(str(url) for url in listens if url.host not in _EVERYWHERE)
        self._known = self._known_now()
        note = read_member(data_dir)
        before = note.peer_urls if note is not None else ()
        self._moved = bool(before) and bool(self._urls) and set(before) != set(self._urls)
        self._detection = DetectedAddress(data_dir, config)
        self._detected: Url | None = None
        self._was_listed = True
        self._on_members(registry.members)
        registry.listeners.append(self._on_members)

    @property
    def is_detected(self) -> bool:
        """Did kvshim choose the listed address, so that it may choose another?"""
        return self._detection.covers(sorted(self._known_now()))

    @property
    def detected_url(self) -> Url | None:
        """The latest result of `detect`; None without one, and for a configured address."""
        return self._detected if self.is_detected else None

    def detect(self) -> bool:
        """Replace a detected address that is gone. True if the others need a new announcement."""
        if not self.is_detected:
            return False
        before, was_listed = self._detected, self._was_listed
        others = (m for m in self._registry.members if m.id != self._registry.own_id)
        with suppress(StartupError, StorageError):  # the next check tries again
            found = self._detection.current(url for member in others for url in member.peer_urls)
            self._detected = found or before
        self._was_listed = not self.announcement().moved
        return self._detected != before or (was_listed and not self._was_listed)

    def choose(self, detected: Url | None) -> None:
        """Record the address that `kvshim add-node` has detected; None if it was given one.

        Raises `StartupError`, `StorageError`.
        """
        self._detection.record([] if detected is None else [detected])
        self._detected = detected

    def announcement(self) -> Announcement:
        """For `TransportOptions.announce`.

        Listed addresses are announced too: a member that was down when this one moved has an older
        list. So are those on which this member listens: that flag may be the only one that changed.
        """
        if self._moved:
            return Announcement(self._urls, moved=True)
        if (detected := self.detected_url) is not None and str(detected) not in self._known_now():
            return Announcement((str(detected),), moved=True)
        urls = dict.fromkeys((*self._urls, *self._listens, *sorted(self._known_now())))
        return Announcement(tuple(urls), moved=False)

    def _known_now(self) -> set[str]:
        own = self._registry.own
        return set(own.peer_urls) if own is not None else set()

    def _on_members(self, _members: Sequence[Member]) -> None:
        """Record the addresses once the list has changed; until then each start requests the
        change."""
        known = self._known_now()
        if self._moved and known in (self._known, set()) and known != set(self._urls):
            return
        self._moved = False
        urls = self._urls or tuple(sorted(known))
        with suppress(StartupError, StorageError):  # the next start asks again
            change_member(self._data_dir, lambda note: replace(note, peer_urls=urls))


def peer_url(address: str) -> Url:
    """Make a peer URL of HOST or HOST:PORT. Raises `KvshimError`."""
    if ":" in address and is_numeric(address):
        address = f"[{address}]"
    try:
        if not urlsplit(f"//{address}").port:
            address += f":{PEER_PORT}"
        return parse_url(f"https://{address}")
    except ValueError as error:
        raise KvshimError(f"{address!r} is not HOST or HOST:PORT: {error}") from None
