"""Backups in an object store: S3 and compatible servers, Google Cloud Storage, Azure.

Credentials and addresses come from the environment, under the names of each cloud's own tools.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

import obstore
from obstore.exceptions import AlreadyExistsError

from kvshim.backup.destination.batched_delete import delete_in_batches
from kvshim.backup.destination.destinations import (
    PAGE_FILES,
    DeleteRefused,
    DestinationError,
    LostFile,
    ProgressCallback,
    StoredFile,
    redacted_url,
)
from kvshim.backup.destination.local_files import received, size_of
from kvshim.backup.destination.object_clients import LIMITS, Clients, RequestTimes, client_files
from kvshim.backup.destination.object_errors import (
    TIMED_OUT,
    ConnectionInterrupted,
    describe_delete_error,
    describe_error,
    dns_note,
    lacks_file,
    lacks_parts,
    wants_checksum,
    was_about_one_file,
    was_interrupted,
    was_refused,
    was_unsupported,
)
from kvshim.backup.destination.object_listing import ObjectListing
from kvshim.backup.destination.object_settings import CLOUDS, endpoint_of, has_identity, shown_value
from kvshim.base.blocking_calls import BlockingCalls, CallTimeout

if TYPE_CHECKING:
    from obstore import GetOptions, GetResult


PART_BYTES: Final = 5 << 20
"""Part size of a multipart upload. S3 accepts no smaller parts, and at most 10,000 a file."""

PARTS_AT_ONCE: Final = 2
_PIECE_BYTES: Final = 1 << 20
_DELETED_AT_ONCE: Final = 256
"""Azure's limit for one bulk delete, so that the timeout covers a single request."""

_DELETED_SINGLY_AT_ONCE: Final = 16

_REPEATS: Final = 2
_REPEAT_SECONDS: Final = 0.1


