"""Peer addresses that kvshim chose itself, and may therefore choose again.

`member.json` records each of them. Any other address was configured, or chosen by a version that
kept no record, and is never replaced. Only numeric addresses are used, so nothing waits for DNS.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

from kvshim.config.model import Config
from kvshim.config.own_host import is_gone, own_host, source_host
from kvshim.config.url import Url, parse_url
from kvshim.store.backend.member_file import change_member, read_member
from raft.transport.resolver import is_numeric
from raft.transport.sockets import WILDCARDS


def flags_name_host(config: Config) -> bool:
    """Do the peer flags say at which host this member is reached?"""
    listens = config.listen_peer_urls if config.peer_urls_given else ()
    return config.advertise_peer_urls_given or any(url.host not in WILDCARDS for url in listens)


class DetectedAddress:
    """The record of one data directory."""

    def __init__(self, data_dir: Path, config: Config) -> None:
        """Raises `StartupError`."""
        self._data_dir = data_dir
        note = read_member(data_dir)
        self._urls: list[Url] = []
        if note is not None and not flags_name_host(config):
            self._urls = list(_parsed(note.detected_peer_urls))

    def covers(self, listed: Sequence[str]) -> bool:
        """Was this member's listed address detected? A new member may not list itself yet."""
        return bool(self._urls) and all(url in self._urls for url in _parsed(listed))

    def record(self, urls: Sequence[Url]) -> None:
        """Replace the record. Raises `StartupError`, `StorageError`."""
        texts = tuple(map(str, urls))
        change_member(self._data_dir, lambda note: replace(note, detected_peer_urls=texts))
        self._urls = list(urls)

    def current(self, peer_urls: Iterable[str] | None) -> Url | None:
        """The first recorded address if the machine has it, or else one that leads to a member.

        A replacement is recorded, and kept while a route uses it: it may belong to a fallback
        uplink. If `peer_urls` is None, for unknown, it is kept while the machine has it.
        None without a record, and while the machine has no network. Raises as `record` does.
        """
        if not self._urls:
            return None
        first, *replacements = self._urls
        if not is_gone(first.host):
            return first
        sources = _sources(peer_urls or (), first.host)
        keeps_any = peer_urls is None or not sources
        kept = (
            url
            for url in reversed(replacements)
            if url.host in sources or (keeps_any and not is_gone(url.host))
        )
        chosen = next(kept, replace(first, host=sources[0]) if sources else None)
        if chosen is not None and chosen != self._urls[-1]:
            self.record([first, *(url for url in replacements if url != chosen), chosen])
        return chosen


def _sources(peer_urls: Iterable[str], old_host: str) -> list[str]:
    """This machine's addresses on its routes to the members, or else on its default route."""
    hosts = (source_host(url.host) for url in _parsed(peer_urls) if is_numeric(url.host))
    to_members = [host for host in hosts if host is not None and _is_routable(host)]
    default = own_host()
    awaits_dhcp = ":" in default and ":" not in old_host  # IPv6 is often up first
    return to_members or ([default] if _is_routable(default) and not awaits_dhcp else [])


def _is_routable(host: str) -> bool:
    """A machine that still waits for DHCP may have a link-local address."""
    address = ip_address(host)
    return not (address.is_loopback or address.is_link_local or address.is_unspecified)


def _parsed(urls: Iterable[str]) -> Iterator[Url]:
    for url in urls:
        with suppress(ValueError):
            yield parse_url(url)
