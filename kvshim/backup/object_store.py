"""Backups in an object store: S3 and compatible servers, Google Cloud Storage, Azure.

Credentials and addresses come from the environment, under the names of each cloud's own tools.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

import obstore
from obstore.store import ObjectStore as _Store
from obstore.store import from_url

from kvshim.backup.local_files import received, size_of
from kvshim.backup.object_errors import ConnectionCut, lacks_bucket, lacks_parts, sentence, was_cut
from kvshim.backup.object_listing import Listing
from kvshim.backup.object_settings import CLOUDS, client_of, config_of, has_identity, tidy
from kvshim.backup.places import (
    PAGE_FILES,
    LostFile,
    PlaceError,
    ProgressCallback,
    StoredFile,
    redacted_url,
)

if TYPE_CHECKING:
    from obstore.store import ClientConfig, RetryConfig

_T = TypeVar("_T")

PART_BYTES: Final = 5 << 20
"""Size of a part of a large file. S3 accepts no smaller ones, and 10,000 parts a file."""

PARTS_AT_ONCE: Final = 2
_DELETED_AT_ONCE: Final = 256
"""The most that Azure deletes in one request, so that the time limit is for one request."""

_DELETED_SINGLY_AT_ONCE: Final = 16

_REPEATS: Final = 2
_REPEAT_SECONDS: Final = 0.1


@dataclass(frozen=True, slots=True)
class RequestTimes:
    """Limits of one request including its retries, in seconds."""

    small: float = 30.0
    part: float = 180.0
    """For a part of a large file: a line of 1 Mbit/s needs it."""
    connect: float = 5.0

    def client(self, seconds: float) -> ClientConfig:
        """obstore's client options. One attempt gets two thirds of the time, so one retry fits."""
        return {
            "timeout": timedelta(seconds=seconds * 2 / 3),
            "connect_timeout": timedelta(seconds=min(self.connect, seconds / 3)),
        }

    def retries(self, seconds: float) -> RetryConfig:
        """obstore's retry options. No retry begins after a third of the time."""
        return {"max_retries": 8, "retry_timeout": timedelta(seconds=seconds / 3)}


LIMITS: Final = RequestTimes()


