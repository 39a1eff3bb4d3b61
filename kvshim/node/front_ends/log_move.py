"""`kvshim move`: the cluster's log moves to PostgreSQL, and members become front ends.

The log stops accepting writes (`kvshim.store.apply.log_move`), the leader sends its store to the
database, and one row there decides whether the log has moved. Before the step DECIDE, any failure
aborts the move, and `kvshim.node.front_ends.move_command` may begin another. After it, the leader
finishes the move, even if it is a new leader. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING, Final

from kvshim.admin.calls import MOVE, AdminHandler, Empty, MoveRequest
from kvshim.admin.status import Cause
from kvshim.base.errors import KvshimError, LogMoveRefused, RequestError
from kvshim.base.lazy import install_advice
from kvshim.base.text import shell
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import (
    LOG_MOVE_BEGIN,
    LOG_MOVE_CHECK,
    LOG_MOVE_NOTE,
    LOG_MOVE_STEP,
    MemberCall,
)
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.database_causes import log_moves
from kvshim.cluster.operator.outage import Outage
from kvshim.config.datastore_url import split_schema
from kvshim.logs import LogEvent
from kvshim.node.front_ends.move_command import Mover, move_log
from kvshim.node.front_ends.moved_log import as_front_end, forget_move, record_move, recorded_move
from kvshim.pb.kvshim.command_pb2 import LogMoveRequest, LogMoveResponse
from kvshim.store.apply.commands import Command
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.members import tie_breaker_of
from raft.interface import LogError, NoLeader
from raft.transport import CallRefused

if TYPE_CHECKING:
    from pglog.database import Database
    from pglog.move import DatabaseContents, InitialSnapshot

ASK_SECONDS: Final = 10.0
"""How long a member may take to answer, and to apply a step of the move."""

LEADER_CHANGED: Final = "the leader has changed: try again"

IN_PROGRESS: Final = "goes on"
ANSWER_SECONDS: Final = 60.0
"""After this long the leader answers that the move is still running: calls have a time limit."""

CONNECT_SECONDS: Final = 3.0
POLL_SECONDS: Final = 0.05
CHECK_SECONDS: Final = 0.2
RETRY_SECONDS: Final = 0.5
LINGER_SECONDS: Final = 0.2
"""How long a member runs after the move, so that its answers arrive."""

LEADER_SECONDS_MAX: Final = 10.0
"""How long a member that cannot query the database waits to learn the outcome from a leader."""


class LogMove(Mover):
    """This member's part in a move of the log."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: ApplyMachine,
        outage: Outage,
        is_spare: Callable[[], bool],
        *,
        wake: asyncio.Event,
    ) -> None:
        """Answer other members, and end reads here once the log may continue elsewhere."""
        self._is_spare = is_spare
        self._context = context
        self._peers = peers
        self._machine = machine
        self._outage = outage
        self.moved_to = ""
        """The database that holds the log, once this member has recorded the move."""
        self._moving: asyncio.Task[None] | None = None
        """The last move that this member led."""
        self._own = ""
        """The move that this member leads, until it is decided."""
        self._snapshot: tuple[str, InitialSnapshot] | None = None
        """The store that this member has sent to the database, and for which move."""
        self._sending = asyncio.Lock()
        """An aborted attempt may still be uploading, and all attempts use the same file."""
        self._recording = asyncio.Lock()
        """Keeps the cleanup after one attempt from erasing the record of the next."""
        self._wake = wake
        """Set when the move may have reached another step, so that an idle member need not poll."""
        context.reader.log_has_moved = self.is_decided
        peers.calls.answer(LOG_MOVE_CHECK, self._check)
        peers.calls.answer(LOG_MOVE_NOTE, self._record)
        peers.calls.answer(LOG_MOVE_BEGIN, self._handle_begin)
        peers.calls.answer(LOG_MOVE_STEP, self._handle_step)

    @property
    def has_moved(self) -> bool:
        """Is the log in PostgreSQL, and has this member recorded that?"""
        return bool(self.moved_to)

    @property
    def has_leader(self) -> bool:
        return self._context.leadership.has_leader

    @property
    def is_in_progress(self) -> bool:
        return self._machine.log_move is not None

    def is_decided(self) -> bool:
        """True if the log in the database may have replaced this one. Any thread."""
        step = self._machine.log_move
        return step is not None and step.step == LogMoveRequest.DECIDE

    def causes(self) -> Sequence[Cause]:
        """The causes for `kvshim status`."""
        step = self._machine.log_move
        return [] if step is None else [log_moves(step.address)]

    def admin_handlers(self) -> Sequence[AdminHandler]:
        """Calls on the admin socket."""
        return (MOVE.answered_by(self._admin_move),)

    async def _admin_move(self, request: MoveRequest) -> Empty:
        """The operator's call. Raises `KvshimError`, `RequestError`."""
        if self._context.config.datastore_endpoint:
            raise LogMoveRefused("this cluster's log is already in PostgreSQL")
        await move_log(self, request.to)
        return Empty()

    async def confirmed_term(self) -> int:
        while True:
            with suppress(NoLeader):
                await self._context.reader.applied(await self._context.log.read_index())
                return self._context.log.status().term
            await asyncio.sleep(RETRY_SECONDS)

    async def ask_leader(self, address: str) -> None:
        leader, payload = self._peers.leader_id(), address
        while payload:
            if leader == self._context.registry.own_id:
                payload = await self._handle_begin(payload)
            else:
                payload = await self._peers.calls.ask(
                    leader, LOG_MOVE_BEGIN, payload, 2 * ANSWER_SECONDS
                )

    async def confirm(self) -> None:
        """Return when this member knows where the log is, in case it was down during a move.

        The database knows it, and so does a leader that a majority follows. A spare serves no
        clients itself, so it need not wait, and finds out later.
        """
        if self._is_spare():
            return
        leaderless_until = asyncio.get_running_loop().time() + LEADER_SECONDS_MAX
        while (
            recorded := recorded_move(self._context.config.data_dir)
        ) is not None and not self.has_moved:
            lacks_library = False
            try:
                if (await self._ask_database(recorded.address, recorded.id)).name == "MOVED":
                    await self._record_moved(recorded.id, recorded.address)
                    return
            except ImportError:
                lacks_library = True
            except LogError:
                pass
            try:
                await self._context.reader.applied(await self._context.log.read_index())
                return
            except NoLeader:
                if lacks_library and asyncio.get_running_loop().time() > leaderless_until:
                    raise KvshimError(
                        "the cluster's log may have moved to PostgreSQL while this member was down,"
                        f" and the PostgreSQL driver is not installed: {install_advice('postgres')}"
                    ) from None
                await asyncio.sleep(RETRY_SECONDS)

    async def run(self) -> None:
        """Return when the log has moved, and this member has recorded it. Raises `StorageError`."""
        if self._context.config.datastore_endpoint:
            await asyncio.Event().wait()
        while not self.has_moved:
            self._wake.clear()
            step = self._machine.log_move
            if self._is_spare():
                await self._follow_as_spare()
            elif step is None:
                async with self._recording:
                    if not self._own and not self.is_in_progress:
                        await asyncio.to_thread(forget_move, self._context.config.data_dir)
                await self._wake.wait()
            elif step.step == LogMoveRequest.DECIDE:
                await self._decide(step)
            elif self._context.leadership.leads and step.token != self._own:
                await self._try_propose(LogMoveRequest.REOPEN, step.token, step.address)
                await asyncio.sleep(POLL_SECONDS)
            elif not self.has_leader:
                # The others may have finished the move, and then no leader will report it.
                await self._record_if_moved(step.token, step.address)
                await asyncio.sleep(CHECK_SECONDS)
            else:
                await asyncio.sleep(POLL_SECONDS)
        await asyncio.sleep(LINGER_SECONDS)

    # -- the leader

    async def _move(self, address: str) -> None:
        if self._machine.log_move is not None:
            raise LogMoveRefused("another move of the log is already in progress")
        leadership = self._context.leadership
        term = leadership.term
        await self._ask_all(LOG_MOVE_CHECK, self._check, address)
        if not leadership.leads:
            raise KvshimError(f"the log was not moved: {LEADER_CHANGED}")
        from uuid import uuid4

        self._own = move = str(uuid4())
        try:
            await self._propose(LogMoveRequest.CLOSE, move, address)
            self._context.logger.warn(LogEvent.LOG_MOVES, to=address)
            await self._ask_all(LOG_MOVE_NOTE, self._record, f"{move} {address}")
            self._snapshot = move, await self._send(address)
            await self._propose(LogMoveRequest.DECIDE, move, address)
        except (RequestError, KvshimError, LogError, OSError) as error:
            self._own = ""
            if not await self._finished(move, address):
                self._drop_snapshot()
                # A new leader aborts the move, which makes steps fail with misleading errors.
                cause = error if leadership.term == term else LEADER_CHANGED
                raise KvshimError(f"the log was not moved: {cause}") from None
        finally:
            self._own = ""
        if not await self._finished(move, address):
            raise KvshimError(
                "another log was created in the database in the meantime, so this one was not moved"
            )

    async def _ask_all(
        self, call: MemberCall[str, None], own: Callable[[str], Awaitable[None]], payload: str
    ) -> None:
        """Make a call to all members. Raises `KvshimError` for the first that refuses."""

        async def ask(member: int, name: str) -> None:
            try:
                if member == self._context.registry.own_id:
                    await own(payload)
                else:
                    await self._peers.calls.ask(member, call, payload, ASK_SECONDS)
            except CallRefused as refusal:
                raise KvshimError(f"member {name}: {refusal}") from None
            except OSError, LogError:
                reason = "unreachable; start it, or remove it from the cluster"
                raise KvshimError(f"member {name}: {reason}") from None
            except RequestError as refusal:
                raise KvshimError(f"member {name}: {refusal}") from None

        asked = [ask(member.id, member.name) for member in self._context.registry.members]
        for answer in await asyncio.gather(*asked, return_exceptions=True):
            if isinstance(answer, BaseException):
                raise answer

    async def _propose(self, step: LogMoveRequest.Step, move: str, address: str) -> None:
        request = LogMoveRequest(step=step, token=move, address=address)
        await self._context.proposer.propose(Command("log_move", request), LogMoveResponse)

    async def _try_propose(self, step: LogMoveRequest.Step, move: str, address: str) -> None:
        with suppress(RequestError):  # the next check tries again
            await self._propose(step, move, address)

    async def _finished(self, move: str, address: str) -> bool:
        """Wait until this move is over; returns whether the log has moved to `address`."""
        while not self.has_moved and self._has_applied(move):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
        return self.moved_to == address

    def _drop_snapshot(self) -> None:
        if self._snapshot is not None:
            (_, snapshot), self._snapshot = self._snapshot, None
            snapshot.close()

    async def _send(self, address: str) -> InitialSnapshot:
        database = await _open_database(address)
        await database.create(CONNECT_SECONDS)
        from kvshim.node.front_ends.initial_snapshot import send_initial_snapshot

        async with self._sending:
            return await asyncio.to_thread(
                send_initial_snapshot, self._machine, self._context.config.data_dir, database
            )

    # -- every member

    async def _decide(self, step: LogMoveRequest) -> None:
        """Ask the database, which alone decides at this step; the leader begins the log there."""
        try:
            found = await self._begin(step) or await self._ask_database(step.address, step.token)
            if found.name == "NOTHING" and self._context.leadership.leads:
                self._snapshot = step.token, await self._send(step.address)
                found = await self._begin(step) or found
        except LogError as error:
            reason = str(error).removeprefix("PostgreSQL cannot be used: ")
            if not self._outage.reason:
                self._context.logger.warn(LogEvent.DATABASE_AWAY, reason=reason)
            self._outage.observe(reason)
            await asyncio.sleep(RETRY_SECONDS)
            return
        self._outage.observe("")
        if found.name == "MOVED":
            await self._record_moved(step.token, step.address)
        elif found.name == "OTHER" and self._context.leadership.leads:
            await self._try_propose(LogMoveRequest.GIVE_UP, step.token, step.address)
        else:
            await asyncio.sleep(CHECK_SECONDS)

    async def _follow_as_spare(self) -> None:
        """Wait until this spare is notified of a move, and find out whether it has ended."""
        data_dir = self._context.config.data_dir
        if (recorded := recorded_move(data_dir)) is None:
            await self._wake.wait()
            return
        await self._record_if_moved(recorded.id, recorded.address)
        if self.has_moved:
            return
        with suppress(OSError, CallRefused, LogError, RequestError):
            if await self._peers.calls.ask_leader(LOG_MOVE_STEP, None) != recorded.id:
                async with self._recording:
                    if recorded_move(data_dir) == recorded:
                        await asyncio.to_thread(forget_move, data_dir)
        await asyncio.sleep(CHECK_SECONDS)

    async def _record_if_moved(self, move: str, address: str) -> None:
        with suppress(LogError, ImportError):  # the next check tries again
            if (await self._ask_database(address, move)).name == "MOVED":
                await self._record_moved(move, address)

    async def _handle_step(self, _: None) -> str:
        """Answer `LOG_MOVE_STEP`."""
        await self._context.reader.applied(await self._context.log.read_index())
        step = self._machine.log_move
        return "" if step is None else step.token

    async def _begin(self, step: LogMoveRequest) -> DatabaseContents | None:
        """Begin the log with the store that was sent for this move; None if none was sent."""
        if self._snapshot is None:
            return None
        (move, snapshot), self._snapshot = self._snapshot, None
        try:
            return await asyncio.to_thread(snapshot.begin, move) if move == step.token else None
        finally:
            snapshot.close()

    async def _ask_database(self, address: str, move: str) -> DatabaseContents:
        database = await _open_database(address)
        from pglog.move import find_log

        return await asyncio.to_thread(find_log, database, move)

    async def _record_moved(self, move: str, address: str) -> None:
        await asyncio.to_thread(
            record_move, self._context.config.data_dir, move, address, moved=True
        )
        self._context.logger.warn(LogEvent.LOG_MOVED, to=address)
        self.moved_to = address
        self._wake.set()

    async def _check(self, address: str) -> None:
        """Answer `LOG_MOVE_CHECK`. Raises `LogMoveRefused`."""
        with self._context.store.read_meta() as view:
            tie_breaker = tie_breaker_of(view)
        if tie_breaker.enabled or tie_breaker.ballots:
            here = self._context.data_dir.absolute()
            command = f"kvshim roles --tie-breaker none --data-dir {shell(here)}"
            raise LogMoveRefused(f"front ends have no tie-breaker: first run `{command}` there")
        try:
            as_front_end(self._context.config, address)
            database = await _open_database(address)
            await database.create(CONNECT_SECONDS)
        except ImportError:
            raise LogMoveRefused(
                f"the PostgreSQL driver is not installed on that node: {install_advice('postgres')}"
            ) from None
        except (KvshimError, LogError) as error:
            raise LogMoveRefused(str(error)) from None
        if database.begun:
            raise LogMoveRefused(
                "the database already contains a kvshim log: use an empty database"
            )

    async def _record(self, payload: str) -> None:
        """Answer `LOG_MOVE_NOTE`: the next start then asks the database."""
        move, _, address = payload.partition(" ")
        async with asyncio.timeout(ASK_SECONDS):
            while not self._is_spare() and not self._has_applied(move):  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS / 10)
        data_dir = self._context.config.data_dir
        async with self._recording:
            await asyncio.to_thread(record_move, data_dir, move, address, moved=False)
        self._wake.set()

    def _has_applied(self, move: str) -> bool:
        step = self._machine.log_move
        return step is not None and step.token == move

    async def _handle_begin(self, payload: str) -> str:
        """Answer `LOG_MOVE_BEGIN`: `payload` is an address, or `IN_PROGRESS` to keep waiting."""
        if not self._context.leadership.leads:
            raise LogMoveRefused(LEADER_CHANGED)
        if payload != IN_PROGRESS:
            if self._moving is not None and not self._moving.done():
                raise LogMoveRefused("another move of the log is already in progress")
            self._moving = asyncio.create_task(self._move(payload))
        if self._moving is None:
            raise LogMoveRefused(LEADER_CHANGED)
        await asyncio.wait([self._moving], timeout=ANSWER_SECONDS)
        if not self._moving.done():
            return IN_PROGRESS
        try:
            self._moving.result()
        except KvshimError as error:
            raise LogMoveRefused(str(error)) from None
        return ""


async def _open_database(address: str) -> Database:
    """Raises `LogError`, and `ImportError` without the library for PostgreSQL."""
    # Loading psycopg can outlast the election timeout, and the event loop carries the heartbeats.
    await asyncio.to_thread(import_module, "kvshim.node.front_ends.initial_snapshot")
    from pglog.database import Database

    url, schema = split_schema(address)
    return await Database.find(url, schema=schema, connect_seconds=CONNECT_SECONDS)
