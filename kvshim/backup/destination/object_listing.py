"""Lists a range of names in order, also on object stores that list in another order.

A listing that starts at an offset, or stops early, is complete only if the server sorts by name.
Most do. S3 Express lists in the order of a hash, which its first page shows. `rclone serve s3`
ignores an offset that is not the name of a file, and some of its versions sort by time, which a
page of backups need not show. So a server is trusted only if its first page is sorted and it honors
an offset after all names. From any other, the whole folder is read and sorted locally.
"""

from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from operator import attrgetter
from typing import Final

from kvshim.backup.destination.destinations import PAGE_FILES, DestinationError, StoredFile
from kvshim.backup.destination.object_errors import ConnectionInterrupted

type Pages = AsyncIterator[list[StoredFile]]

_AFTER_ALL: Final = "~"
"""Sorts after every name that kvshim writes."""

_INTERRUPTIONS_MAX: Final = 2
"""How many times in a row an interrupted listing is retried."""

_name: Final = attrgetter("name")


class ObjectListing:
    """Sorted listings of one object store.

    Event loop. `request(folder, offset)` gives the server's pages; only the last is short.
    """

    def __init__(self, store_id: str, request: Callable[[str, str], Pages]) -> None:
        self._store_id = store_id
        self._request = request
        self._honors_offsets: bool | None = None

    async def files(self, folder: str, after: str, until: str) -> list[StoredFile]:
        """The files between two names, sorted, in one list."""
        if after or until:
            with suppress(_Unsorted):
                return [file async for page in self.pages(folder, after, until) for file in page]
        return await self._sorted_here(folder, after, until)

    async def pages(self, folder: str, after: str, until: str) -> Pages:
        """The same in pages. Raises `DestinationError` if a later page is unsorted."""
        has_begun = False
        try:
            async for page in self._sorted_by_server(folder, after, until):
                has_begun = True
                yield page
        except _Unsorted:
            if has_begun:
                raise
            files = await self._sorted_here(folder, after, until)
            for start in range(0, len(files), PAGE_FILES):
                yield files[start : start + PAGE_FILES]

    async def _sorted_by_server(self, folder: str, after: str, until: str) -> Pages:
        last = folder + after if after else ""
        interruptions = 0
        while True:
            try:
                if last:
                    await self._check_offsets(folder)
                async for page in self._request(folder, last):
                    if not last and len(page) == PAGE_FILES:
                        await self._check_offsets(folder)
                    if page[0].name <= last or page != sorted(page):
                        raise self._unsorted()
                    if self._honors_offsets is None and (last or len(page) == PAGE_FILES):
                        self._honors_offsets = True  # the check proves nothing in an empty folder
                    last, interruptions = page[-1].name, 0
                    if wanted := _between(page, folder, after, until):
                        yield wanted
                    if until and last >= folder + until:
                        return
            except ConnectionInterrupted:
                if (interruptions := interruptions + 1) > _INTERRUPTIONS_MAX:
                    raise
            else:
                return

    async def _check_offsets(self, folder: str) -> None:
        if self._honors_offsets is None:
            page: list[StoredFile] = await anext(self._request(folder, folder + _AFTER_ALL), [])
            if any(file.name < folder + _AFTER_ALL for file in page):
                self._honors_offsets = False
        if self._honors_offsets is False:
            raise self._unsorted()

    async def _sorted_here(self, folder: str, after: str, until: str) -> list[StoredFile]:
        async def read() -> list[StoredFile]:
            files = []
            async for page in self._request(folder, ""):
                files += _between(sorted(page), folder, after, until)
            return sorted(files)

        for _ in range(_INTERRUPTIONS_MAX):
            with suppress(ConnectionInterrupted):
                return await read()
        return await read()

    def _unsorted(self) -> _Unsorted:
        self._honors_offsets = False
        return _Unsorted(
            f"{self._store_id} does not list files consistently in name order, so listings may be "
            "incomplete: upgrade the server, or use a different one"
        )


class _Unsorted(DestinationError):
    """The server does not list in order of name."""


def _between(files: list[StoredFile], folder: str, after: str, until: str) -> list[StoredFile]:
    end = bisect_left(files, folder + until, key=_name) if until else None
    return files[bisect_right(files, folder + after, key=_name) : end]
