"""Notifications of a running member. Event loop.

One loop takes the status. After each status, two others send messages and heartbeats, so that a
server that hangs delays nothing else.
"""

import asyncio
import math
import socket
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from kvshim.admin.calls import NotifyTestReply
from kvshim.admin.status import NOT_DIAGNOSED, Cause, NodeStatus
from kvshim.admin.status_codes import StatusCode
from kvshim.base.component import first_of
from kvshim.base.periodic import next_tick
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.member_calls import MemberCalls
from kvshim.cluster.operator.kubernetes_watch import KubernetesWatch
from kvshim.config.model import NotifyConfig
from kvshim.logs import LogEvent
from kvshim.notifications.agreement import Agreement
from kvshim.notifications.containment import contained
from kvshim.notifications.delivery import HEARTBEAT, Recipients, recipients_of, try_all
from kvshim.notifications.ledger import Ledger
from kvshim.notifications.ledger_file import load_ledger, save_ledger
from kvshim.notifications.messages import (
    Occasion,
    action_of,
    compose,
    retry_message,
    signature,
    trial_message,
    utc_minute,
)
from kvshim.notifications.not_serving import start_delay
from kvshim.notifications.outbox import MessageOutbox
from kvshim.notifications.problems import key_of, observation_of
from kvshim.notifications.schedule import Schedule
from kvshim.notifications.unclean_starts import UncleanStarts
from kvshim.store.backend.repairs import recorded_repairs

HEARTBEAT_SECONDS: Final = 60.0

_FIRST_LEADER_SECONDS: Final = 10.0
_ADVICE: Final = "check that file and the service, then run `kvshim notify test` on that machine"


