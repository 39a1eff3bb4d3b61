"""Warns when Kubernetes has stopped writing, on nodes that `kvshim setup` has made. Event loop.

Even an idle cluster renews the leases of its API servers and kubelets every 10 s. Other keys prove
nothing: events keep expiring for an hour after the last API server has stopped. The leases stay in
the store, so a member that restarts knows that Kubernetes has used it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.admin.status import Cause, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.api_server import bring_back_kubernetes
from kvshim.base.errors import RequestError, StorageError
from kvshim.base.kubernetes_folders import LEASE_FOLDERS
from kvshim.base.periodic import run_periodically
from kvshim.base.types import KeyRange
from kvshim.cluster.membership.context import MemberContext
from kvshim.config.model import SetupFor

LOOKS: Final = 20
"""In --kubernetes-down-after. Looks are counted, since a suspended machine's clock may jump."""

LOOK_SECONDS_MIN: Final = 0.1

_LEASES: Final = tuple(map(KeyRange.of_prefix, LEASE_FOLDERS))


class KubernetesWatch:
    """Every member reports the same cause, so status and notifications have it once."""

    def __init__(
        self,
        context: MemberContext,
        status: Callable[[], Awaitable[NodeStatus]],
        is_rehearsal: Callable[[], bool],
    ) -> None:
        self._context = context
        self._status = status
        self._is_rehearsal = is_rehearsal
        config = context.config
        self._is_on = config.setup_for is not SetupFor.NONE and config.kubernetes_down_after_s > 0
        self.awaits_renewal = self._is_on
        """True until the first renewal since the start. Until then, no warning is no good news."""
        self._renewed_at: int | None = None
        """The revision of the latest renewal; 0 if there is none, None before the first look."""
        self._quiet_looks = 0
        """Looks in a row at a writable cluster without a renewal."""

    @property
    def _is_down(self) -> bool:
        return self._quiet_looks >= LOOKS

    async def run(self) -> None:
        """Run until cancelled."""
        if not self._is_on:
            await asyncio.Event().wait()
        seconds = max(LOOK_SECONDS_MIN, self._context.config.kubernetes_down_after_s / LOOKS)
        await run_periodically(self.look, seconds)

    def causes(self) -> Sequence[Cause]:
        """The warning, which lasts until Kubernetes writes again."""
        if not self._is_down:
            return ()
        text = "Kubernetes has stopped writing to kvshim: its control plane is probably down"
        advice = bring_back_kubernetes(self._context.config.setup_for)
        return (StatusCode.KUBERNETES_DOWN.cause(text, advice),)

    async def look(self) -> None:
        """Compare the leases with those of the last look."""
        context, own = self._context, self._context.registry.own
        if own is None or own.spare or context.proposals.is_withdrawn():
            self._renewed_at, self._quiet_looks = None, 0
            return
        renewed_at = None
        with suppress(RequestError, StorageError):
            await context.reader.confirmed()
            renewed_at = await context.reader.on_thread(self._latest_renewal)
        if self._renewed_at is None:
            self._renewed_at = renewed_at
        elif renewed_at is not None and renewed_at > self._renewed_at:
            self._renewed_at, self._quiet_looks, self.awaits_renewal = renewed_at, 0, False
        elif self._renewed_at and not self._is_down:
            could_write = renewed_at is not None and (await self._status()).health.can_write
            self._quiet_looks = self._quiet_looks + 1 if could_write else 0

    def _latest_renewal(self) -> int:
        """Only a look that decides may cause a COMMIT, which renewals otherwise do not need."""
        if self._is_rehearsal():  # its leases are another cluster's
            return 0
        store, decides = self._context.store, self._quiet_looks >= LOOKS - 1
        with store.read() if decides else store.read_committed() as view:
            found = (view.versions_without_values(keys, view.revision, -1) for keys in _LEASES)
            return max((each.mod_revision for leases in found for each in leases), default=0)
