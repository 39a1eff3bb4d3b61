"""Peer addresses that kvshim chose itself, and may therefore choose again (ADR 0054).

`member.json` records each of them. Any other address was configured, or chosen by a version that
kept no record, and is never replaced. Only numeric addresses are used, so nothing waits for DNS.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

from kvshim.config import Config, Url
from kvshim.config.own_host import is_gone, is_numeric, own_host, source_host
from kvshim.config.url import parse_url
from kvshim.store.backend.member_file import change_member, read_member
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

    def current(self, peer_urls: Iterable[str]) -> Url | None:
        """The oldest recorded address that the machine has, or else a new one, which is recorded.

        None without a record, and while the machine has no network. Raises as `record` does.
        """
        if not self._urls:
            return None
        for url in self._urls:
            if not is_gone(url.host):
                return url
        peers = [url.host for url in _parsed(peer_urls) if is_numeric(url.host)]
        for host in (*map(source_host, peers), own_host()):
            if host is not None and _is_routable(host):
                url = replace(self._urls[0], host=host)
                self.record([*self._urls, url])
                return url
        return None


def _is_routable(host: str) -> bool:
    """A machine that still waits for DHCP may have a link-local address."""
    address = ip_address(host)
    return not (address.is_loopback or address.is_link_local or address.is_unspecified)


def _parsed(urls: Iterable[str]) -> Iterator[Url]:
    for url in urls:
        with suppress(ValueError):
            yield parse_url(url)