class ObjectStore:
    """The `Destination` for an object store."""

    def __init__(self, url: str, clients: Clients, limits: RequestTimes) -> None:
        self._url = url
        self._clients = clients
        self._limits = limits
        self._cloud = CLOUDS[url.partition(":")[0]]
        self._listing = ObjectListing(self.id, self._list)
        self._has_bulk_delete = True

    @classmethod
    async def open(cls, url: str, limits: RequestTimes = LIMITS) -> Self:
        """Prepare the client; nothing is sent. Raises `DestinationError`."""
        try:
            return cls(url.rstrip("/"), await _create_client(partial(Clients, url, limits)), limits)
        except DestinationError:
            raise
        except Exception as error:
            cloud = CLOUDS[url.partition(":")[0]]
            raise DestinationError(f"{redacted_url(url)} {describe_error(error, cloud)}") from None

    @property
    def id(self) -> str:
        return redacted_url(self._url)

    @property
    def _tried(self) -> str:
        """The bucket and its server, for an error."""
        endpoint = shown_value(endpoint_of(os.environ, self._cloud))
        return f"{self.id} at {endpoint or self._cloud.domain}"

    async def put(self, name: str, data: bytes, repeats: int = _REPEATS) -> None:
        def send() -> Awaitable[object]:
            return obstore.put_async(self._clients.small, name, data, use_multipart=False)

        await self._upload(lambda: self._call(send, repeats=repeats))

    async def create(self, name: str, data: bytes) -> bool:
        """Write a small file; False if it exists. Not atomic on every server, and not repeated."""

        async def send() -> bool:
            with suppress(AlreadyExistsError):
                await obstore.put_async(self._clients.small, name, data, mode="create")
                return True
            return False

        try:
            return await self._upload(lambda: self._call(send, repeats=0))
        except _Refused as refusal:
            if not was_unsupported(refusal.error):
                raise
        if is_new := not await self.exists(name):
            await self.put(name, data, repeats=0)
        return is_new

    async def put_file(self, name: str, path: Path) -> None:
        """Upload a large file, and retry once if the server has lost its parts.

        If the response to the request that completes the upload is lost, the library repeats that
        request, but the server has already consumed the parts. An existing file of this name would
        not prove that the upload succeeded.
        """
        size = await asyncio.to_thread(size_of, path)
        begun_and_ended = 2
        seconds = self._limits.part * (size // PART_BYTES + 1 + begun_and_ended)

        async def send() -> object:
            large = await _create_client(lambda: self._clients.large)
            return await obstore.put_async(
                large, name, path, chunk_size=PART_BYTES, max_concurrency=PARTS_AT_ONCE
            )

        upload = partial(self._call, send, seconds, repeats=0)  # the library repeats single parts
        try:
            await self._upload(upload)
        except _PartsLost:
            await self._upload(upload)

    async def _upload[T](self, upload: Callable[[], Awaitable[T]]) -> T:
        try:
            return await upload()
        except _Refused as refusal:
            if not wants_checksum(refusal.error):
                raise
            await _create_client(self._clients.add_checksums)
            return await upload()

    async def get(self, name: str) -> bytes:
        async def read() -> bytes:
            response = await obstore.get_async(self._clients.small, name)
            return bytes(await response.bytes_async())

        return await self._call(read)

    async def get_file(self, name: str, path: Path, on_progress: ProgressCallback) -> None:
        with received(path) as write:
            await self.stream(name, write, on_progress)

    async def stream(
        self, name: str, write: Callable[[bytes], None], on_progress: ProgressCallback
    ) -> None:
        """Download the file, resuming after failures as long as each attempt makes progress."""
        done = failures = 0
        while True:
            answer = await self._get_from(name, done)
            at, size = answer.range[0], answer.meta["size"]
            pieces = answer.stream(min_chunk_size=_PIECE_BYTES)
            try:
                while piece := await self._next(pieces, self._limits.part):
                    new, at = bytes(piece)[done - at :], at + len(piece)
                    if new:
                        await asyncio.to_thread(write, new)
                        done, failures = at, 0
                        on_progress(done, size)
            except DestinationError:
                if failures == _REPEATS:
                    raise
            else:
                if done == size:
                    return
                if failures == _REPEATS:
                    raise DestinationError(
                        f"{self.id} sent only {done} bytes of a {size}-byte file"
                    )
            failures += 1

    async def _get_from(self, name: str, start: int) -> GetResult:
        """The file from offset `start`; the whole file if the range request fails."""
        client = await _create_client(lambda: self._clients.download)
        get = partial(obstore.get_async, client, name)
        if start:
            with suppress(DestinationError):
                rest: GetOptions = {"range": {"offset": start}}
                return await self._call(lambda: get(options=rest), repeats=0)
        return await self._call(get)

    async def exists(self, name: str) -> bool:
        """Does the file exist?

        A HEAD response has no body, so a missing bucket looks like a missing file.
        """
        try:
            await self._call(lambda: obstore.head_async(self._clients.small, name))
        except _NotFound:
            return False
        return True

    def pages(
        self, folder: str, after: str = "", until: str = ""
    ) -> AsyncIterator[list[StoredFile]]:
        return self._listing.pages(folder, after, until)

    async def files(self, folder: str, after: str = "", until: str = "") -> list[StoredFile]:
        return await self._listing.files(folder, after, until)

    async def _list(self, folder: str, offset: str) -> AsyncIterator[list[StoredFile]]:
        pages = obstore.list(
            self._clients.small, folder, offset=offset or None, chunk_size=PAGE_FILES
        )
        while page := await self._next(pages, self._limits.small):
            yield [StoredFile(listed["path"], listed["size"]) for listed in page]

    async def folders(self, folder: str = "") -> list[str]:
        listing = await self._call(
            lambda: obstore.list_with_delimiter_async(self._clients.small, folder or None)
        )
        names = (prefix.rstrip("/").rpartition("/")[2] for prefix in listing["common_prefixes"])
        return sorted(f"{name}/" for name in names)

    async def refresh(self, names: Iterable[str]) -> None:
        """A lifecycle rule must exclude these files; see docs/backups.md#immutable-buckets."""

    async def delete(self, names: Iterable[str]) -> None:
        await delete_in_batches(names, _DELETED_AT_ONCE, self._delete_batch)

    async def _delete_batch(self, names: list[str]) -> None:
        if self._has_bulk_delete:
            try:
                return await self._call(lambda: obstore.delete_async(self._clients.small, names))
            except _NotFound:
                pass  # some clouds stop at the first missing file
            except _Refused as refusal:
                if was_about_one_file(refusal.error):
                    raise self._delete_refused(refusal) from None
                self._has_bulk_delete = False
        return await self._delete_singly(names)

    async def _delete_singly(self, names: list[str]) -> None:
        """Delete with one request a file. Gives up once a whole group of files is refused."""
        refusals: list[_Refused] = []

        async def is_deleted(name: str) -> bool:
            try:
                with suppress(_NotFound):
                    await self._call(lambda: obstore.delete_async(client, name))
            except _Refused as refusal:
                refusals.append(refusal)
                return False
            return True

        client = await _create_client(lambda: self._clients.single_delete)
        left = iter(names)
        while group := list(islice(left, _DELETED_SINGLY_AT_ONCE)):
            if not any(await _all(map(is_deleted, group))):
                break
        if refusals:
            raise self._delete_refused(refusals[0])

    def _delete_refused(self, refusal: _Refused) -> DeleteRefused:
        return DeleteRefused(f"{self.id} {describe_delete_error(refusal.error)}")

    async def _next[T](self, stream: AsyncIterator[T], seconds: float) -> T | None:
        return await self._call(lambda: anext(stream, None), seconds, repeats=0)

    async def _call[T](
        self,
        begin: Callable[[], Awaitable[T]],
        seconds: float | None = None,
        repeats: int = _REPEATS,
    ) -> T:
        """Run a request, and retry it if the connection breaks.

        Most requests made here are idempotent, which the library does not know: it gives up when a
        server closes an idle connection just as it is reused.
        """
        interruption: ConnectionInterrupted | None = None
        try:
            async with asyncio.timeout(seconds or self._limits.small):
                for _ in range(repeats):
                    try:
                        return await self._try(begin)
                    except ConnectionInterrupted as error:
                        interruption = error
                    await asyncio.sleep(_REPEAT_SECONDS)
                return await self._try(begin)
        except TimeoutError:
            if interruption is not None:
                raise interruption from None
            reason = TIMED_OUT
            if note := await dns_note(self._cloud):
                reason += note
            elif not has_identity(os.environ, self._cloud):
                reason += f", or this machine has no cloud identity: set {self._cloud.credentials}"
            raise DestinationError(f"{self._tried} {reason}") from None

    async def _try[T](self, begin: Callable[[], Awaitable[T]]) -> T:
        try:
            return await begin()
        except TimeoutError:
            raise
        except Exception as error:  # the library raises several unrelated types
            message = f"{self._tried} {describe_error(error, self._cloud)}"
            if message.endswith(TIMED_OUT):
                message += await dns_note(self._cloud)
            kind = DestinationError
            if lacks_parts(error):
                kind = _PartsLost
            elif lacks_file(error):
                kind = _NotFound
            elif was_interrupted(error):
                kind = ConnectionInterrupted
            elif was_refused(error):
                raise _Refused(message, error) from None
            raise kind(message) from None


class _NotFound(LostFile):
    """The file does not exist."""


class _Refused(DestinationError):
    """The server declined a request. The library's `error` may hold secrets."""

    def __init__(self, message: str, error: Exception) -> None:
        super().__init__(message)
        self.error = error


class _PartsLost(DestinationError):
    """The server does not have the parts of an upload."""


async def _all[T](calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run all calls and return their results in order. The first failure cancels the others."""
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(call) for call in calls]
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return [task.result() for task in tasks]


async def _create_client[T](create: Callable[[], T]) -> T:
    """Create a client on a thread, since that reads credentials. Raises `DestinationError`."""
    try:
        return await BlockingCalls("object store", *client_files()).run(create, LIMITS.small)
    except CallTimeout:
        raise DestinationError(
            "a file with the object store's credentials or certificates is not responding: check "
            "its disk or share"
        ) from None
    except OSError as error:
        raise DestinationError(f"cannot create a client for the object store: {error}") from error
