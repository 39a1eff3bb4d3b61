"""Random failures of front ends and PostgreSQL: each acknowledged command is in the log once.

`make test-all` runs more and longer ones. The seed is part of the test's name.
"""

import asyncio
import contextlib
import random
import time
from dataclasses import dataclass, field

import pytest

from raft.interface import MemberId, ProposalDropped
from tests.pglog.conftest import Start
from tests.pglog.members import Member
from tests.pglog.relay import AN_APPEND, Relay
from tests.support.postgres import Postgres
from tests.support.seeds import seeds
from tests.support.waiting import WaitTimeout

pytestmark = pytest.mark.long

GIVEN_UP_SECONDS = 3.0


@dataclass
class History:
    """Records when each command was sent and acknowledged, and what reads returned."""

    sent: dict[str, float] = field(default_factory=dict)
    acknowledged: dict[str, float] = field(default_factory=dict)
    reads: list[tuple[float, float, list[str]]] = field(default_factory=list)

    def check(self, log: list[str]) -> None:
        place = {command: number for number, command in enumerate(log)}
        assert len(place) == len(log), "a command is in the log twice"
        assert self.acknowledged.keys() <= place.keys(), "an acknowledged command is missing"
        latest = -1.0
        for command in reversed(log):
            # No command behind this one may have been acknowledged before this one was sent.
            assert latest < 0 or self.sent[command] < latest, "a command overtook the past"
            known = self.acknowledged.get(command)
            if known is not None:
                latest = known if latest < 0 else min(latest, known)
        for asked, answered, seen in self.reads:
            assert seen == log[: len(seen)], "a read saw what the log does not hold"
            for command, at in self.acknowledged.items():
                assert at > asked or place[command] < len(seen), "a read missed the past"
            assert all(self.sent[command] < answered for command in seen)


async def write(history: History, member: Member, name: str, until: float) -> None:
    number = 0
    while time.monotonic() < until:
        number += 1
        command = f"{name}-{number}"
        history.sent[command] = time.monotonic()
        try:
            await member.put(command, GIVEN_UP_SECONDS)
        except WaitTimeout:
            continue  # the outcome is unknown
        history.acknowledged[command] = time.monotonic()


async def read(history: History, member: Member, until: float) -> None:
    while time.monotonic() < until:
        asked = time.monotonic()
        try:
            seen = await member.read(GIVEN_UP_SECONDS)
        except WaitTimeout, TimeoutError:
            continue
        history.reads.append((asked, time.monotonic(), seen))
        await asyncio.sleep(0.01)


async def hurt(
    dice: random.Random,
    members: list[Member],
    relays: list[Relay],
    postgres: Postgres,
    until: float,
) -> None:
    while time.monotonic() < until:
        await asyncio.sleep(dice.uniform(0.05, 0.6))
        relay = dice.choice(relays)
        match dice.randrange(7):
            case 0:
                relay.cut()
            case 1:
                relay.cut_behind = AN_APPEND
            case 2:
                relay.cut_before = AN_APPEND
            case 3:
                relay.hold()
                await asyncio.sleep(dice.uniform(0.1, 3.5))
                relay.go_on()
            case 4:
                await asyncio.to_thread(
                    postgres.sql,
                    "select pg_terminate_backend(pid) from pg_stat_activity"
                    " where datname like 'story%' and random() < 0.5",
                )
            case 5:
                await dice.choice(members).cut_calls(dice.uniform(0, 1))
            case _:
                writer = next((member for member in members if member.leads), members[0])
                with contextlib.suppress(ProposalDropped, TimeoutError):
                    await writer.log.transfer_leadership(MemberId(dice.choice(members).id))


async def test_acknowledged_commands_are_in_the_log_once_and_in_order(
    start: Start, postgres: Postgres, url: str, seed: int
):
    await live_through(start, postgres, url, seed, seconds=5)


@pytest.mark.nightly(part="databases")
@pytest.mark.parametrize("seed", seeds(8))
async def test_longer_random_histories(start: Start, postgres: Postgres, url: str, seed: int):
    await live_through(start, postgres, url, seed, seconds=15)


async def live_through(
    start: Start, postgres: Postgres, url: str, seed: int, seconds: float
) -> None:
    dice = random.Random(seed)
    relays = [await Relay(postgres.port).start() for _ in range(3)]
    members = [await start(relay.url(url), statement_seconds=1.5) for relay in relays]
    history = History()
    end = time.monotonic() + seconds
    async with asyncio.TaskGroup() as group:
        for number, member in enumerate(members):
            group.create_task(write(history, member, f"{number}a", end))
            group.create_task(write(history, member, f"{number}b", end))
            group.create_task(read(history, member, end))
        group.create_task(hurt(dice, members, relays, postgres, end))
    logs: list[list[str]] = []
    async with asyncio.timeout(20):
        while (
            not logs or not logs[0] == logs[1] == logs[2]
        ):  # commands that timed out may still be applied
            logs = [await member.read(20) for member in members]
    history.check(logs[0])
    assert len(history.acknowledged) > 100
    assert len(history.reads) > 50
    assert [member.lost for member in members] == [[], [], []]
    for relay in relays:
        await relay.stop()
