"""Timeouts that depend on the flags about elections."""

from pathlib import Path

import pytest

from kvshim.cluster.membership.timing import with_scaled_timeouts
from raft.transport import TransportOptions


@pytest.mark.parametrize("election_ms", [500, 1_000])
def test_transport_timeouts_are_the_defaults_on_a_quick_network(
    tmp_path: Path, election_ms: int
) -> None:
    options = TransportOptions(tmp_path)

    assert with_scaled_timeouts(options, election_ms) == options


def test_transport_timeouts_survive_two_lost_packets_on_slow_networks(
    tmp_path: Path,
) -> None:
    """400 ms there and back: TCP sends again after 0.6 to 0.9 s, and then after twice that."""
    options = with_scaled_timeouts(TransportOptions(tmp_path), 3_000)

    times = (options.connect_seconds, options.handshake_seconds, options.dead_seconds)
    assert times == (3.0, 6.0, 4.5)


def test_transport_timeout_of_the_accepting_side_is_longer(tmp_path: Path) -> None:
    options = with_scaled_timeouts(TransportOptions(tmp_path), 50_000)

    assert (options.dead_seconds, options.idle_seconds) == (75.0, 150.0)