class ObjectStore:
    """The `Place` for an object store."""

    def __init__(self, url: str, small: _Store, large: _Store, limits: RequestTimes) -> None:
        self._url = url
        self._small = small
        self._large = large
        self._limits = limits
        self._cloud = CLOUDS[url.partition(":")[0]]
        self._listing = Listing(self.id, self._list)

    @classmethod
    async def open(cls, url: str, limits: RequestTimes = LIMITS) -> Self:
        """Prepare the client; nothing is sent. Raises `PlaceError`."""
        cloud = CLOUDS[url.partition(":")[0]]
        tidy(os.environ, cloud)
        client: Any = client_of(os.environ, cloud)
        config: Any = config_of(os.environ, cloud)

        def store(seconds: float) -> _Store:
            options: Any = {**client, **limits.client(seconds)}
            retries = limits.retries(seconds)
            return from_url(
                url, config=config or None, client_options=options, retry_config=retries
            )

        try:
            return cls(url.rstrip("/"), store(limits.small), store(limits.part), limits)
        except Exception as error:
            raise PlaceError(f"{redacted_url(url)} {sentence(error, cloud)}") from None

    @property
    def id(self) -> str:
        return redacted_url(self._url)

    async def put(self, name: str, data: bytes) -> None:
        await self._call(lambda: obstore.put_async(self._small, name, data, use_multipart=False))

    async def put_file(self, name: str, path: Path) -> None:
        """Upload once more if the parts are gone.

        When the answer to the request that joins them is lost, the library repeats that request,
        and the server has used them up. A file of this name would not show that it is this one.
        """
        with suppress(_PartsGone):
            return await self._upload(name, path)
        return await self._upload(name, path)

    async def _upload(self, name: str, path: Path) -> None:
        size = await asyncio.to_thread(size_of, path)
        begun_and_ended = 2
        await self._call(
            lambda: obstore.put_async(
                self._large, name, path, chunk_size=PART_BYTES, max_concurrency=PARTS_AT_ONCE
            ),
            self._limits.part * (size // PART_BYTES + 1 + begun_and_ended),
            repeats=0,  # the library repeats single parts
        )

    async def get(self, name: str) -> bytes:
        async def read() -> bytes:
            found = await obstore.get_async(self._small, name)
            return bytes(await found.bytes_async())

        return await self._call(read)

    async def get_file(self, name: str, path: Path, tell: ProgressCallback) -> None:
        """Fetch part by part, so that a part that breaks off can be fetched again."""
        size = (await self._call(lambda: obstore.head_async(self._small, name)))["size"]

        async def read(start: int) -> bytes:
            end = min(start + PART_BYTES, size)
            data = await self._call(
                lambda: obstore.get_range_async(self._large, name, start=start, end=end),
                self._limits.part,
            )
            return bytes(data)

        with received(path) as write:
            starts = iter(range(0, size, PART_BYTES))
            done = 0
            while some := list(islice(starts, PARTS_AT_ONCE)):
                for data in await _all(read(start) for start in some):
                    await asyncio.to_thread(write, data)
                    done += len(data)
                    tell(done, size)

    async def exists(self, name: str) -> bool:
        """An answer to HEAD has no body, so a missing bucket looks like a missing file."""
        try:
            await self._call(lambda: obstore.head_async(self._small, name))
        except _Gone:
            return False
        return True

    def pages(
        self, folder: str, after: str = "", until: str = ""
    ) -> AsyncIterator[list[StoredFile]]:
        return self._listing.pages(folder, after, until)

    async def files(self, folder: str, after: str = "", until: str = "") -> list[StoredFile]:
        return await self._listing.files(folder, after, until)

    async def _list(self, folder: str, offset: str) -> AsyncIterator[list[StoredFile]]:
        pages = obstore.list(self._small, folder, offset=offset or None, chunk_size=PAGE_FILES)
        while page := await self._call(lambda: anext(pages, None), repeats=0):
            yield [
                StoredFile(each["path"], each["size"], int(each["last_modified"].timestamp() * 1e3))
                for each in page
            ]

    async def folders(self, folder: str = "") -> list[str]:
        found = await self._call(
            lambda: obstore.list_with_delimiter_async(self._small, folder or None)
        )
        names = (prefix.rstrip("/").rpartition("/")[2] for prefix in found["common_prefixes"])
        return sorted(f"{name}/" for name in names)

    async def delete(self, names: Iterable[str]) -> None:
        left = iter(names)
        while some := list(islice(left, _DELETED_AT_ONCE)):
            try:
                await self._delete(some)
            except _Gone:  # some clouds stop at the first missing file
                singly = iter(some)
                while few := list(islice(singly, _DELETED_SINGLY_AT_ONCE)):
                    await _all(self._delete_one(name) for name in few)

    async def _delete_one(self, name: str) -> None:
        with suppress(_Gone):
            await self._delete(name)

    async def _delete(self, names: str | list[str]) -> None:
        await self._call(lambda: obstore.delete_async(self._small, names))

    async def _call(
        self,
        begin: Callable[[], Awaitable[_T]],
        seconds: float | None = None,
        repeats: int = _REPEATS,
    ) -> _T:
        """Run a request, and repeat it if the connection breaks.

        All requests made here may be repeated, which the library does not know: it gives up when a
        server closes an idle connection just as it is used again.
        """
        cut: ConnectionCut | None = None
        try:
            async with asyncio.timeout(seconds or self._limits.small):
                for _ in range(repeats):
                    try:
                        return await self._try(begin)
                    except ConnectionCut as error:
                        cut = error
                    await asyncio.sleep(_REPEAT_SECONDS)
                return await self._try(begin)
        except TimeoutError:
            if cut is not None:
                raise cut from None
            reason = "does not answer in time"
            if not has_identity(os.environ, self._cloud):
                reason += f", or this machine has no identity there: set {self._cloud.credentials}"
            raise PlaceError(f"{self.id} {reason}") from None

    async def _try(self, begin: Callable[[], Awaitable[_T]]) -> _T:
        try:
            return await begin()
        except TimeoutError:
            raise
        except Exception as error:  # the library has several kinds, and one for its own faults
            kind = PlaceError
            if lacks_parts(error):
                kind = _PartsGone
            elif isinstance(error, FileNotFoundError) and not lacks_bucket(error):
                kind = _Gone
            elif was_cut(error):
                kind = ConnectionCut
            raise kind(f"{self.id} {sentence(error, self._cloud)}") from None


class _Gone(LostFile):
    """The file does not exist."""


class _PartsGone(PlaceError):
    """The server does not have the parts of an upload."""


async def _all(calls: Iterable[Coroutine[Any, Any, _T]]) -> list[_T]:
    """Run all calls and return their results in order. The first failure cancels the others."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(call) for call in calls]
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return [task.result() for task in tasks]
