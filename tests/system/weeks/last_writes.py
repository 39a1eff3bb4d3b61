"""Writes that go on during a restore, so that the last file of changes always has some.

Without them, that file holds only entries that change no key, and a restore could omit it.
"""

import re
import time
from contextlib import suppress
from datetime import datetime

import grpc

from tests.system.weeks.client import Connection
from tests.system.weeks.machine import Machine
from tests.system.weeks.verdicts import Broken, Violation

KEY = b"/last-write"
WRITE_SECONDS = 0.1


class LastWrites:
    """One thread calls `write` every `WRITE_SECONDS`, and the week's calls the rest."""

    def __init__(self, machine: Machine, etcd: Connection) -> None:
        self._machine, self._etcd = machine, etcd
        self._acknowledged: list[tuple[float, int]] = []
        """The time and the revision of each write."""
        self._sent_at = 0.0

    def write(self) -> None:
        with suppress(grpc.RpcError):
            revision = self._etcd.put(KEY, b"").header.revision
            self._acknowledged.append((time.time(), revision))

    def unsent(self) -> str:
        """An objection, until status has a restore point a whole second after the first write."""
        reports = self._machine.status().get("backups") or ()
        times = (report["sent_ms"] / 1000 for report in reports if report["sends"])
        # A later time is left over from a wrong clock.
        self._sent_at = max((each for each in times if each <= time.time()), default=0.0)
        is_sent = self._revision_at(self._sent_at - 1)
        return "" if is_sent else f"no new write reaches the backups: {reports}"

    def check(self, output: str, restored: Connection) -> None:
        """It must have each write up to that restore point, and up to the time that it prints."""
        printed = re.findall(r"as of (\S+Z)", output)[-1]
        owed = self._revision_at(max(self._sent_at, datetime.fromisoformat(printed).timestamp()))
        has = max((pair.mod_revision for pair in restored.range(KEY).kvs), default=0)
        if has < owed:
            text = f"the restore lacks the write at {owed}: it has {has}, as of {printed}"
            raise Violation(Broken.BACKUPS, text)

    def _revision_at(self, moment: float) -> int:
        return max((revision for at, revision in self._acknowledged if at < moment), default=0)
