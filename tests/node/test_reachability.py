"""The checks between front ends, in virtual time."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

from kvshim.cluster.operator.outage import Outage
from kvshim.logs import LogEvent
from kvshim.node.front_ends.members import FrontEndInfo
from kvshim.node.front_ends.reachability import Reachability
from raft.transport import CallRefused
from tests.support.messages import says, wording
from tests.system.backup_months.virtual_time import VirtualLoop

REFUSED = CallRefused("never-sent", "[Errno 111] Connect call failed ('192.0.2.1', 1)")
DROPPED = TimeoutError()


class FrontEnds:
    """Front ends 1, 2 and 3. Calls to a member of `failures` fail."""

    def __init__(self):
        self.writer, self.failures, self.outage = 1, {}, Outage()
        self.rows = {
            n: FrontEndInfo(f"f{n}", (f"https://192.0.2.{n}:1",), (), b"", 9) for n in (1, 2, 3)
        }
        self.logged = {n: [] for n in self.rows}
        self.checks = {n: self._checks(n) for n in self.rows}

    def _checks(self, own):
        async def announce(row):
            self.rows[own] = FrontEndInfo.decode(row)

        def status():
            leads = self.writer == own
            return SimpleNamespace(member_id=own, leader_id=self.writer, term=1, leads=leads)

        def keep(event, **_):
            self.logged[own].append(event)

        log = SimpleNamespace(status=status, announce=announce)
        checks = Reachability(
            log, lambda: self.rows, self.outage, SimpleNamespace(warn=keep, info=keep)
        )
        checks.start(self)
        return checks

    async def call(self, to, _method, _payload, seconds):
        if self.failures.get(to) is DROPPED:
            await asyncio.sleep(seconds)
        if to in self.failures:
            raise self.failures[to]
        if to != self.writer:
            raise CallRefused("not-leading", "it is a follower")
        return b""


def run(scenario):
    async def main():
        await scenario(FrontEnds())

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(main())


def test_firewall_that_comes_up_later_is_reported_on_both_sides():
    async def scenario(ends):
        await asyncio.sleep(60.5)
        ends.failures[1] = DROPPED
        await asyncio.sleep(5)
        (cause,) = ends.checks[2].causes()
        assert cause == ends.checks[2].obstacle()
        peer = "f1 at https://192.0.2.1:1"
        assert says(cause.text, wording("diagnosis.writer_unreachable", caller="f2", peer=peer))
        assert cause.advice == wording("diagnosis.open_fixed_port", name="f1")
        assert [cause.code for cause in ends.checks[1].causes()] == ["peer-unreachable"] * 2
        assert ends.checks[1].obstacle() is None
        await asyncio.sleep(60)
        ends.failures.clear()
        await asyncio.sleep(3)
        assert not any(checks.causes() for checks in ends.checks.values())
        assert ends.logged[1] == [LogEvent.FRONT_END_UNREACHABLE] * 2
        assert ends.logged[2] == [LogEvent.FORWARDING_FAILS, LogEvent.FORWARDING_BACK]

    run(scenario)


def test_unreachable_random_port_of_a_follower_is_a_warning_before_it_writes():
    async def scenario(ends):
        ends.rows[3] = replace(ends.rows[3], has_random_port=True)
        ends.failures[3] = REFUSED
        await asyncio.sleep(7)
        for own in (1, 3):
            (cause,) = ends.checks[own].causes()
            assert says(cause.text, wording("diagnosis.peer_unreachable", caller="f1", name="f3"))
            assert cause.advice == wording("diagnosis.random_peer_port", name="f3")
            assert ends.logged[own] == [LogEvent.FRONT_END_UNREACHABLE]
        assert not any(checks.obstacle() for checks in ends.checks.values())

    run(scenario)


def test_front_end_that_stops_while_the_database_is_away_is_not_taken_for_a_firewall():
    async def scenario(ends):
        ends.outage.observe("it does not answer")
        ends.failures[1] = REFUSED
        await asyncio.sleep(30)
        assert not any(checks.causes() for checks in ends.checks.values())
        assert ends.logged[2] == []

    run(scenario)


def test_replacement_of_a_dead_writer_is_not_reported():
    async def scenario(ends):
        await asyncio.sleep(0.99)
        ends.failures[1] = REFUSED
        await asyncio.sleep(3.5)
        ends.checks.pop(1).stop()
        del ends.rows[1]
        ends.writer = 2
        await asyncio.sleep(60)
        assert ends.logged[2] == ends.logged[3] == []

    run(scenario)


def test_new_front_end_is_not_ready_before_it_knows_whether_it_reaches_the_writer():
    async def scenario(ends):
        ends.failures[1] = REFUSED
        await ends.checks[2].first_result()
        assert ends.checks[2].obstacle().text.endswith(": connection refused")

    run(scenario)


def test_writers_reason_for_refusing_is_passed_on():
    async def scenario(ends):
        ends.failures[1] = CallRefused("no-database", "disk full")
        await asyncio.sleep(5)
        expected = wording("diagnosis.writer_refuses", name="f1", reason="disk full")
        assert ends.checks[2].obstacle().text == expected
        assert not ends.checks[1].causes(), "it is reached"

    run(scenario)


def test_front_end_with_a_new_address_repeats_whom_it_cannot_reach():
    async def scenario(ends):
        moved = replace(ends.rows[1], peer_urls=("https://192.0.2.9:1",))
        ends.failures[3] = REFUSED
        await asyncio.sleep(7)
        ends.rows[1] = moved
        await asyncio.sleep(2)
        assert ends.rows[1] == replace(moved, unreachable=(3,))

    run(scenario)
