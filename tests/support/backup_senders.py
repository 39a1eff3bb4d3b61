"""Two members' senders on one log, with intervals of milliseconds instead of seconds."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from kvshim.backup import catalog, copier, copy_uploader, sender
from kvshim.backup.copier import Copier, UploadResult
from kvshim.backup.copy_uploader import CopyUpload
from kvshim.backup.folder import Folder
from kvshim.backup.options import BackupOptions
from kvshim.backup.places import PlaceError, StoredFile
from kvshim.backup.restore_selection import ClusterBackups, newest_timeline
from kvshim.backup.retention import Retention
from kvshim.backup.sender import BackupSender
from kvshim.backup.sender_assignment import SenderAssignment
from kvshim.backup.upload_job import UploadJob
from kvshim.errors import KvshimError, RevisionCompacted
from kvshim.mvcc.hashing import hash_content
from raft.interface import Index, LogStatus, Membership, Term
from tests.support.backups import CLUSTER, Source
from tests.support.waiting import async_wait_until

SETTLE_SECONDS_MAX = 30.0


class Flaky:
    """A place that fails at random, before or after it did its work."""

    def __init__(self, place: Folder, chance: random.Random) -> None:
        self._place = place
        self._chance = chance
        self.share = 0.0

    @property
    def id(self) -> str:
        return self._place.id

    async def pages(self, *arguments: str, **named: str) -> AsyncIterator[list[StoredFile]]:
        self._fail_at_random("503")
        async for page in self._place.pages(*arguments, **named):
            yield page
            self._fail_at_random("the connection was cut")

    def _fail_at_random(self, reason: str) -> None:
        if self.share and self._chance.random() < self.share:
            raise PlaceError(reason)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._place, name)

        async def call(*arguments: Any, **named: Any) -> Any:
            self._fail_at_random("503")
            done = await method(*arguments, **named)
            self._fail_at_random("the connection was cut")
            return done

        return call


class SilentLogger:
    """A logger that drops all lines."""

    def __getattr__(self, _name: str) -> Any:
        return lambda *_, **__: None


async def ignore_copy(_copy: UploadResult, _place: str) -> None:
    """The node's own note of a copy."""


class Member:
    """One of two members that may send."""

    def __init__(
        self, number: int, source: Source, place: Flaky, assignment: SenderAssignment
    ) -> None:
        self.number, self.source, self.place, self.assignment = number, source, place, assignment
        self.directory = source.directory / f"member-{number}"
        self.directory.mkdir()
        self.copy_seconds = 0.3
        self.key_file: Path | None = None
        self.sender: BackupSender | None = None
        self.task: asyncio.Task[None] | None = None

    def start(self) -> None:
        source = self.source
        store, log_path = source.store, source.directory / "raft.db"

        def hashed(revision: int) -> Mapping[str, Any]:
            try:
                found = hash_content(store, revision)
            except RevisionCompacted:
                return {"refused": "compacted"}
            return {"hash": found.hash, "compact": found.compact_revision}

        async def read_index() -> Index:
            return Index(source.index)

        async def turn(report: Mapping[str, Any]) -> bool:
            return self.assignment.ask(self.number, report)

        self.sender = BackupSender(
            BackupOptions("s3://unused", self.key_file, Retention(), self.copy_seconds),
            Copier(self.directory, log_path, store, lambda: 0, lambda: [hashed], run=self.carry),
            cluster_id=source.cluster_id,
            log_path=log_path,
            log_status=self.status,
            read_index=read_index,
            cluster_version=lambda: source.cluster_version,
            restored_from=lambda: 0,
            turn=turn,
            can_send=lambda: True,
            on_copy=ignore_copy,
            logger=SilentLogger(),
            wall_clock=lambda: source.time_ms / 1000,
        )
        self.task = asyncio.create_task(self.sender.run())

    def status(self) -> LogStatus:
        last = Index(self.source.index)
        own = self.number
        return LogStatus(own, own, Term(2), Index(1), last, last, Membership())

    async def carry(self, job: UploadJob, on_sent: Callable[[], None]) -> Mapping[str, Any]:
        said: dict[str, Any] = {}
        try:
            upload = CopyUpload(job, self.place)  # type: ignore[arg-type]
            sent = await upload.send()
            said["sent"] = True
            on_sent()
            await upload.prove(sent)
            said["proved"] = True
        except KvshimError as error:
            said["error"] = str(error)
        return said

    async def kill(self) -> None:
        if self.task is not None:
            self.task.cancel()
            with suppress(asyncio.CancelledError):
                await self.task
        self.task = None


def shorten_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten all intervals to milliseconds."""
    for name, seconds in {
        "POLL_SECONDS": 0.002,
        "SEND_SECONDS": 0.01,
        "ASK_SECONDS": 0.004,
        "ALONE_SECONDS": 0.05,
        "RETRY_SECONDS": 0.005,
        "COPY_RETRY_SECONDS": 0.02,
        "TROUBLE_SECONDS": 0.05,
        "CHECK_PLACE_SECONDS": 0.1,
    }.items():
        monkeypatch.setattr(sender, name, seconds)
    monkeypatch.setattr(copier, "SPARE_BYTES", 0)
    monkeypatch.setattr(copier, "_POLL_SECONDS", 0.002)
    monkeypatch.setattr(copy_uploader, "_POLL_SECONDS", 0.005)
    monkeypatch.setattr(copy_uploader, "CHANGES_SECONDS_MAX", 0.2)
    monkeypatch.setattr("kvshim.backup.sender_assignment.GONE_SECONDS", 0.05)
    monkeypatch.setattr("kvshim.backup.sender_assignment.GATHER_SECONDS", 0.01)


async def settled(members: Iterable[Member], source: Source) -> None:
    """Wait until a restore of the newest state has all entries."""

    async def is_complete() -> bool:
        return await newest(source) == source.index

    def reports() -> object:
        return source.index, [member.sender.report() for member in members if member.sender]

    await async_wait_until(is_complete, SETTLE_SECONDS_MAX, reports, every=0.01)


async def newest(source: Source) -> int:
    found = ClusterBackups(CLUSTER, await catalog.timelines(source.place, CLUSTER))
    return newest_timeline([found])[1].end[0].index if found.whole else 0
