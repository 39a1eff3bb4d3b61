"""etcdserverpb.KV/RangeStream: a range in chunks bounded by bytes, all read at one revision.

A few small keys are one chunk. Only the last chunk has the header, `more` and `count`. Each chunk
is a short read of its own at the revision of the first, so a slow client holds no snapshot open. A
later compaction beyond that revision ends the stream with its error, as in etcd
(`server/etcdserver/v3_server.go`).
"""

from collections.abc import AsyncIterator

from kvshim.base.requests import Range, read_range
from kvshim.base.rpc import Call, Method, ServerStream
from kvshim.base.types import KeyRange, Revision
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api import validate
from kvshim.serving.api.header import Headers
from kvshim.store.mvcc.encoding import encode_pair, frame
from kvshim.store.mvcc.ranges import RangeResult, execute_if_few, execute_range, rows_wanted
from kvshim.store.mvcc.view import Chunk, RangeSize, ReadView

FIRST_CHUNK_ROWS = 10

CHUNK_BYTES = 1_000_000
"""The target size of a chunk, estimated from the pairs of the previous one.

Including framing, a chunk is just under 1 MiB, the largest buffer that grpc-go reuses. For chunks
of 1.4 MB, as etcd's are, its clients take two fifths more CPU.
"""

_RESPONSE_TAG = b"\x0a"
"""The field `RangeStreamResponse.range_response`."""


class RangeStreamService:
    """Event loop."""

    def __init__(self, reader: Reader, headers: Headers) -> None:
        self._reader = reader
        self._headers = headers

    def methods(self) -> list[Method]:
        """The service's table."""
        path = "/etcdserverpb.KV/RangeStream"
        return [ServerStream(path, rpc_pb2.RangeRequest, self.range_stream, read_range)]

    async def range_stream(self, request: Range, _call: Call) -> AsyncIterator[bytes]:
        """Stream a range."""
        validate.check_range_stream(request)
        if request.must_wait:
            await self._reader.linearizable()
        if (result := await self._only_chunk(request)) is not None:
            result.more = result.more and not request.count_only
            yield frame(_RESPONSE_TAG, result.encode(self._headers.encode(result.revision)))
            return
        async for chunk in self._chunks(request):
            yield chunk

    async def _only_chunk(self, request: Range) -> RangeResult | None:
        """The whole result, unless it takes several chunks."""
        # A read on a thread would commit, which an API server's checks would cause all the time.
        await self._reader.wait_for_next_iteration()
        keys = KeyRange.of(request.key, request.range_end)
        result = self._reader.try_on_loop(lambda view: execute_if_few(view, request, keys))
        if result is None and (request.count_only or request.sort_target != request.KEY):
            # A count is one chunk. So is a result that a target without an order sorts: etcd sorts
            # each chunk by itself, which is only right for a single chunk.
            return await self._reader.read(lambda view: execute_range(view, request))
        return result

    async def _chunks(self, request: Range) -> AsyncIterator[bytes]:
        stream = await self._reader.read(lambda view: ChunkReader(view, request))
        ahead = self._reader.read_ahead(stream.next)
        while chunk := await ahead.next():
            yield frame(_RESPONSE_TAG, chunk)
        last = stream.last().encode(self._headers.encode(stream.header_revision))
        yield frame(_RESPONSE_TAG, last)


class ChunkReader:
    """The progress of a stream. Its methods run on reader threads, one at a time."""

    def __init__(self, view: ReadView, request: Range) -> None:
        self.header_revision = view.revision
        self._rows_left = rows_wanted(request.limit)
        self._at: Revision = view.readable(request.revision)
        self._keys = KeyRange.of(request.key, request.range_end)
        self._keys_only = request.keys_only
        self._rows_next = FIRST_CHUNK_ROWS
        self._last_pairs = b""
        self._sent = 0
        self._remaining = 0

    def next(self, view: ReadView) -> bytes:
        """The pairs of the next chunk; empty for the last one. Raises `RevisionCompacted`."""
        view.readable(self._at)
        pairs, extent = self._read(view, min(self._rows_next, self._rows_left))
        self._sent += extent.rows
        self._rows_left -= extent.rows
        if extent.last_key is not None:
            self._keys = self._keys.after(extent.last_key)
        if not (extent.is_last or self._keys.is_empty):
            if self._rows_left > 0:
                self._rows_next = max(extent.rows * CHUNK_BYTES // extent.size, 1)
                return pairs
            self._remaining = view.count(self._keys, self._at)
        self._last_pairs = pairs
        return b""

    def last(self) -> RangeResult:
        """The last chunk, with the header, `more` and `count` of the stream."""
        count = self._sent + self._remaining
        pairs = [self._last_pairs]
        return RangeResult(self.header_revision, pairs, count, more=self._remaining > 0)

    def _read(self, view: ReadView, limit: int) -> Chunk:
        if not self._keys_only:
            return view.chunk(self._keys, self._at, limit)
        versions = view.versions_without_values(self._keys, self._at, limit)
        pairs = [
            encode_pair(v.key, v.create_revision, v.mod_revision, v.version, b"", 0)
            for v in versions
        ]
        last_key = versions[-1].key if versions else None
        joined = b"".join(pairs)
        extent = RangeSize(len(joined), len(pairs), last_key, is_last=len(pairs) < limit)
        return Chunk(joined, extent)
