"""The renewals that one LeaseKeepAlive stream has received and not begun to answer. Event loop."""

from __future__ import annotations

import asyncio
from array import array
from collections.abc import Sequence
from typing import Final, cast

from kvshim.base.rpc import BidiCall
from kvshim.base.types import LeaseID
from kvshim.pb.etcd import rpc_pb2

RENEWALS_WAITING_MAX: Final = 4_096
"""With this many waiting the stream is not read, so that flow control holds the client back."""


class RenewalQueue:
    """Reads a stream while earlier renewals are answered, so that the next ones form one batch."""

    def __init__(self) -> None:
        self._leases = array("q")
        self._arrived = asyncio.Event()
        self._taken = asyncio.Event()
        self._has_ended = False

    async def fill(self, call: BidiCall) -> None:
        """Read the stream to its end. Raises the errors of `BidiCall.receive`."""
        try:
            while (request := await call.receive()) is not None:
                assert isinstance(request, rpc_pb2.LeaseKeepAliveRequest)
                self._leases.append(request.ID)
                self._arrived.set()
                if len(self._leases) >= RENEWALS_WAITING_MAX:
                    self._taken.clear()
                    await self._taken.wait()
        finally:
            self._has_ended = True
            self._arrived.set()

    async def take(self) -> Sequence[LeaseID]:
        """Wait for renewals and return all of them, in order; none once `fill` has ended."""
        while not self._leases and not self._has_ended:
            self._arrived.clear()
            await self._arrived.wait()
        leases, self._leases = self._leases, array("q")
        self._taken.set()
        return cast("Sequence[LeaseID]", leases)
