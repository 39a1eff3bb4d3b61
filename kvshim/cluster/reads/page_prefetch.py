"""Reads the next page of a paged list while the client processes the current one.

A client requests all later pages at the revision of the first one, where nothing changes any more.
So the next request is known when a page is answered, and it is likely once a client has requested a
second page. Only pages that are answered in one message are prefetched. A longer page is sent in
slices, which are read ahead already (`reads.read_ahead`). Event loop.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from kvshim.base.errors import RequestError
from kvshim.base.requests import Range
from kvshim.store.mvcc.ranges import RangeResult, is_plain
from kvshim.store.mvcc.sliced_ranges import SlicePlan, open_range
from kvshim.store.mvcc.store import Store

PAGES_MAX: Final = 4
"""How many pages, of at most `UNSLICED_BYTES_MAX` each, may wait for their clients."""

KEPT_SECONDS: Final = 1.0
"""How long a page waits for a client, which may have stopped reading the list."""

_Key = tuple[bytes, bytes, int, int]
_Answer = asyncio.Future[RangeResult | None]
_Begin = Callable[[Callable[[], RangeResult | None]], _Answer]


class _Page(NamedTuple):
    """A page that was read or is being read. An answer of None means that it was not prefetched."""

    answer: _Answer
    expiry: asyncio.TimerHandle


class PagePrefetcher:
    """Holds the prefetched pages; `begin` runs a function on a reader thread."""

    def __init__(self, store: Store, begin: _Begin) -> None:
        self._store = store
        self._begin = begin
        self._pages: dict[_Key, _Page] = {}

    async def take(self, request: Range) -> RangeResult | None:
        """Return the prefetched answer to a request, with the current revision; None if missing."""
        if not self._pages or not is_plain(request):
            return None
        page = self._pages.pop(_key(request, request.key), None)
        if page is None:
            return None
        page.expiry.cancel()
        result = await page.answer
        if result is None or request.revision < self._store.compact_revision:
            return None
        result.revision = self._store.revision
        return result

    def prefetch_after(self, request: Range, answer: RangeResult) -> None:
        """Start to read the page that a client will request after `answer`."""
        next_key = answer.next_key
        if next_key is None or request.revision <= 0 or len(self._pages) >= PAGES_MAX:
            return
        key = _key(request, next_key)
        if key in self._pages:
            return
        following = Range()  # a plain list, or there would be no next key
        following.key, following.range_end = next_key, request.range_end
        following.revision, following.limit = request.revision, request.limit
        expiry = asyncio.get_running_loop().call_later(KEPT_SECONDS, self._pages.pop, key)
        self._pages[key] = _Page(self._begin(partial(_read, self._store, following)), expiry)


def _key(request: Range, start: bytes) -> _Key:
    """Return the identity of a request for a page of a plain list."""
    return (start, request.range_end, request.revision, request.limit)


def _read(store: Store, request: Range) -> RangeResult | None:
    try:
        opened = open_range(store, request)
    except RequestError:
        return None  # the client's own request reports the error
    if isinstance(opened, SlicePlan):
        opened.close()
        return None
    return opened
