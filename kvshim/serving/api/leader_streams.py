"""Ends streams that require a leader when there was none for three election timeouts.

As etcd's monitor does (server/etcdserver/api/v3rpc/interceptor.go). The Watch service ends watch
streams itself, since they have a failure of their own. Event loop.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvshim.base.errors import ClusterHasNoLeader
from kvshim.base.rpc import Call
from kvshim.serving.api.interceptors import requires_leader


class LeaderStreams:
    """The open streams of one service whose clients sent `hasleader`."""

    def __init__(self) -> None:
        self._streams: set[asyncio.Timeout] = set()

    def leader_lost(self) -> None:
        """End all streams. Called when there was no leader for three election timeouts."""
        now = asyncio.get_running_loop().time()
        for stream in self._streams:
            if not stream.expired():
                stream.reschedule(now)

    @asynccontextmanager
    async def of(self, call: Call) -> AsyncIterator[None]:
        """Wrap the serving of a stream. Raises `ClusterHasNoLeader` when `leader_lost` ends it."""
        if not requires_leader(call):
            yield
            return
        try:
            async with asyncio.timeout(None) as stream:
                self._streams.add(stream)
                try:
                    yield
                finally:
                    self._streams.discard(stream)
        except TimeoutError:
            if stream.expired():
                raise ClusterHasNoLeader from None
            raise
