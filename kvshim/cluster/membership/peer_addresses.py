"""The addresses at which this member dials the others, also after they have moved.

The replicated list gives the addresses. If a member does not answer there, this one tries those
that the member announces, those that other members list, and those in `--initial-cluster`, for the
case that all members have moved at once. An address is used only after the member itself has
answered there. The leader then changes the list, if the member announces that it has moved
(`kvshim.cluster.membership.own_address`). Event loop.

The list refuses a URL that another member has, and one command changes one member. So a member that
moves to another's listed address is first listed with an interim spelling of it, whose port has a
leading zero. Every version dials that correctly, and any later leader can complete the change.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvshim.base.errors import PeerURLExists, RequestError
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.own_address import OwnAddress
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.config.model import Config
from kvshim.config.url import Url, parse_url
from kvshim.logs import LogEvent, Logger
from kvshim.pb.kvshim.member_pb2 import Member
from raft.interface import LogError, MemberId
from raft.transport import Announcement, PeerTransport

RETRY_SECONDS: Final = 1.0

UNLISTED_MAX: Final = 16
"""Keep the announcements of this many members that are not listed."""


@dataclass(frozen=True, slots=True)
class _Announced:
    """What a member announced, and the addresses listed at that time, which it may replace."""

    announcement: Announcement
    listed: frozenset[str]


class PeerAddresses:
    """Finds members that moved."""

    def __init__(
        self,
        config: Config,
        own: OwnAddress,
        registry: MemberRegistry,
        leadership: Leadership,
        *,
        reached: Callable[[], AbstractSet[int]],
        found: Callable[[], None],
        logger: Logger,
    ) -> None:
        """`reached` returns the members that are connected; `found` is called when `of` changes."""
        self._own = own
        self._registry = registry
        self._leadership = leadership
        self._reached = reached
        self._on_found = found
        self._logger = logger
        self._hints: Mapping[str, Sequence[Url]] = (
            dict(config.initial_cluster) if config.initial_cluster_given else {}
        )
        self._announced: dict[int, _Announced] = {}
        self._suggested: dict[int, set[str]] = {}
        self._found: dict[int, str] = {}
        self._wake = asyncio.Event()
        leadership.on_change(self.check)
        registry.listeners.append(lambda _: self.check())

    def of(self, member: Member) -> tuple[str, ...]:
        """The addresses at which to dial a member, the best first."""
        listed, found = tuple(member.peer_urls), self._found.get(member.id)
        return listed if found is None or found in listed else (found, *listed)

    def all_known(self, members: Iterable[Member]) -> set[str]:
        """Every address at which another member may answer, also one that is not listed."""
        own = self._registry.own or Member()
        unverified: list[str | Url] = [url for urls in self._hints.values() for url in urls]
        unverified += (
            url for latest in self._announced.values() for url in latest.announcement.urls
        )
        known = {url for candidate in unverified for url in usable([candidate], own)}
        for member in members:
            known.update(self.of(member), usable(self._suggested.get(member.id, ()), member))
        return known.difference(self._own.announcement().urls)

    def announces(self, member_id: int, announcement: Announcement) -> None:
        """A member has connected, and announced its addresses. It may be listed only later."""
        latest = self._announced.get(member_id)
        if latest is not None and latest.listed and latest.announcement == announcement:
            return
        listed = {member.id: member.peer_urls for member in self._registry.members}
        self._announced[member_id] = _Announced(announcement, frozenset(listed.get(member_id, ())))
        unlisted = [member for member in self._announced if member not in listed]
        for member in unlisted[:-UNLISTED_MAX]:
            del self._announced[member]
        self.check()

    def suggest(self, member_id: int, urls: Iterable[str]) -> None:
        """Another member lists this one at these addresses; its list may be newer or older."""
        self._suggested.setdefault(member_id, set()).update(urls)
        self.check()

    def answered_at(self, member_id: int, url: str) -> None:
        """Dial a member where it has just answered, unless it is connected."""
        if member_id not in self._reached() and self._found.get(member_id) != url:
            self._found[member_id] = url
            self._on_found()

    def check(self) -> None:
        """Check at once whether a member must be searched for."""
        self._wake.set()

    async def run(self, verifier: PeerTransport) -> None:
        """Search for unreachable members, until cancelled."""
        while True:
            self._wake.clear()
            members = [
                member for member in self._registry.members if member.id != self._registry.own_id
            ]
            work = [self._search(verifier, member) for member in members]
            work += [self._record_move(verifier, member) for member in members]
            work += [self._complete_move(member) for member in self._registry.members]
            again = any(await asyncio.gather(*work, self._record_sole_move()))
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS if again else None):
                    await self._wake.wait()

    async def _search(self, verifier: PeerTransport, member: Member) -> bool:
        """Search for an unreachable member; True if this must be retried."""
        if member.id in self._reached():
            return False
        latest = self._announced.get(member.id)
        announced = latest.announcement.urls if latest is not None else ()
        urls = [*usable(announced, member), *usable(self._hints.get(member.name, ()), member)]
        urls += usable(self._suggested.get(member.id, ()), member)
        candidates = [url for url in dict.fromkeys(urls) if url not in member.peer_urls]
        for url in candidates:
            if await _answers(verifier, member, url):
                self.answered_at(member.id, url)
                break
        return bool(candidates)

    async def _record_move(self, verifier: PeerTransport, member: Member) -> bool:
        """List the new addresses of a member that has moved; True if this must be tried again.

        The leader does this once the member has answered there. For a leader that has moved, the
        other members do.
        """
        latest, leadership = self._announced.get(member.id), self._leadership
        if (
            latest is None
            or not latest.announcement.moved
            or latest.listed != set(member.peer_urls)
        ):
            return False
        urls = usable(latest.announcement.urls, member)
        if not urls or set(urls) == latest.listed:
            return False
        if not leadership.leads and leadership.leader_id != member.id:
            return False
        taken = self._listed_for_others(member).intersection(urls)
        for url in sorted(taken) or urls:
            if await _answers(verifier, member, url):
                spelled = [_interim(each) if each in taken else each for each in urls]
                return await self._update(member, spelled)
        return True

    async def _complete_move(self, member: Member) -> bool:
        """As leader, replace interim spellings once the plain ones are free; True to try again."""
        urls = usable(member.peer_urls, member)
        return (
            self._leadership.leads
            and any(_interim(url) in member.peer_urls for url in urls)
            and self._listed_for_others(member).isdisjoint(urls)
            and await self._update(member, urls)
        )

    def _listed_for_others(self, member: Member) -> set[str]:
        others = (each for each in self._registry.members if each.id != member.id)
        return {url for each in others for url in each.peer_urls}

    async def _record_sole_move(self) -> bool:
        """List the new addresses of a sole voter, which may have nobody to do that for it."""
        own, announcement = self._registry.own, self._own.announcement()
        if own is None or not self._registry.is_sole_voter or not self._leadership.leads:
            return False
        urls = usable(announcement.urls, own) if announcement.moved else []
        return bool(urls) and await self._update(own, urls)

    async def _update(self, member: Member, urls: Sequence[str]) -> bool:
        try:
            await self._registry.update(member.id, urls)
        except PeerURLExists:
            return False  # the next change of the list causes another try
        except RequestError:
            return True
        self._logger.info(LogEvent.MEMBER_MOVED, member_id=f"{member.id:x}", peer_urls=list(urls))
        return False


def usable(urls: Iterable[str | Url], member: Member) -> list[str]:
    """These addresses if they are valid peer URLs, else none. A member with TLS must keep it."""
    tls = all(url.startswith("https:") for url in member.peer_urls)
    try:
        parsed = [parse_url(str(url)) for url in urls]
    except ValueError:
        return []
    fit = all(url.host and not url.is_unix and (url.tls or not tls) for url in parsed)
    return [str(url) for url in parsed] if fit else []


def _interim(url: str) -> str:
    address, _, port = url.rpartition(":")
    return f"{address}:0{port}"


async def _answers(verifier: PeerTransport, member: Member, url: str) -> bool:
    try:
        await verifier.verify_address(MemberId(member.id), url)
    except OSError, LogError:
        return False
    return True
