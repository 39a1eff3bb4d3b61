"""Which front end replaces a writer that is alive, by heartbeats on a made-up clock."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvshim.logs import LogEvent
from kvshim.node.front_ends import fitness
from kvshim.node.front_ends.members import FrontEndInfo
from pglog.options import FrontEnd


class Probed:
    """A front end that gets two entries with each heartbeat."""

    def __init__(self, number):
        self.id, self.now, self.applied, self.handed = number, 0.0, 0, 0
        self.cpu = 0.0
        self.info = FrontEndInfo(f"front-{number}", (), (), b"", 1)
        self.outage, self.logged, self.waiting = SimpleNamespace(growth_reason=""), [], []
        logger = SimpleNamespace(warn=lambda event, **_: self.logged.append(event))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(fitness, "LoopCaller", lambda: SimpleNamespace(call=self.waiting.append))
            self.fitness = fitness.CacheFitness(
                number,
                Path(),
                lambda: self.applied,
                self.outage,
                logger,
                now=lambda: self.now,
                cpu_time=lambda: self.cpu,
            )
        self.run(1)

    def run(self, seconds, trouble="", cpu_share=0.02):
        for _ in range(int(2 * seconds)):
            self.cpu += cpu_share / 2
            while self.waiting and trouble != "loop":
                self.waiting.pop()()
            self.applied += {"apply": 0, "backlog": 1}.get(trouble, self.handed - self.applied)
            self.now, self.handed = self.now + 0.5, self.handed + 2
            self.row = FrontEnd(self.id, self.fitness.measure(self.info.encode(), self.handed))

    def replaces(self, writer):
        return self.fitness.replaces(writer.row, (writer.row, self.row))


@pytest.mark.parametrize("trouble", ["loop", "apply", "backlog"])
def test_writer_is_replaced_after_two_late_seconds(trouble):
    writer, other = Probed(1), Probed(2)
    writer.run(1.5, trouble)
    assert not other.replaces(writer)
    writer.run(0.5, trouble)
    assert other.replaces(writer)
    writer.run(20, trouble)
    assert writer.logged == ([] if trouble == "backlog" else [LogEvent.DISK_HANGS])
    assert writer.fitness.answers_calls() == (trouble != "loop")
    assert len(writer.waiting) == 1
    writer.run(10)
    assert writer.row.info == writer.info.encode()


@pytest.mark.parametrize(("rest_seconds", "is_replaced"), [(1, True), (10, False)])
def test_short_stalls_add_up_only_if_frequent(rest_seconds, is_replaced):
    writer = Probed(1)
    for _ in range(9):
        writer.run(rest_seconds)
        writer.run(0.5, "loop")
    assert Probed(2).replaces(writer) == is_replaced


@pytest.mark.parametrize("trouble", ["loop", "apply"])
def test_busy_writer_is_replaced_only_after_five_seconds_without_progress(trouble):
    writer, other = Probed(1), Probed(2)
    writer.run(60, "backlog", cpu_share=0.2)
    writer.run(4.5, trouble, cpu_share=0.2)
    assert not other.replaces(writer)
    writer.run(0.5, trouble, cpu_share=0.2)
    assert other.replaces(writer)


def test_equally_stalled_front_ends_keep_their_writer():
    writer, other = Probed(1), Probed(2)
    for _ in range(100):
        writer.run(1, "apply")
        assert not other.replaces(writer)
        other.run(1, "apply")


def test_front_end_that_was_slow_replaces_only_a_hung_writer_until_it_forgets():
    slow, hung, former = Probed(1), Probed(2), Probed(3)
    former.run(3, "loop")
    former.run(590)
    slow.run(9, "apply")
    hung.run(10, "apply")
    assert (former.replaces(slow), former.replaces(hung)) == (False, True)
    former.run(610)
    assert former.replaces(slow)


def test_unreachable_front_end_leaves_a_slow_writer_alone():
    writer, other = Probed(1), Probed(2)
    writer.info = replace(writer.info, unreachable=(other.id,))
    writer.run(20, "backlog")
    assert not other.replaces(writer)


def test_front_ends_whose_snapshots_all_fail_try_once_an_hour():
    first, second = Probed(1), Probed(2)
    first.outage.growth_reason = "no space"
    first.run(1)
    assert second.replaces(first)
    first.outage.growth_reason, second.outage.growth_reason = "", "no space"
    second.run(1)
    first.run(3599)
    assert not first.replaces(second)
    first.run(1)
    assert first.replaces(second)
