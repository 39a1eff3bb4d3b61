"""Notifies the service manager of a start's progress, so that it grants more time.

systemd kills a unit of `Type=notify` after 90 s without `READY=1`. A start takes longer if the log
is long, or if no majority is present yet. The node asks for more time as long as its event loop
runs.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.node.notify import READY, notify
from raft.interface import Index, LogStatus

NOTIFY_SECONDS: Final = 10.0
MORE_SECONDS: Final = 60

HEAD_START_SECONDS = 5.0
"""How long a start waits for its message about repeated crashes."""

PROBE_WARNING_SECONDS: Final = 200.0
"""kubeadm's startup probe ends a member that is not ready after 240."""

_PROBE_ADVICE: Final = (
    "if Kubernetes restarts this member before it is ready, raise startupProbe.failureThreshold in"
    " its pod's manifest (kubeadm: /etc/kubernetes/manifests/etcd.yaml)"
)


def ask_for_time(phase: str = "") -> None:
    """Any thread. The service manager shows a phase until another replaces it."""
    status = f"\nSTATUS={phase}" if phase else ""
    notify(f"EXTEND_TIMEOUT_USEC={MORE_SECONDS * 1_000_000}{status}")


class StartProgress:
    """Notifies until the node is ready. Event loop."""

    def __init__(self) -> None:
        self._phase: Callable[[], str] = lambda: (
            "opening the data directory, or waiting for the initial members"
        )
        self._is_behind: Callable[[], bool] = lambda: False
        self._notified = False
        self._is_ready = False
        self._crashes_reported = asyncio.Event()

    def watch(self, status: Callable[[], LogStatus], applied: Callable[[], Index]) -> None:
        """Report how much of the log is applied, from now on."""

        def phase() -> str:
            commit, done = status().commit_index, applied()
            if done < commit:
                return f"applying the log: at entry {done} of {commit}"
            return "waiting for quorum"

        self._phase = phase

    def expect_catch_up(self, has_leader: Callable[[], bool]) -> None:
        """Until `caught_up`, the member counts as behind whenever its log has a leader."""
        self._is_behind = has_leader

    def caught_up(self) -> None:
        """The member has applied all that was committed before its start."""
        self._is_behind = lambda: False

    async def warn_of_probe(self, logger: Logger) -> None:
        """Name the probe's setting shortly before the probe would end a member that is behind."""
        await asyncio.sleep(PROBE_WARNING_SECONDS)
        if self._is_behind():
            logger.warn(
                LogEvent.SLOW_CATCH_UP, after_seconds=PROBE_WARNING_SECONDS, advice=_PROBE_ADVICE
            )

    async def run(self) -> None:
        """Notify every few seconds, until the node is ready."""
        while True:
            await asyncio.sleep(NOTIFY_SECONDS)
            if self._is_ready:
                return
            ask_for_time(self._phase())
            self._notified = True

    def begin_reports(self, config: Config, logger: Logger) -> None:
        """Tell a person of repeated crashes, and of a start that outlasts --notify-delay."""
        self._reports = asyncio.create_task(self._report_problems(config, logger))

    def end_reports(self) -> None:
        """From now on, something else notifies."""
        self._reports.cancel()

    async def _report_problems(self, config: Config, logger: Logger) -> None:
        if config.notify is None:
            self._crashes_reported.set()
            return
        from kvshim.notifications.not_serving import LoneSender

        sender = LoneSender(config.notify, config.name, config.data_dir.absolute())
        await sender.report_crashes(logger)
        self._crashes_reported.set()
        await sender.report_long_start(self._current_phase, logger)

    async def crashes_reported(self) -> None:
        """Wait briefly for that message, since opening the data may kill the node again."""
        with suppress(TimeoutError):
            async with asyncio.timeout(HEAD_START_SECONDS):
                await self._crashes_reported.wait()

    def _current_phase(self) -> str:
        return self._phase()

    def waits(self, reason: str) -> None:
        """Notify that the start is over, so that a wait for the operator holds up no boot."""
        self.end_reports()
        self._is_ready = self._notified = True
        notify(f"{READY}\nSTATUS={reason}")

    def ready(self) -> None:
        """Notify that the node serves."""
        self._is_ready = True
        notify(f"{READY}\nSTATUS=serving" if self._notified else READY)
