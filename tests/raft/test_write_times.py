"""How a leader times its followers."""

from math import inf

from raft.core.messages import AppendRequest, AppendResponse
from raft.types import Entry, Membership
from raft.write_times import FollowerTimes


def send(times, to, index, now, term=1):
    entries = (Entry(index, term, b""),)
    times.sent([AppendRequest(1, each, term, index - 1, term, entries, 0) for each in to], now)


def test_partner_is_a_quorum_only_with_a_ballot():
    times = FollowerTimes()
    send(times, [2], index=5, now=10.0)
    times.received([AppendResponse(2, 1, 1, 5)], 10.25)
    assert times.quorum_seconds(Membership.of([1, 2]), 20.0) == inf
    assert times.quorum_seconds(Membership.of([1, 2], ballots=[7]), 20.0) == 0.25


def test_follower_that_is_no_longer_sent_entries_counts_as_slow():
    times = FollowerTimes()
    send(times, [2, 3], index=5, now=10.0)
    times.received([AppendResponse(3, 1, 1, 5)], 10.0)
    send(times, [2], index=6, now=11.0)
    assert times.current_seconds(3, 14.0) == 3.0


def test_earlier_term_counts_for_nothing():
    times = FollowerTimes()
    send(times, [2], index=5, now=10.0)
    send(times, [2], index=5, now=50.0, term=3)
    times.received([AppendResponse(2, 1, 1, 5)], 50.0)
    assert times.current_seconds(2, 52.0) == 2.0
