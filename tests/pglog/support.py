"""Sessions and databases for the tests of the log in PostgreSQL."""

import asyncio
import contextlib
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pglog import snapshots
from pglog.batch import joined
from pglog.database import Database
from pglog.session import PostgresSession
from raft.interface import Index, Membership, NoLeader, SnapshotMeta, Term
from tests.pglog.members import LOST, Member
from tests.support.messages import says
from tests.support.waiting import async_wait_until

MISSING = LOST.decode()


def name_in(url: str) -> str:
    """The database that a URL names."""
    return url.rpartition("/")[2]


PROGRAM = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")


async def trouble_is(member: Member, expected: str) -> None:
    await async_wait_until(lambda: member.troubles and says(member.troubles[-1], expected))


async def keep_asking(members: list[Member], seconds: float) -> None:
    """Read as a readiness probe does, although it fails."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while True:
                for member in members:
                    with contextlib.suppress(NoLeader):
                        await member.log.read_index()
                await asyncio.sleep(0.05)


BEGIN = SnapshotMeta(Index(1), Term(1), Membership.of([1], [2, 2**64 - 1]))
NewSession = Callable[[], PostgresSession]


@pytest.fixture
async def new_session(url: str, tmp_path: Path) -> Iterator[NewSession]:
    """Opens sessions on a log that begins after entry 1."""
    database = await Database.open(url)
    opened: list[PostgresSession] = []

    def open_one() -> PostgresSession:
        opened.append(database.open_session())
        return opened[-1]

    session = open_one()
    file = tmp_path / "first"
    file.write_bytes(b"store" * 1_000_000)
    assert snapshots.start_log(session, snapshots.send(session, file, BEGIN), joined([b""]))
    yield open_one
    for session in opened:
        session.close()
