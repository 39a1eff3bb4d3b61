"""Notifications of a node that does not serve: it exits, keeps crashing, or waits at its start.

It has no status and no peers, so it sends for itself. Once it serves again, its `ClusterNotifier`
finds the problem in the ledger, and ends it.
"""

import asyncio
import os
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import (
    KvshimError,
    MemberRemoved,
    MemberRetired,
    StorageError,
)
from kvshim.base.launch import in_container
from kvshim.base.text import shell
from kvshim.config.model import NotifyConfig
from kvshim.logs import LogEvent, Logger
from kvshim.notifications.containment import contained
from kvshim.notifications.delivery import Delivered, Recipients
from kvshim.notifications.ledger import OWN, LedgerEntry
from kvshim.notifications.ledger_file import load_ledger, save_ledger
from kvshim.notifications.messages import compose, signature
from kvshim.notifications.problems import Observation, key_of
from kvshim.notifications.schedule import Schedule
from kvshim.notifications.unclean_starts import problem_at_start
from kvshim.store.backend.datadir import InUse

SEND_SECONDS_MAX: Final = 15.0
"""The node's exit waits for this. systemd allows a stop 20 s."""

_KEY_WORDS: Final = 8

_CONTAINER_START_SECONDS: Final = 120.0
"""kubeadm's startup probe kills a member that is not ready after four minutes."""


def start_delay(config: NotifyConfig) -> float:
    """The delay for a node that has not served since its start."""
    return min(config.delay_s, _CONTAINER_START_SECONDS) if in_container() else config.delay_s


def _key_of_exit(reason: str) -> str:
    """The ledger's key for an error, so that a message is not repeated but another one is sent.

    It omits numbers and paths, which may differ at each start.
    """
    words = [word for word in reason.split() if word.strip(":,;").isalpha()]
    return OWN + " ".join(words[:_KEY_WORDS])


@dataclass(frozen=True, slots=True)
class LoneSender:
    """Sends for one node."""

    config: NotifyConfig
    name: str
    data_dir: Path

    def report_exit(self, error: KvshimError) -> Sequence[str]:
        """Send at once, since nothing may restart the node. Returns the failures. Main thread."""
        if isinstance(error, InUse | MemberRemoved):  # it runs already, or is meant to be gone
            return ()
        if not isinstance(error, MemberRetired | StorageError) and self._restarts_during_boot():
            return ()
        if isinstance(error, StorageError):
            text, action = f"{self.name} has stopped", "it exited to protect the data"
        else:
            text, action = f"{self.name} refuses to start", "it exited without serving clients"
        reason = error.finding
        advice = "do what the error says, then start the node; its log has the details"
        if in_container():
            advice += (
                "; to run commands, see docs/containers.md or docs/kubeadm.md#install-etcd-run"
            )
        problem = StatusCode.NOT_SERVING.cause(f"{text}: {reason}", error.steps or advice)
        try:
            return asyncio.run(self._send(_key_of_exit(reason), problem, action))
        except (OSError, RuntimeError) as shortage:  # of descriptors or threads
            return [str(shortage)]

    async def report_crashes(self, logger: Logger) -> None:
        """Send at once if the node keeps crashing: this run may be short too. Event loop."""
        with contained(logger):
            for problem in problem_at_start(self.data_dir, self.name):
                for failure in await self._send(key_of(problem), problem, "it is starting again"):
                    logger.warn(LogEvent.NOTIFY_FAILED, error=failure)

    async def report_long_start(self, phase: Callable[[], str], logger: Logger) -> None:
        """Send after the delay, and then daily, until cancelled. Event loop."""
        advice = f"run `kvshim status --data-dir {shell(self.data_dir)}` there, and read its log"
        while True:
            await asyncio.sleep(start_delay(self.config))
            text = f"{self.name} has not finished starting: {phase()}"
            problem = StatusCode.NOT_SERVING.cause(text, advice)
            with contained(logger):
                for failure in await self._send(f"{OWN}starting", problem, "it keeps waiting"):
                    logger.warn(LogEvent.NOTIFY_FAILED, error=failure)

    async def report_waiting(self, error: KvshimError, logger: Logger) -> None:
        """Send at once, and then daily, until cancelled. Event loop."""
        text, key = f"{self.name} cannot start: {error.finding}", _key_of_exit(error.finding)
        problem = StatusCode.NOT_SERVING.cause(text, error.steps)
        while True:
            with contained(logger):
                for failure in await self._send(key, problem, "it waits, and serves no clients"):
                    logger.warn(LogEvent.NOTIFY_FAILED, error=failure)
            await asyncio.sleep(self.config.delay_s)

    def _restarts_during_boot(self) -> bool:
        """A service or a container is started again, and its address or disk may only be late."""
        is_supervised = "NOTIFY_SOCKET" in os.environ or in_container()
        return is_supervised and time.monotonic() < self.config.delay_s  # counts from the boot

    async def _send(self, key: str, problem: Cause, action: str) -> Sequence[str]:
        if self.config.file is None:
            return ()
        now, schedule = time.time(), Schedule(0, await load_ledger(self.data_dir))
        schedule.observe(Observation({key: problem}, has_quorum=False), 0)
        attempt_key = f"{OWN}attempt/{problem.code}"
        notice, last = next(schedule.due(now, {}), None), schedule.ledger.get(attempt_key)
        if notice is None or (last and abs(now - last.sent_at) < self.config.delay_s):
            return ()
        attempt = LedgerEntry(last.version + 1 if last else 1, now)
        schedule.record({attempt_key: attempt})
        if not await save_ledger(self.data_dir, schedule.ledger):
            return ["every restart would repeat it: make the data directory or /dev/shm writable"]
        sender = signature(self.name, socket.gethostname(), now)
        recipients = Recipients(self.config.file, seconds_max=SEND_SECONDS_MAX)
        message, delivered = compose(notice.event, notice.causes, action, sender), Delivered()
        outcome = await recipients.send(message, delivered)
        if delivered.to_anyone:
            cleared = replace(attempt, version=attempt.version + 1, sent_at=-self.config.delay_s)
            schedule.record({**notice.entries, attempt_key: cleared})
            await save_ledger(self.data_dir, schedule.ledger)
        return outcome.failures
