"""Ballots in an object store. Event loop."""

import asyncio
import os
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from datetime import timedelta
from math import inf
from typing import TYPE_CHECKING, Final

from kvshim.backup.destination.destinations import DestinationError, LostFile
from kvshim.backup.destination.object_clients import RequestTimes
from kvshim.backup.destination.object_settings import CLOUDS, endpoint_host
from kvshim.backup.destination.object_store import ObjectStore
from kvshim.backup.layout.names import ballot_folder, ballots_named
from kvshim.cluster.tie_breaker.ballots import CLAIM, BallotBox, BallotFiles
from kvshim.config.own_host import is_own_host
from raft.transport.resolver import FRESH_SECONDS, Resolver

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig

_IDLE: Final = timedelta(seconds=1)
"""A connection is reused only this long: a router may have dropped an older one without notice."""

REWRITE_SECONDS: Final = 1.05
"""Cloudflare R2 and Google refuse more than one write a second to an object."""


class _SingleAttempt(RequestTimes):
    def client(self, seconds: float) -> ClientConfig:
        limit = timedelta(seconds=seconds)
        return {"timeout": limit, "connect_timeout": limit, "pool_idle_timeout": _IDLE}

    def retries(self, seconds: float) -> RetryConfig:
        return {**super().retries(seconds), "max_retries": 0}


DEAD_NAME_SERVER_SECONDS: Final = 5.0

TIMES: Final = _SingleAttempt(small=8.0)
"""The failed node may have been the first name server, which costs a new connection 5 s."""


class ObjectBallotBox(BallotBox):
    """The ballots under `folder`. `store` must have been opened with `TIMES`."""

    def __init__(self, store: ObjectStore, folder: str) -> None:
        self._store, self._folder = store, folder
        self._checks = _CheckWriter(store)
        self._cloud = CLOUDS[store.id.partition(":")[0]]
        self._host = endpoint_host(os.environ, self._cloud)
        self._resolver = Resolver()

    async def lookup_seconds(self) -> float:
        if not self._host:
            with suppress(OSError):  # only the time counts
                await self._resolver.find(self._cloud.domain, FRESH_SECONDS)
            is_slow = self._resolver.is_pending(self._cloud.domain)
            return DEAD_NAME_SERVER_SECONDS if is_slow else 0.0
        began = time.monotonic()
        await self._addresses()
        is_slow = self._resolver.is_pending(self._host) or time.monotonic() - began > FRESH_SECONDS
        return DEAD_NAME_SERVER_SECONDS if is_slow else 0.0

    async def is_local(self) -> bool:
        return bool(self._host) and any(map(is_own_host, await self._addresses()))

    async def _addresses(self) -> tuple[str, ...]:
        try:
            return await self._resolver.find(self._host, TIMES.small)
        except OSError, ValueError:
            if self._resolver.is_pending(self._host):
                raise DestinationError(f"cannot resolve {self._host} in time: check DNS") from None
            return ()  # a proxy may know the name

    async def add(self, ballot: int) -> None:
        """An object store has no folders."""

    def open(self, ballot: int) -> nullcontext[BallotFiles]:
        folder = self._folder + ballot_folder(ballot)
        return nullcontext(_BallotObjects(self._store, folder, self._checks))

    async def ballots(self) -> list[int]:
        """Lists files, since some servers keep listing a folder that has become empty."""
        files = await self._store.files(self._folder)
        return ballots_named(file.name.split("/")[-2] for file in files)

    async def delete(self, ballot: int) -> None:
        folder = self._folder + ballot_folder(ballot)
        names = {file.name for file in await self._store.files(folder)}
        await self._store.delete(sorted(names - {folder + CLAIM}))
        await self._store.delete(names & {folder + CLAIM})


class _CheckWriter:
    """Repeats a write that may have failed only because it came too soon after the last one.

    Waiting before each write would delay renewals on all stores, and so a node's stop.
    """

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._allowed_at = -inf

    async def write(self, name: str, data: bytes) -> None:
        now = asyncio.get_running_loop().time
        began = now()
        try:
            await self._store.put(name, data, repeats=0)
        except DestinationError:
            if began >= self._allowed_at:
                raise
            await asyncio.sleep(self._allowed_at - now())
            await self._store.put(name, data, repeats=0)
        self._allowed_at = now() + REWRITE_SECONDS


@dataclass(frozen=True, slots=True)
class _BallotObjects(BallotFiles):
    store: ObjectStore
    folder: str
    checks: _CheckWriter

    async def read(self, name: str) -> bytes | None:
        with suppress(LostFile):
            return await self.store.get(self.folder + name)
        return None

    async def create(self, name: str, data: bytes) -> bool:
        return await self.store.create(self.folder + name, data)

    async def overwrite(self, name: str, data: bytes) -> None:
        await self.store.put(self.folder + name, data, repeats=0)

    async def sync(self, name: str) -> None:
        """An object that can be read is durable."""

    async def rehearse(self, name: str, data: bytes, tickets: Sequence[str]) -> None:
        """The right to overwrite an object does not depend on who has created it."""
        await self.checks.write(self.folder + name, data)
