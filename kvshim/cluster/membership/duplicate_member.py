"""One member that runs twice, because its data directory was copied to a second machine.

The transport decides which of the two processes this member talks to (`raft.transport.runs`), and
refuses the other one. This member reports it in its log and in `kvshim status`, and warns the
accepted process. The refused process marks its directory and exits. Either of the two may have the
newer data, but the accepted one may have voted, so a marked directory starts again only on proof
(`kvshim.recovery.comparison.refused_process`). Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.base.errors import MemberRetired
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.config.url import parse_url
from kvshim.logs import LogEvent, Logger
from kvshim.store.backend.member_file import change_member, read_member
from raft.interface import LogError
from raft.transport import CallRefused

SHOWN_SECONDS: Final = 600.0
"""How long `kvshim status` shows it. The second process exits immediately."""

ADDRESS_CHARACTERS_MAX: Final = 300

NotifyMember = Callable[[int, str], Awaitable[None]]
"""Tells a member that a second process runs in its name, at this address.

Raises `OSError`, `CallRefused`, `LogError`.
"""


@dataclass(frozen=True, slots=True)
class SeenTwice:
    """Where a member runs, and where its refused process was seen, and when."""

    first: str
    """Empty for this process, which does not know the address that the others see."""
    second: str
    at: float
    members: frozenset[int]
    """The ids that the cluster had then."""


class RunRefused(MemberRetired):
    """The members have accepted another process of this member."""

    def __init__(self, data_dir: Path, comparison: Iterable[str] = ()) -> None:
        finding = (
            "this member was also started on another machine, whose process connected first, so "
            f"this node stays stopped and keeps its data in {data_dir}"
        )
        super().__init__(". ".join([finding, *comparison]))


def was_refused(data_dir: Path) -> bool:
    """Was a process on this directory refused? Raises `StartupError`."""
    note = read_member(data_dir)
    return note is not None and note.overtaken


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
        """Wait until cancelled. Raises `RunRefused` if this process is the refused one."""
        await self._is_second.wait()
        self._logger.error(LogEvent.RUNS_TWICE, member_id=f"{self._registry.own_id:x}")
        await asyncio.to_thread(
            change_member, self._data_dir, lambda note: replace(note, overtaken=True)
        )
        raise RunRefused(self._data_dir)

    async def handle(self, second: str) -> None:
        """Answer `RUNS_TWICE`: another member has seen a second process of this one."""
        self._report(self._registry.own_id, "", second[:ADDRESS_CHARACTERS_MAX])

    def shown(self, connected_since: Mapping[int, float]) -> Mapping[int, SeenTwice]:
        """By member, what `kvshim status` shows. A later connection may be the refused node's."""
        since = self._now() - SHOWN_SECONDS
        return {
            member: seen
            for member, seen in self._seen.items()
            if seen.at > max(since, connected_since.get(member, since))
            and not self._has_joined(seen)
        }

    def _has_joined(self, seen: SeenTwice) -> bool:
        """Has the refused machine, such as a clone, since joined as a new member?"""
        new = (member for member in self._registry.members if member.id not in seen.members)
        return any(parse_url(url).host == seen.second for each in new for url in each.peer_urls)

    def _report(self, member_id: int, first: str, second: str) -> None:
        members = frozenset(member.id for member in self._registry.members)
        self._seen[member_id] = SeenTwice(first, second, self._now(), members)
        self._logger.error(
            LogEvent.RUNS_TWICE,
            member_id=f"{member_id:x}",
            address=first or "this machine",
            refused_address=second,
        )

    async def _notify(self, member_id: int, second: str) -> None:
        """Notify the process that keeps running."""
        with suppress(OSError, CallRefused, LogError):
            await self._notify_member(member_id, second)
