"""Clients of a pair: a recorded load, and probes that measure pauses. Test's thread."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import grpc

from bench.ha_probe import Probe
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Client, Traffic, client
from tests.system.cluster.member import Member
from tests.system.pair.faults import repair
from tests.system.pair.pair import SECONDS_MAX, Pair

PACE_SECONDS = 0.05
REFUSAL_SECONDS = 1.0


@contextmanager
def checked_load(pair: Pair, seed: int) -> Iterator[Traffic]:
    """Afterwards, the repaired pair must become ready, with a linearizable history.

    Each member keeps a writer and a reader. Clients that failed over would miss a split brain.
    """
    with Traffic(pair.targets(), seed, clients=0, watchers=2) as traffic:
        for number, writes in enumerate((0.9, 0.9, 0.0, 0.0)):
            own, record = [pair.members[number % 2].target], traffic.record
            traffic.running.append(
                Client(number, own, record, writes=writes, pause_seconds=PACE_SECONDS, seed=seed)
            )
        traffic.wait_writes(5, SECONDS_MAX)
        yield traffic
        repair(pair)
        pair.wait_tolerates(1)
        check_when_whole(pair, traffic)


class Pauses(ExitStack):
    """Sends writes to both members at a fixed rate, inside a `with` block."""

    def __init__(self, pair: Pair) -> None:
        super().__init__()
        self._pair = pair
        self._began = time.monotonic()
        self._probes = {
            each.name: self.enter_context(Probe([each.target], PACE_SECONDS))
            for each in pair.members
        }

    def writers(self, since: float) -> list[Member]:
        """The members that have acknowledged a write that was sent after this time."""
        return [each for each in self._pair.members if self._probes[each.name].answered(since)]

    def wait_writer(self) -> Member:
        """Wait until a member acknowledges a new write."""
        now = time.monotonic()
        return wait_until(lambda: self.writers(now), SECONDS_MAX, self._pair.log_tails)[0]

    def longest(self, member: Member) -> float:
        """Wait for new writes. Returns the member's longest pause so far, in seconds."""
        probe, now = self._probes[member.name], time.monotonic()
        wait_until(lambda: probe.answered(now) >= 3, SECONDS_MAX, self._pair.log_tails)
        return probe.longest_gap(self._began, time.monotonic())

    def show(self, member: Member, event: str) -> None:
        print(f"\npause: {self.longest(member):.2f} s, {event}")


def serves(member: Member, seconds: float = REFUSAL_SECONDS) -> bool:
    """Does it answer a write or a linearizable read in this time?"""
    with client(member.target) as etcd:
        read = etcd.call_later("etcdserverpb.KV/Range", pb.RangeRequest(key=b"/"), pb.RangeResponse)
        calls = [read, etcd.put_later(b"/pair/serves")]
        time.sleep(seconds)
        return any(call.done() and call.code() is grpc.StatusCode.OK for call in calls)


@contextmanager
def until_logged(member: Member, event: str) -> Iterator[None]:
    """After the block, wait until the member has logged this event once more."""
    before = member.log.read_text().count(event)
    yield
    wait_until(lambda: member.log.read_text().count(event) > before, SECONDS_MAX, member.tail)
