"""The renewals that one LeaseKeepAlive stream has not begun to answer, and their responses.

A module of its own, so that it is compiled. Event loop.
"""

import asyncio
from array import array
from collections.abc import Sequence
from typing import Final, cast

from kvshim.base.rpc import BidiCall
from kvshim.base.types import LeaseID
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.mvcc.encoding import frame, varint
from kvshim.store.mvcc.ranges import HEADER_TAG

RENEWALS_WAITING_MAX: Final = 4_096
"""With this many waiting the stream is not read, so that flow control holds the client back."""

_ID_TAG: Final = b"\x10"
_TTL_TAG: Final = b"\x18"


def renewal_response(header: bytes, lease: LeaseID, ttl: int) -> bytes:
    """An encoded LeaseKeepAliveResponse; `header` is an encoded ResponseHeader."""
    response = frame(HEADER_TAG, header)
    if lease:
        response += _ID_TAG + varint(lease)
    return response + _TTL_TAG + varint(ttl) if ttl else response


class RenewalQueue:
    """Reads a stream while earlier renewals are answered, so that the next ones form one batch."""

    def __init__(self) -> None:
        self._leases = array("q")
        self._loop = asyncio.get_running_loop()
        self._arrived: asyncio.Future[None] | None = None  # cheaper than an Event
        self._taken = asyncio.Event()
        self._has_ended = False

    async def fill(self, call: BidiCall) -> None:
        """Read the stream to its end. Raises the errors of `BidiCall.receive`."""
        try:
            while (request := await call.receive()) is not None:
                assert isinstance(request, rpc_pb2.LeaseKeepAliveRequest)
                self._leases.append(request.ID)
                self._wake_taker()
                if len(self._leases) >= RENEWALS_WAITING_MAX:
                    self._taken.clear()
                    await self._taken.wait()
        finally:
            self._has_ended = True
            self._wake_taker()

    async def take(self) -> Sequence[LeaseID]:
        """Wait for renewals and return all of them, in order; none once `fill` has ended."""
        while not self._leases and not self._has_ended:
            self._arrived = self._loop.create_future()
            await self._arrived
        leases, self._leases = self._leases, array("q")
        if len(leases) >= RENEWALS_WAITING_MAX:
            self._taken.set()
        return cast("Sequence[LeaseID]", leases)

    def _wake_taker(self) -> None:
        if self._arrived is not None and not self._arrived.done():
            self._arrived.set_result(None)
