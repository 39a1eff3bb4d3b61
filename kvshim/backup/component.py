"""A member's backups: assigns the sender, and sends to the `--backup-to` destination.

Members without `--backup-to` also answer the calls of members that have it. Event loop.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvshim.admin.calls import (
    BACKUP_DISMISS,
    BACKUP_NOW,
    BACKUP_PRUNE,
    BACKUP_SETTINGS,
    AdminHandler,
    BackupNowReply,
    BackupNowRequest,
    BackupSettings,
    DismissReply,
    Empty,
    PruneReply,
    PruneRequest,
)
from kvshim.admin.status import BackupReport, Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.backup.layout.names import PIN_NAME, REHEARSAL
from kvshim.backup.sending.sender_assignment import AssignmentRequest, SenderAssignment
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import JsonObject, to_json
from kvshim.cluster.integrity.content_hash import ContentHash
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import BACKUP_ASSIGNMENT, BACKUP_HASH
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.backup_causes import cannot_take_over, causes_of, not_mounted
from kvshim.cluster.operator.diagnosis import rehearsal
from kvshim.logs import LogEvent
from kvshim.store.apply.backup_retention import retention_of
from kvshim.store.apply.members import founding_of
from kvshim.store.backend.last_backup import remove_copies
from raft.transport import CallRefused

if TYPE_CHECKING:
    from kvshim.backup.sending.member_host import LogFiles
    from kvshim.backup.sending.sender import BackupSender

KNOWN_SECONDS: Final = 20.0
"""A member with --backup-to and data asks for an assignment within this time of connecting."""

_NOT_COMPARED: Final = StatusCode.BACKUP_NOT_COMPARED.cause(
    "the backup destination has not answered yet, so it is unknown whether it has newer data",
    "wait, or check that the destination is reachable",
)

_REHEARSAL_REASON: Final = (
    "this cluster is a restore rehearsal, which never sends or deletes backups"
)


class Backups:
    """Assigns senders as the leader, and runs this member's sender.

    `sender` is None without `--backup-to`.
    """

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        corruption_handler: CorruptionHandler,
        storage: LogFiles,
    ) -> None:
        """Also registers the handlers of this member's calls."""
        self._context = context
        self._peers = peers
        self._now = asyncio.get_running_loop().time
        self._assignment = SenderAssignment(context.registry.own_id, self._now)
        contents = ContentHash(
            context.store,
            context.reader.on_thread,
            lambda: corruption_handler.is_replacing or bool(context.log.status().refusal),
        )
        self.sender: BackupSender | None = None
        if context.config.backup is not None:
            from kvshim.backup.sending.member_host import MemberHost  # most nodes load none of it

            host = MemberHost(context, peers, corruption_handler, storage, self._assignment)
            self.sender = host.make_sender(context.config.backup, contents)
            self._warning, self._last_run = host.warning, host.last_run
        peers.calls.answer(BACKUP_ASSIGNMENT, self._handle_assignment)
        peers.calls.answer(BACKUP_HASH, contents.handle)

    async def before_serving(self, spent_seconds: float) -> None:
        """Look for a rollback, of which only its backups can tell a sole voter."""
        if self.sender is None or not self._context.registry.is_sole_voter:
            return
        if proof := await self.sender.look_for_rollback(self._last_run, spent_seconds):
            self._context.outdated.set(proof)

    async def run(self) -> None:
        """Send until cancelled."""
        if self.sender is not None:
            if not self._is_rehearsal():
                await first_of(self.sender.run(), self._until_rehearsal())
            self.sender = None
            self._context.logger.warn(
                LogEvent.FLAG_NO_EFFECT, name="--backup-to", reason=_REHEARSAL_REASON
            )
        with suppress(OSError):
            await asyncio.to_thread(remove_copies, self._context.data_dir)
        await asyncio.Event().wait()

    async def stop(self) -> None:
        """Send the last changes."""
        if self.sender is not None:
            await self.sender.flush()

    def _is_rehearsal(self) -> bool:
        with self._context.store.read_meta() as view:
            return bool(view.meta(REHEARSAL))

    async def _until_rehearsal(self) -> None:
        """Wait until the store shows a rehearsal, as after a new member's first snapshot."""
        while not self._is_rehearsal():
            await self._context.registry.changed()

    def reports(self) -> list[BackupReport]:
        """The known reports of members with --backup-to. Only the leader has all of them."""
        if not self._context.leadership.leads:
            return [] if self.sender is None else [self.sender.report()]
        return self._assignment.reports()

    def causes(self) -> Iterable[Cause]:
        """Backup problems for `kvshim status`. Only the leader can report most of them."""
        if self._is_rehearsal():
            return (rehearsal(),)
        sender = self.sender
        own: list[Cause] = []
        if sender is not None and (sender.sends or self._context.registry.is_sole_voter):
            own += map(self._warning, sender.housekeeping.left_behind)
            if sender.is_comparison_overdue:
                own.append(_NOT_COMPARED)
        if not self._context.leadership.leads:
            return own
        explained = {cause.code for cause in own}
        names = {member.id: member.name for member in self._context.registry.holders}
        others = causes_of(self.reports(), names, self._unsettled())
        own += self._missing_mounts()
        return [*own, *(cause for cause in others if cause.code not in explained)]

    def _missing_mounts(self) -> Iterable[Cause]:
        requests = {
            member: candidate.request for member, candidate in self._assignment.candidates().items()
        }
        for member in self._context.registry.holders:
            request = requests.get(member.id)
            if request and (other := next(filter(request.lacks_mount_of, requests.values()), None)):
                yield not_mounted(member.name, member.id, other.mount_point)

    def own_causes(self) -> Iterable[Cause]:
        """What would keep this member from taking over the sending, or exposes what it sends."""
        sender, own = self.sender, self._context.registry.own
        if own is None or sender is None:
            return
        is_standing_by = not sender.sends and not sender.failure
        if is_standing_by and sender.access.problem:
            yield cannot_take_over(own.name, own.id, sender.access.problem)
        if sender.sends and (warning := sender.progress.destination.public_key_warning):
            finding, _, advice = warning.rpartition(": ")
            text = f"on {own.name}, {finding}"
            yield StatusCode.BACKUP_KEY_CHANGED.cause(text, advice, own.id, severity=Severity.INFO)

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """Calls on the admin socket."""
        return (
            BACKUP_SETTINGS.answered_by(self._describe_destination),
            BACKUP_NOW.answered_by(self._back_up_now),
            BACKUP_PRUNE.answered_by(self._prune),
            BACKUP_DISMISS.answered_by(self._dismiss),
        )

    # -- admin socket calls

    async def _describe_destination(self, _request: Empty) -> BackupSettings:
        config = self._context.config.backup
        if config is None:
            raise _no_backups()
        with self._context.store.read_meta() as view:
            founding, retention = founding_of(view), retention_of(view)
        return BackupSettings(
            config.url,
            str(config.key_file or ""),
            self._context.cluster_id,
            founding,
            retention.keep_ms,
            retention.keep_daily_ms,
        )

    async def _back_up_now(self, request: BackupNowRequest) -> BackupNowReply:
        sender, pin = self._own_sender(), request.pin
        if pin and not PIN_NAME.fullmatch(pin):
            raise KvshimError(f"invalid pin name: {pin!r}")
        done = await sender.back_up_now(pin)
        return BackupNowReply(
            name=done.stem,
            revision=done.revision,
            verified=done.verified,
            reason=done.reason,
            url=sender.report().url,
        )

    async def _prune(self, request: PruneRequest) -> PruneReply:
        return await self._own_sender().prune(dry_run=request.dry_run)

    async def _dismiss(self, _request: Empty) -> DismissReply:
        return DismissReply(await self._own_sender().dismiss())

    def _own_sender(self) -> BackupSender:
        if self._is_rehearsal():
            raise KvshimError(f"{_REHEARSAL_REASON}: run this on a member of the real cluster")
        if self.sender is None:
            raise _no_backups()
        return self.sender

    # -- assigning the sender

    async def _handle_assignment(self, values: Mapping[str, Any]) -> JsonObject:
        try:
            request = AssignmentRequest.from_json(values)
        except ValueError:
            raise CallRefused("refused", "the request cannot be read") from None
        return to_json(self._assignment.ask(request))

    def _unsettled(self) -> set[int]:
        """The members that hold data, and have had no time to ask for an assignment."""
        now, registry = self._now(), self._context.registry
        since = {**self._peers.connections().since, registry.own_id: 0.0}
        return {
            member.id
            for member in registry.holders
            if max(since.get(member.id, now), self._context.leadership.since) > now - KNOWN_SECONDS
        }


def _no_backups() -> KvshimError:
    return KvshimError(
        "this node was started without --backup-to: run this on a member that has it"
    )
