"""v3lockpb.Lock: locks for clients that cannot build them from transactions, as in etcd."""

import asyncio
from contextlib import suppress

from kvshim.base.errors import RequestError
from kvshim.base.rpc import Call, Method, Reply, Unary
from kvshim.pb.etcd import lock_pb2, rpc_pb2
from kvshim.serving.api.local_client import ClientSideError, LocalClient
from kvshim.serving.api.recipes import (
    enqueue_txn,
    key_of,
    oldest_key_request,
    queue_of,
    run_to_completion,
    session_lease,
    wait_for_older,
)


class SessionExpired(ClientSideError):
    text = "mutex: session is expired"


class LockService:
    """Handlers of Lock. Event loop."""

    def __init__(self, client: LocalClient) -> None:
        self._client = client

    def methods(self) -> list[Method]:
        """The service's table."""
        service = "/v3lockpb.Lock/"
        return [
            Unary(service + "Lock", lock_pb2.LockRequest, self.lock, waits=True),
            Unary(service + "Unlock", lock_pb2.UnlockRequest, self.unlock),
        ]

    async def lock(self, request: lock_pb2.LockRequest, call: Call) -> Reply:
        """Queue a key, and answer when it is the oldest. Deletes the key if the client leaves."""
        lease = await session_lease(self._client, request.lease, call)
        queue = queue_of(request.name)
        key = key_of(queue, lease)
        read_oldest = rpc_pb2.RequestOp(request_range=oldest_key_request(queue))
        enqueue = enqueue_txn(key, b"", lease, read_oldest)
        entered = await run_to_completion(self._client.txn(enqueue, call))
        mine, oldest = (answer.response_range.kvs for answer in entered.responses)
        revision = entered.header.revision if entered.succeeded else mine[0].create_revision
        if not oldest or oldest[0].create_revision == revision:
            return lock_pb2.LockResponse(header=entered.header, key=key)
        try:
            await wait_for_older(self._client, queue, revision, call)
            found = await self._client.range(rpc_pb2.RangeRequest(key=key), call)
        except RequestError, asyncio.CancelledError:
            with suppress(RequestError):  # otherwise the lease's end deletes the key
                await self._client.delete(rpc_pb2.DeleteRangeRequest(key=key), call)
            raise
        if not found.kvs:
            raise SessionExpired
        return lock_pb2.LockResponse(header=found.header, key=key)

    async def unlock(self, request: lock_pb2.UnlockRequest, call: Call) -> Reply:
        """Delete the key that `lock` returned, whoever created it."""
        deleted = await self._client.delete(rpc_pb2.DeleteRangeRequest(key=request.key), call)
        return lock_pb2.UnlockResponse(header=deleted.header)
