"""One member that runs twice, because its data directory was copied to a second machine.

The transport decides which of the two processes this member talks to (`raft.transport.runs`), and
refuses the other one. This member reports it in its log and in `kvshim status`, and warns the
accepted process that a copy of it was started. The refused process exits. Its directory is out of
date from then on: votes and acknowledgements from it could lose acknowledged writes. So it never
starts again, even if the first machine is gone. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import MemberRetired
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.logs import LogEvent, Logger
from kvshim.store.backend.member_file import change_member, read_member
from raft.interface import LogError
from raft.transport import CallRefused

SHOWN_SECONDS: Final = 600.0
"""How long `kvshim status` shows it. The second process exits immediately."""

ADDRESS_CHARACTERS_MAX: Final = 300

NotifyMember = Callable[[int, str], Awaitable[None]]
"""Tells a member that a second process runs on a copy of its data, at this address.

Raises `OSError`, `CallRefused`, `LogError`.
"""


@dataclass(frozen=True, slots=True)
class SeenTwice:
    """Where a member runs, and where the process with a copy of its data was seen, and when."""

    first: str
    second: str
    at: float


def refuse_copy(data_dir: Path) -> None:
    """Raise `MemberRetired` if the member has continued elsewhere, on a copy of this directory."""
    note = read_member(data_dir)
    if note is not None and note.overtaken:
        raise _retired(data_dir, note.member_id)


def _retired(data_dir: Path, member_id: int) -> MemberRetired:
    return MemberRetired(
        f"member {member_id:x} is also running on another machine, and {data_dir} is an outdated "
        "copy of its data. To move a member, stop it before copying its data directory; to add a "
        "member, empty this directory and add the node as a new member"
    )


class DuplicateMember:
    """What this member knows of members that run twice, this one included."""

    def __init__(
        self, data_dir: Path, registry: MemberRegistry, notify_member: NotifyMember, logger: Logger
    ) -> None:
        self._data_dir = data_dir
        self._registry = registry
        self._notify_member = notify_member
        self._logger = logger
        self._now = asyncio.get_running_loop().time
        self._seen: dict[int, SeenTwice] = {}
        self._is_second = asyncio.Event()
        self._notifications: set[asyncio.Task[None]] = set()

    def seen(self, member_id: int, first: str, second: str) -> None:
        """Two processes of another member run; the transport refuses the second."""
        self._report(member_id, first, second)
        task = asyncio.create_task(self._notify(member_id, second))
        self._notifications.add(task)
        task.add_done_callback(self._notifications.discard)

    def is_second(self) -> None:
        """The other members talk with another process of this member."""
        self._is_second.set()

    async def run(self) -> None:
        """Wait until cancelled. Raises `MemberRetired` if this process is the refused one."""
        await self._is_second.wait()
        self._logger.error(LogEvent.RUNS_TWICE, member_id=f"{self._registry.own_id:x}")
        await asyncio.to_thread(
            change_member, self._data_dir, lambda note: replace(note, overtaken=True)
        )
        raise _retired(self._data_dir, self._registry.own_id)

    async def handle(self, second: str) -> None:
        """Answer `RUNS_TWICE`: another member has seen a second process of this one."""
        self._report(self._registry.own_id, "this machine", second[:ADDRESS_CHARACTERS_MAX])

    def shown(self) -> Mapping[int, SeenTwice]:
        """By member, what `kvshim status` shows."""
        since = self._now() - SHOWN_SECONDS
        return {member: seen for member, seen in self._seen.items() if seen.at > since}

    def _report(self, member_id: int, first: str, second: str) -> None:
        self._seen[member_id] = SeenTwice(first, second, self._now())
        self._logger.error(
            LogEvent.RUNS_TWICE, member_id=f"{member_id:x}", address=first, refused_address=second
        )

    async def _notify(self, member_id: int, second: str) -> None:
        """Notify the process that keeps running. Older versions do not support the call."""
        with suppress(OSError, CallRefused, LogError):
            await self._notify_member(member_id, second)
