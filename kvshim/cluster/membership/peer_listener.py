"""Listens for peers, also when this machine's address changes or comes late.

Event loop.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from kvshim.base.errors import StartupError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.joined import JOINED_NAME
from kvshim.cluster.membership.own_address import OwnAddress
from kvshim.cluster.membership.own_names import OwnNames
from kvshim.config.own_host import is_gone
from kvshim.config.url import Url
from kvshim.logs import LogEvent
from raft.interface import LogError
from raft.paths import exists
from raft.transport import PeerTransport
from raft.transport.resolver import is_name

CHECK_SECONDS: Final = 5.0


class PeerListener:
    """The peer ports of one member. A port stays open, and works again if its address returns."""

    def __init__(
        self,
        context: MemberContext,
        transport: PeerTransport,
        own: OwnAddress,
        listed_urls: Callable[[], Sequence[Url]],
    ) -> None:
        """`listed_urls` returns where to listen, unless flags or a detected address decide."""
        self._config = context.config
        self._registry = context.registry
        self._logger = context.logger
        self._transport = transport
        self._own = own
        self._listed_urls = listed_urls
        # Up to version 0.4.0, `kvshim join` wrote the address that it detected into the flags.
        has_joined = exists(context.data_dir / JOINED_NAME)
        may_be_detected = has_joined and not self._config.datastore_endpoint
        self._is_set_by_operator = self._config.peer_urls_given and not may_be_detected
        self._names = OwnNames(context.data_dir)
        self._bound: set[Url] = set()
        self.listening: set[Url] = set()
        """The URLs that are bound."""
        self.missing: Sequence[Url] = ()
        """The URLs at which this member should be reachable, but cannot listen."""

    def start(self) -> list[tuple[str, int]]:
        """Bind the peer addresses, and return their hosts and ports. Raises `StartupError`."""
        self._own.detect()
        urls = self._wanted()
        self._set_missing([url for url in urls if self._may_wait(url) and self._is_gone(url)])
        try:
            bound = self.listen([url for url in urls if url not in self.missing])
        except LogError as error:
            advice = next((f"; {self.advice(url)}" for url in urls if self._is_gone(url)), "")
            raise StartupError(f"{error}{advice}") from error
        if len(self._registry.members) > 1 and not all(url.tls for url in urls):
            self._logger.warn(LogEvent.PEERS_IN_THE_CLEAR, urls=[str(url) for url in urls])
        return bound

    def listen(self, urls: Sequence[Url]) -> list[tuple[str, int]]:
        """Bind those URLs that are not bound yet. Raises `LogError`."""
        new = [url for url in urls if self._names.at(url) not in self._bound]
        bound = self._transport.bind([(u.host, u.port, u.tls) for u in map(self._names.at, new)])
        self.listening.update(urls)
        for url, (host, port) in zip(new, bound, strict=True):
            self._names.keep(url.host, host)
            self._bound.add(self._names.at(url))
            self._logger.info(LogEvent.PEERS_LISTENING, address=str(replace(url, port=port)))
        return bound

    async def run(self, on_move: Callable[[], None]) -> None:
        """Follow the machine's addresses, until cancelled."""
        await run_periodically(partial(self._check, on_move), CHECK_SECONDS)

    async def _check(self, on_move: Callable[[], None]) -> None:
        if not self._is_set_by_operator and self._own.detect():
            self._transport.announce_again()
            on_move()
        urls = [url for url in self._wanted() if url.port]  # a front end moves its random port
        self._set_missing([url for url in urls if not await self._try_listening(url)])

    def _wanted(self) -> list[Url]:
        urls: Sequence[Url] = self._config.listen_peer_urls
        if not self._config.peer_urls_given:
            detected = self._own.detected_url
            urls = [detected] if detected is not None else self._listed_urls() or urls
            if len(self._registry.members) <= 1 and not all(url.tls for url in urls):
                return []  # there cannot be any peers
        return [url for url in urls if not url.is_unix]  # no other machine reaches those

    def _may_wait(self, url: Url) -> bool:
        """May this member start without its address? Otherwise it exits, as etcd does."""
        if self._is_set_by_operator:
            return False
        is_named = url.tls and is_name(url.host)
        return self._own.is_detected or self._registry.is_sole_voter or is_named

    def _is_gone(self, url: Url) -> bool:
        return not url.is_local and is_gone(self._names.at(url).host)

    async def _try_listening(self, url: Url) -> bool:
        """Listen at a URL if that is possible, and return whether it is."""
        if not url.tls or self._is_set_by_operator:  # only a start opens these, and warns
            return url not in self.listening or not self._is_gone(url)
        if not await self._names.leads_here(url.host):
            return False
        try:
            self.listen([url])
        except LogError:
            return False
        return True

    def _set_missing(self, urls: Sequence[Url]) -> None:
        if urls and urls != self.missing:
            self._logger.warn(
                LogEvent.PEER_ADDRESS_GONE,
                urls=[str(url) for url in urls],
                advice=self.advice(urls[0]),
            )
        self.missing = urls

    def advice(self, missing: Url) -> str:
        """What to do about a missing address."""
        if self._own.is_detected:
            return (
                f"connect the machine to its network, and keep port {missing.port} free: "
                "the node then detects its address"
            )
        if is_name(missing.host):
            return f"make DNS resolve {missing.host} to this machine: the node then listens there"
        new = replace(missing, host="ADDRESS")
        return (
            "give the machine that address again, or restart the node with "
            f"`--listen-peer-urls={new} --initial-advertise-peer-urls={new}`"
        )
