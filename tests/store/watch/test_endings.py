"""A stream that has ended is freed without the garbage collector, which runs rarely in a node."""

import gc
import weakref
from contextlib import suppress

from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.http_exchange import ClientGone
from tests.store.watch.conftest import Created
from tests.store.watch.fakes import FakeCall
from tests.support.waiting import async_wait_until


class AbandonedCall(FakeCall):
    async def send(self, _response):
        raise ClientGone


async def test_client_that_leaves_during_a_send_leaves_no_cycle(node):
    call = AbandonedCall({})
    call.requests.put_nowait(rpc_pb2.WatchRequest(create_request=Created(key=b"k")))
    left = weakref.ref(call)
    gc.disable()
    try:
        with suppress(ClientGone):
            await node.service.watch(call)
        del call
        await async_wait_until(lambda: left() is None, 5)
    finally:
        gc.enable()
