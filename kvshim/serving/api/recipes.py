"""The common part of locks and elections: a queue of keys, whose oldest key holds the lock.

The keys, requests and rules are those of etcd's Go client (`client/v3/concurrency`), so that its
users and those of the services wait in one queue. Event loop.
"""

import asyncio
from collections.abc import Coroutine
from contextlib import aclosing
from typing import Any

from kvshim.base.rpc import Call
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.local_client import LocalClient
from raft.aio.futures import shielded

SESSION_SECONDS = 60
"""Time to live of the lease that the server creates when the client names none."""


async def session_lease(client: LocalClient, lease: int, call: Call) -> int:
    """The lease for a key: the given one or a new one. The server renews neither."""
    if lease:
        return lease
    granted = await client.grant(rpc_pb2.LeaseGrantRequest(TTL=SESSION_SECONDS), call)
    return granted.ID


async def run_to_completion[T](change: Coroutine[Any, Any, T]) -> T:
    """The outcome of a change, even if the client leaves meanwhile.

    The cancellation follows with the caller's next wait, so that the caller knows what to undo.
    """
    task = asyncio.ensure_future(change)
    try:
        return await shielded(task)
    except asyncio.CancelledError:
        outcome = await task
        this = asyncio.current_task()
        assert this is not None
        this.uncancel()
        this.cancel()
        return outcome


def queue_of(name: bytes) -> bytes:
    """The prefix of all keys of a lock or an election."""
    return name + b"/"


def key_of(queue: bytes, lease: int) -> bytes:
    return queue + f"{lease:x}".encode()


def oldest_key_request(queue: bytes) -> rpc_pb2.RangeRequest:
    """The request for the oldest key of a queue."""
    return _by_age(queue, rpc_pb2.RangeRequest.ASCEND)


def created_at(key: bytes, revision: int) -> rpc_pb2.Compare:
    """The comparison that a key was created at a revision; 0 means that it does not exist."""
    return rpc_pb2.Compare(
        result=rpc_pb2.Compare.EQUAL,
        target=rpc_pb2.Compare.CREATE,
        key=key,
        create_revision=revision,
    )


def put(key: bytes, value: bytes, lease: int) -> rpc_pb2.RequestOp:
    return rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=key, value=value, lease=lease))


def enqueue_txn(
    key: bytes, value: bytes, lease: int, *also: rpc_pb2.RequestOp
) -> rpc_pb2.TxnRequest:
    """Queue a key, or return the one that the lease has queued already. Also runs `also`."""
    shown = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=key))
    return rpc_pb2.TxnRequest(
        compare=[created_at(key, 0)],
        success=[put(key, value, lease), *also],
        failure=[shown, *also],
    )


async def wait_for_older(client: LocalClient, queue: bytes, revision: int, call: Call) -> None:
    """Wait until the queue has no key that was created before `revision`.

    Each waiter watches only the key just before its own, so that the deletion of a key wakes one
    waiter and not all.
    """
    youngest = _by_age(queue, rpc_pb2.RangeRequest.DESCEND)
    youngest.max_create_revision = revision - 1
    while (found := await client.range(youngest, call)).kvs:
        await _wait_deleted(client, found.kvs[0].key, found.header.revision, call)


async def _wait_deleted(client: LocalClient, key: bytes, revision: int, call: Call) -> None:
    request = rpc_pb2.WatchCreateRequest(key=key, start_revision=revision)
    async with aclosing(client.events(request, call)) as events:
        async for _, event in events:
            if event.type == event.DELETE:
                return


def _by_age(queue: bytes, order: rpc_pb2.RangeRequest.SortOrder) -> rpc_pb2.RangeRequest:
    return rpc_pb2.RangeRequest(
        key=queue,
        range_end=end_of(queue),
        limit=1,
        sort_order=order,
        sort_target=rpc_pb2.RangeRequest.CREATE,
    )


def end_of(queue: bytes) -> bytes:
    """The end of the range of a queue's keys."""
    return queue[:-1] + b"0"  # the byte after the slash
