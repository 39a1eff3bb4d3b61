"""Fixtures: one PostgreSQL for each test worker, an empty database for each test, front ends."""

import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.pglog.members import Ledger, Member
from tests.pglog.relay import Relay
from tests.support.postgres import Postgres, find_programs

_numbers = itertools.count(1)

Start = Callable[..., Awaitable[Member]]
Keep = Callable[[Postgres], Postgres]


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    if find_programs() is None:
        pytest.skip("needs PostgreSQL")
    server = Postgres.create()
    yield server
    server.destroy()


@pytest.fixture
def own_postgres(postgres: Postgres) -> Iterator[Postgres]:
    """A PostgreSQL that the test may stop and change. Its system is not that of `postgres`."""
    server = Postgres.from_template()
    yield server
    server.destroy()


@pytest.fixture
def url(postgres: Postgres) -> str:
    """The address of an empty database."""
    name = f"story_{next(_numbers)}"
    postgres.sql(f"create database {name} strategy wal_log")
    return postgres.url(name)


@pytest.fixture
async def start(tmp_path: Path, thread_rules: None) -> AsyncIterator[Start]:
    """Starts front ends on a database. The fixture stops them and checks that none has failed."""
    members: list[Member] = []

    async def start_one(url: str, ledger: Ledger | None = None, **options: float) -> Member:
        members.append(Member(url, tmp_path, ledger, **options))
        return await members[-1].start()

    yield start_one
    for member in members:
        await member.stop()
    assert [member.fatal for member in members if member.fatal] == []


@pytest.fixture
async def relay(postgres: Postgres) -> AsyncIterator[Relay]:
    relay = await Relay(postgres.port).start()
    yield relay
    await relay.stop()


@pytest.fixture
def keep(postgres: Postgres) -> Iterator[Keep]:
    """Takes a further server of the test, and destroys it at the end."""
    with ExitStack() as stack:

        def keep_one(server: Postgres) -> Postgres:
            stack.callback(server.destroy)
            return server

        yield keep_one
