"""The addresses of the names at which this member listens. Event loop."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import StartupError, StorageError
from kvshim.config.own_host import is_gone
from kvshim.config.url import Url
from kvshim.store.backend.member_file import change_member, read_member
from raft.transport.resolver import Resolver, is_name

_LOOKUP_SECONDS: Final = 1.0


class OwnNames:
    """`member.json` keeps them, so that a start needs no name server."""

    def __init__(self, data_dir: Path) -> None:
        """Raises `StartupError`."""
        note = read_member(data_dir)
        self._data_dir = data_dir
        recorded = note.own_names if note is not None else {}
        self._hosts = {name: host for name, host in recorded.items() if not is_gone(host)}
        self._confirmed: set[str] = set()
        self._resolver = Resolver()

    def at(self, url: Url) -> Url:
        """The URL with the address of its name, if that is known."""
        return replace(url, host=self._hosts.get(url.host, url.host))

    def keep(self, name: str, host: str) -> None:
        """Record the address of a name."""
        if is_name(name) and self._hosts.get(name) != host:
            self._hosts[name] = host
            with suppress(StartupError, StorageError):  # the next start then needs DNS
                change_member(self._data_dir, lambda note: replace(note, own_names={**self._hosts}))

    async def leads_here(self, host: str) -> bool:
        """Has this machine the address? A name is looked up once, and while its address is gone."""
        if not is_name(host):
            return not is_gone(host)
        if host not in self._confirmed or is_gone(self._hosts[host]):
            with suppress(OSError, ValueError):
                found = await self._resolver.find(host, _LOOKUP_SECONDS)
                if own := [each for each in found if not is_gone(each)]:
                    self.keep(host, min(own, key=lambda each: ":" in each))  # as `listen_tcp`
                    self._confirmed.add(host)
        return host in self._hosts and not is_gone(self._hosts[host])
