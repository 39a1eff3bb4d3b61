"""A member that waits for a shortage to end before it can install a snapshot.

It applies nothing meanwhile. As leader it would neither renew nor expire leases, so it resigns.
"""

import asyncio
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.shortage import report_shortage
from kvshim.cluster.membership.context import MemberContext, own_name

SHOWN_SECONDS: Final = 3.0
"""Several attempts long, so that the cause stays for as long as they fail."""


class PostponedInstall:
    """Create it on the event loop."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._loop = asyncio.get_running_loop()
        self._reason, self._shown_until = "", 0.0

    def on_shortage(self, error: BaseException) -> None:
        """An attempt has failed. Apply thread."""
        self._reason = getattr(error, "strerror", None) or str(error)
        self._shown_until = self._loop.time() + SHOWN_SECONDS
        report_shortage(self._loop, error)
        if self._context.log.status().leads:
            asyncio.run_coroutine_threadsafe(self._context.log.resign(), self._loop)

    def causes(self) -> list[Cause]:
        """The cause for `kvshim status`, while the member waits."""
        if self._loop.time() >= self._shown_until:
            return []
        text = f"{own_name(self._context)} cannot install a snapshot: {self._reason}"
        advice = "check its limits on tasks and open files, and its data directory's permissions"
        return [StatusCode.SHORTAGE.cause(text, advice, self._context.registry.own_id)]
