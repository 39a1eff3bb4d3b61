"""A member that has just joined is a note in the status, and a warning only if it stays away."""

import errno
import os
from types import SimpleNamespace

from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.cluster.operator.newcomers import START_SECONDS_MAX, Newcomers
from kvshim.pb.kvshim.member_pb2 import Member
from raft.transport.failures import describe

FIRST, JOINED = Member(id=1, name="a"), Member(id=2, name="b", managed=True, learner=True)


def after_a_join():
    clock = SimpleNamespace(now=0.0)
    newcomers = Newcomers([FIRST], lambda: clock.now)
    newcomers.update([FIRST, JOINED])
    return newcomers, clock


def warnings(newcomers):
    members = [MemberFacts(1, "a", True, True), MemberFacts(2, "b", False, False)]
    found = diagnose(ClusterFacts(members, 1, reads=True, writes=True), newcomers.causes({1}))
    return [cause.code for cause in found.causes if cause.severity != "info"]


def test_joined_member_is_a_warning_only_after_its_time_to_start():
    newcomers, clock = after_a_join()
    assert warnings(newcomers) == []
    clock.now = START_SECONDS_MAX
    assert warnings(newcomers) == ["not-reached"]


def test_joined_member_that_was_reached_once_is_a_warning_at_once():
    newcomers, _ = after_a_join()
    assert newcomers.causes({1, 2}) == []
    assert warnings(newcomers) == ["not-reached"]


def test_joined_member_that_is_removed_is_forgotten():
    newcomers, _ = after_a_join()
    newcomers.update([FIRST])
    assert newcomers.causes({1}) == []


def test_refused_connection_is_described_without_asyncios_text():
    error = OSError(errno.ECONNREFUSED, "Connect call failed ('127.0.0.1', 2380)")
    assert describe(error) == os.strerror(errno.ECONNREFUSED)
