"""Keeps the addresses of members with names across a restart. Event loop."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import StartupError, StorageError
from kvshim.base.periodic import run_periodically
from kvshim.store.backend.member_file import change_member, read_member
from raft.interface import MemberId
from raft.transport.whereabouts import Whereabouts

RECORD_SECONDS: Final = 5.0


class PeerHosts:
    """Without them, two members that restart while DNS is down would not find each other."""

    def __init__(
        self, data_dir: Path, whereabouts: Whereabouts, members: Callable[[], Iterable[int]]
    ) -> None:
        """Raises `StartupError`."""
        self._data_dir = data_dir
        self._whereabouts = whereabouts
        self._members = members
        note = read_member(data_dir)
        self._recorded = note.peer_hosts if note is not None else {}
        whereabouts.recall(self._recorded)

    async def run(self) -> None:
        """Record each change, until cancelled."""
        await run_periodically(self.record, RECORD_SECONDS)

    async def record(self) -> None:
        """Write `member.json` if an address has changed."""
        hosts = {
            member: host
            for member in self._members()
            if (host := self._whereabouts.last_good(MemberId(member)) or self._recorded.get(member))
        }
        if hosts != self._recorded:
            with suppress(StartupError, StorageError):  # the next call tries again
                await asyncio.to_thread(
                    change_member, self._data_dir, lambda note: replace(note, peer_hosts=hosts)
                )
                self._recorded = hosts
