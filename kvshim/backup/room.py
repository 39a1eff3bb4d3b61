"""A member's backups: owns whose turn it is to send, and sending where `--backup-to` says.

Every member answers those that have `--backup-to`. Event loop.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvshim.backend.last_backup import BackupRecord, record_backup, remove_copies
from kvshim.backup.names import PREDECESSOR, REHEARSAL
from kvshim.backup.sender_assignment import SenderAssignment
from kvshim.config import BackupConfig
from kvshim.errors import KvshimError, StorageError
from kvshim.integrity.content_hash import ContentHash
from kvshim.integrity.corruption_handler import CorruptionHandler
from kvshim.logs import LogEvent
from kvshim.membership.context import MemberContext
from kvshim.membership.member_calls import BACKUP_HASH, BACKUP_TURN
from kvshim.membership.peers import Peers
from kvshim.operator.backup_causes import causes_of
from kvshim.operator.diagnosis import Cause, rehearsal
from kvshim.room import AdminHandler, first_of

if TYPE_CHECKING:  # most nodes load none of it
    from kvshim.backup.copier import HashSource, UploadResult
    from kvshim.backup.sender import BackupSender

KNOWN_SECONDS: Final = 20.0
"""A member that is there for so long, and never asked for its turn, has no --backup-to."""

_MS_A_SECOND: Final = 1000
_REHEARSES: Final = "this cluster is a rehearsal, which never sends or deletes backups"


class Backups:
    """See the module. `sender` is None without `--backup-to`."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        corruption_handler: CorruptionHandler,
        log_path: Path,
    ) -> None:
        """Answer other members from now on."""
        self._context = context
        self._peers = peers
        self._corruption_handler = corruption_handler
        self._now = asyncio.get_running_loop().time
        self._turns = SenderAssignment(context.book.own_id, self._now)
        self._contents = ContentHash(
            context.store, context.reader.on_thread, lambda: corruption_handler.is_replacing
        )
        wanted = context.config.backup
        self.sender = self._make_sender(wanted, log_path) if wanted is not None else None
        peers.calls.answer(BACKUP_TURN, self._handle_turn)
        peers.calls.answer(BACKUP_HASH, self._contents.handle)

    async def run(self) -> None:
        """Send until cancelled."""
        if self.sender is not None:
            if not self._is_rehearsal():
                await first_of(self.sender.run(), self._until_rehearsal())
            self.sender = None
            self._context.logger.warn(
                LogEvent.FLAG_NO_EFFECT, name="--backup-to", reason=_REHEARSES
            )
        with suppress(OSError):
            await asyncio.to_thread(remove_copies, self._context.data_dir)
        await asyncio.Event().wait()

    def _is_rehearsal(self) -> bool:
        with self._context.store.read_short() as view:
            return bool(view.meta(REHEARSAL))

    async def _until_rehearsal(self) -> None:
        """A member that joins a rehearsal learns of it with its first snapshot."""
        while not self._is_rehearsal():
            await self._context.book.changed()

    def reports(self) -> list[Mapping[str, Any]]:
        """What the members that have --backup-to say, as far as this one knows: the leader all."""
        if not self._context.leadership.leads:
            if self.sender is None:
                return []
            return [{"member_id": f"{self._context.book.own_id:x}", **self.sender.report()}]
        return [
            {"member_id": f"{member:x}", **asker.report}
            for member, asker in sorted(self._turns.candidates().items())
        ]

    def causes(self) -> Iterable[Cause]:
        """What is wrong with backups; only the leader knows."""
        if self._is_rehearsal():
            return (rehearsal(),)
        if not self._context.leadership.leads:
            return ()
        return causes_of(self.reports(), self._settled_holders())

    def admin_handlers(self) -> Mapping[str, AdminHandler]:
        """Calls on the admin socket."""
        return {"backup": self._tell_place, "backup-now": self._copy_now}

    # -- the operator's calls

    async def _tell_place(self, _arguments: Mapping[str, Any]) -> Mapping[str, Any]:
        config = self._context.config.backup
        if config is None:
            raise _no_backups()
        return {"url": config.url, "key_file": str(config.key_file or "")}

    async def _copy_now(self, _arguments: Mapping[str, Any]) -> Mapping[str, Any]:
        if self._is_rehearsal():
            raise KvshimError(f"{_REHEARSES}: run this on a member of the real cluster")
        if self.sender is None:
            raise _no_backups()
        done = await self.sender.copy_now()
        return {
            "name": done.stem,
            "revision": done.revision,
            "proved": done.proved,
            "reason": done.reason,
            "place": self.sender.report()["url"],
        }

    # -- whose turn it is

    async def _handle_turn(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"turn": self._turns.ask(int(request["member"], 16), request)}

    async def _ask_for_turn(self, report: Mapping[str, Any]) -> bool:
        own_id = self._context.book.own_id
        if self._context.leadership.leads:
            return self._turns.ask(own_id, report)
        request = {**report, "member": f"{own_id:x}"}
        return bool((await self._peers.calls.ask_leader(BACKUP_TURN, request))["turn"])

    def _settled_holders(self) -> Mapping[int, str]:
        """By id, names of members that hold the data and have had time to ask for their turn."""
        now, book = self._now(), self._context.book
        long_ago = now - KNOWN_SECONDS
        if self._context.leadership.since > long_ago:
            return {}
        since = {**self._peers.connections().since, book.own_id: 0.0}
        return {each.id: each.name for each in book.holders if since.get(each.id, now) < long_ago}

    # -- sending

    def _make_sender(self, wanted: BackupConfig, log_path: Path) -> BackupSender:
        from kvshim.backup.copier import Copier
        from kvshim.backup.options import BackupOptions
        from kvshim.backup.retention import Retention
        from kvshim.backup.sender import BackupSender

        context = self._context
        store, log = context.store, context.log
        copier = Copier(
            context.data_dir,
            log_path,
            store,
            lambda: store.backend.sizes().db_bytes,
            self._hashes,
        )
        retention = Retention(
            int(wanted.keep_s * _MS_A_SECOND), int(wanted.keep_daily_s * _MS_A_SECOND)
        )
        return BackupSender(
            BackupOptions(wanted.url, wanted.key_file, retention, wanted.copy_interval_s),
            copier,
            cluster_id=context.cluster_id,
            log_path=log_path,
            log_status=log.status,
            read_index=log.read_index,
            cluster_version=lambda: context.version.current,
            restored_from=self._restored_from,
            turn=self._ask_for_turn,
            can_send=self._is_able,
            on_copy=self._on_copy,
            logger=context.logger,
        )

    def _hashes(self) -> Sequence[HashSource]:
        """This member, and one other that holds the data."""
        book = self._context.book
        reached = self._peers.reached() - {book.own_id}
        others = [member.id for member in book.holders if member.id in reached]
        return [self._contents.at, *(partial(self._hash_of, member) for member in others[:1])]

    async def _hash_of(self, member: int, revision: int) -> Mapping[str, Any]:
        try:
            return await self._peers.calls.ask(member, BACKUP_HASH, {"revision": revision})
        except Exception:  # the network's, or an older program's: it is not compared
            return {"refused": "no answer"}

    def _restored_from(self) -> int:
        with self._context.store.read_short() as view:
            return int.from_bytes(view.meta(PREDECESSOR) or b"", "big")

    def _is_able(self) -> bool:
        """Does this member hold the data, and rightly? A spare may have an old store."""
        context = self._context
        holds = any(member.id == context.book.own_id for member in context.book.holders)
        in_doubt = self._corruption_handler.is_replacing or context.alarms.own_corrupt
        return holds and context.store.applied_index > 0 and not (in_doubt or self._is_rehearsal())

    async def _on_copy(self, done: UploadResult, place: str) -> None:
        logger = self._context.logger
        record = BackupRecord(time.time(), "backup-to", place, done.revision)
        with suppress(StorageError):
            await asyncio.to_thread(record_backup, self._context.data_dir, record)
        logger.info(LogEvent.BACKUP_COPIED, revision=done.revision, place=place, proved=done.proved)
        if not done.proved:
            logger.warn(LogEvent.BACKUP_NOT_PROVED, place=place, reason=done.reason)


def _no_backups() -> KvshimError:
    return KvshimError("this node was started without --backup-to")