class ClusterNotifier:
    """Watches the cluster, and sends what is due."""

    def __init__(
        self,
        context: MemberContext,
        config: NotifyConfig,
        calls: MemberCalls,
        status: Callable[[], Awaitable[NodeStatus]],
        starts: UncleanStarts,
        *,
        is_sent_by_others: Callable[[Cause], bool],
        kubernetes: KubernetesWatch,
    ) -> None:
        self._context = context
        self._config = config
        self._status = status
        self._starts = starts
        self._is_sent_by_others = is_sent_by_others
        self._kubernetes = kubernetes
        self._schedule = Schedule(config.delay_s, {}, start_delay(config))
        self.agreement = Agreement(
            self._schedule, calls, context.registry.own_id, lambda: list(self._names())
        )
        self._outbox = MessageOutbox(Recipients(config.file)) if config.file else None
        self._saved: Ledger = {}
        self._health = NOT_DIAGNOSED
        self._now = asyncio.get_running_loop().time
        self._wakes: list[asyncio.Event] = []
        self._beat_at = -math.inf
        self._beat_failures: Sequence[str] = ()
        self._logged: Sequence[Cause] = ()

    async def run(self) -> None:
        """Work until cancelled."""
        self._saved = await load_ledger(self._context.data_dir)
        self._schedule.record(self._saved)
        jobs = []
        if self._outbox is not None:
            jobs.append(self._after_each_status(partial(self._send_round, self._outbox)))
        for recipients in recipients_of(None, self._config.heartbeat_file):
            jobs.append(self._after_each_status(partial(self._beat, recipients)))
        await first_of(*jobs, self._watch())

    def causes(self) -> Sequence[Cause]:
        """Why messages or heartbeats cannot be sent."""
        own_id, name, found = self._context.registry.own_id, own_name(self._context), []
        if self._outbox is not None and self._outbox.failures:
            text = f"{name} cannot send notifications: {'; '.join(self._outbox.failures)}"
            found.append(StatusCode.NOTIFY_FAILED.cause(text, _ADVICE, own_id))
        if self._beat_failures:
            text = f"{name} cannot call its heartbeat URL: {'; '.join(self._beat_failures)}"
            found.append(StatusCode.HEARTBEAT_FAILED.cause(text, _ADVICE, own_id))
        return found

    async def test(self) -> NotifyTestReply:
        """Try both files. After a success, what has failed before is retried at once."""
        files = recipients_of(self._config.file, self._config.heartbeat_file)
        reply = await try_all(files, trial_message(self._signature()))
        if not reply.failures:
            self._beat_failures = ()
            if self._outbox is not None:
                self._outbox.end_pause()
            self._wake()
        return reply

    async def _watch(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(min(_FIRST_LEADER_SECONDS, self._config.delay_s)):
                await self._context.leadership.wait_for_leader()
        last = self._now()
        while True:
            with contained(self._context.logger):
                status = await self._status()
                seconds, last = self._now() - last, self._now()
                self._health = status.health
                observation = observation_of(status).covering(self._is_sent_by_others)
                self._schedule.observe(observation, seconds)
                if self._kubernetes.awaits_renewal:
                    self._schedule.keep_open([key_of(StatusCode.KUBERNETES_DOWN.cause(""))])
                self._wake()
            await next_tick(self._config.poll_s)

    def _wake(self) -> None:
        for wake in self._wakes:
            wake.set()

    async def _after_each_status(self, step: Callable[[], Awaitable[None]]) -> None:
        self._wakes.append(wake := asyncio.Event())
        while True:
            await wake.wait()
            wake.clear()
            with contained(self._context.logger):
                await step()
            before, self._logged = self._logged, self.causes()
            for cause in self._logged:
                if cause not in before:
                    self._context.logger.warn(LogEvent.NOTIFY_FAILED, error=cause.text)

    async def _beat(self, recipients: Recipients) -> None:
        interval = min(HEARTBEAT_SECONDS, self._config.delay_s)
        is_due = self._now() - self._beat_at > interval - 0.9 * self._config.poll_s
        if is_due and self._health.can_write and not self._starts.causes():
            self._beat_at = self._now()
            self._beat_failures = (await recipients.send(HEARTBEAT)).failures

    async def _send_round(self, outbox: MessageOutbox) -> None:
        await outbox.begin_round()
        repairs = await self._exchange()
        while outbox.is_ready and any(self._schedule.due(time.time(), repairs)):
            async with self.agreement.claim() as may_send:
                notice = next(self._schedule.due(time.time(), repairs), None)
                if not may_send or notice is None:
                    break
                has_ended = notice.event is Occasion.RESOLVED
                action = action_of(self._health, () if has_ended else notice.causes)
                message = compose(
                    notice.event, notice.causes, action, self._signature(), notice.repairs
                )
                if not await outbox.send(message):
                    break
                self._schedule.record(notice.entries)
            await asyncio.gather(self._save(), self.agreement.exchange())
            self._context.logger.info(LogEvent.NOTIFIED, title=message.title)
        await self._save()
        await outbox.retry(retry_message(self._signature()))

    async def _exchange(self) -> dict[str, Cause]:
        """Merge ledgers. Returns the finished repairs of all members; `advice` is what was done."""
        names, context = self._names(), self._context
        replies = await self.agreement.exchange()
        records = {member: r.repairs for member, r in replies.items() if not r.is_ending_own}
        own = await asyncio.to_thread(recorded_repairs, context.data_dir)
        repairs = {}
        for member, found in {**records, context.registry.own_id: own}.items():
            name = name_or_id(names.get(member), member)
            for each in filter(lambda record: record.action, found):
                began = utc_minute(each.began_at)
                text = f"the {each.part.value} of {name}, at {began}: {each.finding}"
                key = f"repair/{each.part.value}/{each.began_at}"  # a recovery changes member ids
                repairs[key] = StatusCode.REPAIRED.cause(text, each.action, member)
        return repairs

    async def _save(self) -> None:
        ledger, data_dir = self._schedule.ledger, self._context.data_dir
        if ledger != self._saved and await save_ledger(data_dir, ledger):
            self._saved = ledger

    def _names(self) -> dict[int, str]:
        return {member.id: member.name for member in self._context.registry.members}

    def _signature(self) -> str:
        context = self._context
        return signature(context.config.name, socket.gethostname(), time.time(), context.cluster_id)
