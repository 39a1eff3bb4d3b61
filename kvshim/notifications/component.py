"""A node's part in notifications. Event loop.

Without the flags, it only warns of unclean starts and tells other members about its repairs, and
loads nothing else of this package.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from kvshim.admin.calls import NOTIFY_TEST, AdminHandler, Empty, NotifyTestReply
from kvshim.admin.status import Cause, NodeStatus
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import to_json
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import NOTIFIED, MemberCalls
from kvshim.cluster.operator.kubernetes_watch import KubernetesWatch
from kvshim.notifications.unclean_starts import UncleanStarts
from kvshim.store.backend.repairs import recorded_repairs

if TYPE_CHECKING:
    from kvshim.notifications.notifier import ClusterNotifier


class Notifications:
    """Answers the call `NOTIFIED`, and runs the `ClusterNotifier` if the node has one."""

    def __init__(
        self,
        context: MemberContext,
        calls: MemberCalls,
        status: Callable[[], Awaitable[NodeStatus]],
        is_sent_by_others: Callable[[Cause], bool],
        kubernetes: KubernetesWatch,
    ) -> None:
        """`is_sent_by_others` selects the problems that another cluster, or a repair, reports."""
        self._context = context
        self._starts = UncleanStarts(context)
        self._notifier: ClusterNotifier | None = None
        if context.config.notify is not None:
            from kvshim.notifications import notifier

            self._notifier = notifier.ClusterNotifier(
                context,
                context.config.notify,
                calls,
                status,
                self._starts,
                is_sent_by_others=is_sent_by_others,
                kubernetes=kubernetes,
            )
        calls.answer(NOTIFIED, self._answer)

    async def run(self) -> None:
        """Work until cancelled."""
        sending = [self._notifier.run()] if self._notifier else []
        await first_of(self._starts.run(), *sending)

    def causes(self) -> Sequence[Cause]:
        """Repeated crashes, and why messages or heartbeats cannot be sent."""
        failures = self._notifier.causes() if self._notifier else ()
        return (*self._starts.causes(), *failures)

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """The call of `kvshim notify test`."""
        return (NOTIFY_TEST.answered_by(self._test),)

    async def _test(self, _request: Empty) -> NotifyTestReply:
        if self._notifier is None:
            raise KvshimError(
                "notifications are off: start the node with --notify-file or --heartbeat-url-file"
            )
        return await self._notifier.test()

    async def _answer(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        repairs = await asyncio.to_thread(recorded_repairs, self._context.data_dir)
        own = self._notifier.agreement.answer(request) if self._notifier else {}
        return {**own, "repairs": [to_json(each) for each in repairs]}
