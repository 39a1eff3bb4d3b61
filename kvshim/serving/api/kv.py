"""etcdserverpb.KV: ranges, puts, deletes, transactions and compaction."""

from collections.abc import Awaitable
from functools import partial

from kvshim.base import requests
from kvshim.base.errors import DamagedRow, DataDamaged, RevisionCompacted
from kvshim.base.requests import DeleteRange, Put, Range, Txn
from kvshim.base.rpc import Call, EncodedResponse, Method, PendingReply, Reply, SlicedBody, Unary
from kvshim.base.types import KeyRange
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api import validate
from kvshim.serving.api.client_proposals import ClientProposals
from kvshim.serving.api.header import Headers
from kvshim.store.apply.commands import Command
from kvshim.store.apply.needed_values import needed_values, verify_values
from kvshim.store.apply.txn import is_serializable, read_txn
from kvshim.store.mvcc.ranges import execute_short_range
from kvshim.store.mvcc.sliced_ranges import SlicePlan
from kvshim.store.watch.hub import Hub


class KVService:
    """Handlers of KV, except RangeStream. Event loop."""

    def __init__(
        self,
        *,
        changes: ClientProposals,
        reader: Reader,
        hub: Hub,
        physical: PhysicalCompaction,
        headers: Headers,
        txn_ops_max: int,
        verifies_values: bool,
    ) -> None:
        self._proposals = changes
        self._reader = reader
        self._hub = hub
        self._physical = physical
        self._headers = headers
        self._txn_ops_max = txn_ops_max
        self._verifies_values = verifies_values

    def methods(self) -> list[Method]:
        """The service's table."""
        pb, kv = rpc_pb2, "/etcdserverpb.KV/"
        return [
            Unary(kv + "Range", pb.RangeRequest, self.range, requests.read_range),
            Unary(kv + "Put", pb.PutRequest, self.put, requests.read_put),
            Unary(
                kv + "DeleteRange",
                pb.DeleteRangeRequest,
                self.delete_range,
                requests.read_delete_range,
            ),
            Unary(kv + "Txn", pb.TxnRequest, self.txn, requests.read_txn),
            Unary(kv + "Compact", pb.CompactionRequest, self.compact),
        ]

    def range(self, request: Range, call: Call) -> Reply | Awaitable[Reply]:
        """Read a range. A short one needs no task if the store may be read right away."""
        validate.check_range(request)
        may_read = not request.must_wait or self._reader.is_linearizable()
        is_late = bool(request.range_end) and self._reader.iteration_is_long
        if not may_read or is_late or not self._reader.may_read_on_loop:
            return self._read_after_wait(request, call)
        return self._read_on_loop(request, call) or self._read_long(request)

    async def _read_after_wait(self, request: Range, call: Call) -> Reply:
        if request.must_wait:
            await self._reader.linearizable()
        await self._reader.wait_for_next_iteration()
        return self._read_on_loop(request, call) or await self._read_long(request)

    async def _read_long(self, request: Range) -> Reply:
        """Read on a reader thread.

        The reply is joined from encoded rows, without any message objects. The caller has made sure
        that the store is recent enough.
        """
        opened = await self._reader.open_range(request)
        header = self._headers.encode(opened.revision)
        if isinstance(opened, SlicePlan):
            return SlicedBody(opened.length(header), self._reader.slices(opened, header))
        return opened.encode(header)

    def _read_on_loop(self, request: Range, call: Call) -> bytes | None:
        """The reply, which is never empty, or None if the range is too slow for the event loop."""
        if request.range_end:
            result = self._reader.try_on_loop(lambda view: execute_short_range(view, request))
        else:
            result = self._reader.read_on_loop(lambda view: execute_short_range(view, request))
            if result is not None and not request.serializable:
                self._hub.notify_after_read(request.key, result.revision, call)
        return None if result is None else result.encode(self._headers.encode(result.revision))

    def put(self, request: Put, call: Call) -> PendingReply | Awaitable[Reply]:
        """Write one key."""
        validate.check_put(request)
        return self._write(Command("put", request), call)

    def delete_range(self, request: DeleteRange, call: Call) -> PendingReply | Awaitable[Reply]:
        """Delete the keys of a range."""
        validate.check_delete_range(request)
        return self._proposals.begin(Command("delete_range", request), call)

    def txn(self, request: Txn, call: Call) -> PendingReply | Awaitable[Reply]:
        """Run a transaction. A read-only one skips the log."""
        if validate.check_txn(request, self._txn_ops_max):
            return self._write(Command("txn", request), call)
        return self._read_txn(request)

    def _write(self, command: Command, call: Call) -> PendingReply | Awaitable[Reply]:
        needed = needed_values(command.request)
        if needed and self._verifies_values:
            return self._verify_and_write(needed, command, call)
        return self._proposals.begin(command, call)

    async def _verify_and_write(
        self, needed: list[KeyRange], command: Command, call: Call
    ) -> Reply:
        """Keep an entry out of the log that would wait for a repair, which may never come."""
        if not await self._proposals.lacks_user(call):
            await self._verify(needed)
        return (await self._proposals.propose(command, EncodedResponse, call)).encode()

    async def _verify(self, needed: list[KeyRange]) -> None:
        verify = partial(verify_values, needed)
        try:
            if len(needed) == 1 and needed[0].is_single:
                await self._reader.read_short(verify)
            else:
                await self._reader.read(verify)
        except DamagedRow:
            raise DataDamaged from None  # names no key: only apply checks the permissions

    async def _read_txn(self, request: Txn) -> Reply:
        if not is_serializable(request):
            await self._reader.linearizable()
        response = await self._reader.read(lambda view: read_txn(view, request))
        self._proposals.complete(response)
        return response.encode()

    async def compact(self, request: rpc_pb2.CompactionRequest, call: Call) -> Reply:
        """Compact the history up to a revision, at once for readers.

        With `physical` the call also waits, as in etcd, until the rows of every compaction so far
        are removed, even if this one is refused as already done.
        """
        answer: rpc_pb2.CompactionResponse | RevisionCompacted
        command = Command("compaction", request)
        try:
            answer = await self._proposals.propose(command, rpc_pb2.CompactionResponse, call)
        except RevisionCompacted as refusal:
            answer = refusal
        if request.physical:
            await self._physical.wait()
        if isinstance(answer, RevisionCompacted):
            raise answer
        return answer
