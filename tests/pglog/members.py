"""Front ends whose state machine stores all commands; they call each other over TCP."""

import asyncio
import itertools
import json
import time
from collections.abc import Sequence
from pathlib import Path

from pglog.database import Database
from pglog.fitness import WriterFitness
from pglog.identity import SeenTimelines
from pglog.options import DatabaseNotes, FrontEnd, PostgresHooks, PostgresOptions, Replacement
from pglog.postgres_log import PostgresLog
from pglog.wire import CALL_BYTES_MAX
from raft.core.messages import InstallSnapshot, Message
from raft.interface import (
    Entry,
    Index,
    LogError,
    MemberId,
    Membership,
    NoLeader,
    ProposalDropped,
    SnapshotMeta,
    Term,
)
from raft.options import NodeHooks
from raft.transport import CallPeer, Identity, PeerTransport, TransportOptions
from tests.support.waiting import async_wait_until

_ids = itertools.count(101)

LOST = b"history was lost"


class Ledger:
    """A state machine whose state is the list of all non-empty commands."""

    def __init__(self) -> None:
        self.place = (1, 1)
        self.commands: list[str] = []
        self.installed = 0
        self.stalled = False
        self.unapplied_at_loss: int | None = None
        """Entries that the log had not seen applied when it asked for the command after a loss."""
        self._reported = 1
        self.replacing_seconds = 0.0
        self.timelines = SeenTimelines()
        self.set_aside: list[list[str]] = []
        self._accepted: dict[int, tuple[SnapshotMeta, list[str]]] = {}

    def apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            assert entry.index == self.place[0] + 1
            new = [entry.data.decode()] if entry.data else []
            # No call between these two lines, so the test's thread sees both or neither.
            self.place = (entry.index, entry.term)
            self.commands += new

    def applied_index(self) -> Index:
        self._reported = self.place[0]
        return Index(self.place[0])

    def lost_history_command(self) -> bytes:
        self.unapplied_at_loss = self.place[0] - self._reported
        return LOST

    def before_replacing(self, new: Replacement) -> None:
        time.sleep(self.replacing_seconds)
        if new.is_ahead:
            self.set_aside.append(list(self.commands))

    def has_unannounced_loss(self) -> bool:
        announced = self.commands.count(LOST.decode())
        return any(announced <= old.count(LOST.decode()) for old in self.set_aside)

    def durable_index(self) -> Index:
        return Index(self.place[0])

    def pending_bytes(self) -> int:
        return 1 << 40 if self.stalled else 0

    def membership(self) -> Membership:
        return Membership()

    def copy(self, path: Path) -> SnapshotMeta:
        place, commands = self.place, list(self.commands)
        path.write_text(json.dumps(commands))
        return SnapshotMeta(Index(place[0]), Term(place[1]), Membership())

    def accept(self, path: Path, snapshot: SnapshotMeta) -> int:
        self._accepted[len(self._accepted)] = snapshot, json.loads(path.read_text())
        return len(self._accepted) - 1

    def install(self, generation: int, snapshot: SnapshotMeta) -> None:
        meta, self.commands = self._accepted[generation]
        assert meta == snapshot
        self.place = (meta.index, meta.term)
        self.installed += 1


class Nothing:
    """Front ends send no Raft messages."""

    def received(self, messages: Sequence[Message]) -> None: ...

    def unreachable(self, member: MemberId) -> None: ...

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        raise LogError("no snapshot is taken")


class Member:
    """A front end; `url` may be the address of a relay."""

    def __init__(self, url: str, directory: Path, ledger: Ledger | None = None, **options: float):
        self.url = url
        self.id = next(_ids)
        self.ledger = ledger or Ledger()
        self.directory = directory / str(self.id)
        self.options = PostgresOptions(**options)  # type: ignore[arg-type]
        self.leaders: list[tuple[int, int]] = []
        self.troubles: list[str] = []
        self.lost: list[str] = []
        self.snapshots: list[str] = []
        self.notes: list[DatabaseNotes] = []
        self.fatal: list[LogError] = []
        self.fitness = WriterFitness()
        self.log: PostgresLog
        self.transport: PeerTransport

    async def start(self) -> Member:
        self.directory.mkdir(exist_ok=True)
        old = self.ledger.timelines
        seen = SeenTimelines(old.highest, old.in_use, old.acceptance)
        database = await Database.find(self.url, timelines=seen)
        await database.create()
        self.ledger.timelines = seen
        self.transport = transport = PeerTransport(
            Identity(database.log_id, MemberId(self.id)),
            Nothing(),
            options=TransportOptions(self.directory, call_bytes_max=CALL_BYTES_MAX),
        )
        ((_, port),) = transport.bind([("127.0.0.1", 0, False)])
        self.log = PostgresLog(
            database,
            member_id=self.id,
            info=f"http://127.0.0.1:{port}".encode(),
            directory=self.directory,
            last_term=lambda: self.ledger.place[1],
            options=self.options,
            fitness=self.fitness,
            hooks=NodeHooks(
                on_leader=lambda *leader: self.leaders.append(leader), on_fatal=self.fatal.append
            ),
            postgres_hooks=PostgresHooks(
                on_front_ends=self._know,
                on_database=self.troubles.append,
                on_history_lost=self.lost.append,
                on_snapshot=self.snapshots.append,
                on_notes=self.notes.append,
                before_replacing=self.ledger.before_replacing,
                has_unannounced_loss=self.ledger.has_unannounced_loss,
                lost_history_command=self.ledger.lost_history_command,
            ),
        )
        for method, handler in self.log.handlers.items():

            async def answer(payload: bytes, _peer: CallPeer, handler=handler) -> bytes:
                return await handler(payload)

            transport.handle(method, answer)
        self.log.connect(transport)
        await transport.start()
        await self.log.start(self.ledger)
        return self

    def _know(self, front_ends: tuple[FrontEnd, ...]) -> None:
        known = {MemberId(row.id): (row.info.decode(),) for row in front_ends if row.id != self.id}
        self.transport.set_known(known)

    async def cut_calls(self, seconds: float) -> None:
        """Break the calls to the other front ends, and refuse new ones for a while."""
        self.transport.set_known({})
        await asyncio.sleep(seconds)
        self._know(self.log.front_ends)

    async def stop(self) -> None:
        await self.log.stop()
        await self.transport.stop()

    @property
    def leads(self) -> bool:
        return self.log.status().leads

    async def put(self, command: str, seconds: float = 10.0) -> None:
        """Propose a command and wait until this front end has applied it."""
        deadline = time.monotonic() + seconds
        await async_wait_until(lambda: self._takes(command), seconds)
        await async_wait_until(lambda: command in self.ledger.commands, deadline - time.monotonic())

    async def read(self, seconds: float = 10.0) -> list[str]:
        """Return all commands by a linearizable read."""

        async def read_index() -> list[int]:
            return [await self.log.read_index()]  # 0 is an index too

        async with asyncio.timeout(seconds):
            (index,) = await async_wait_until(read_index, seconds, ignoring=NoLeader, every=0.02)
        await async_wait_until(lambda: self.ledger.place[0] >= index, seconds)
        return list(self.ledger.commands)

    def _takes(self, command: str) -> bool:
        try:
            self.log.propose(command.encode())
        except ProposalDropped:
            return False
        return True
