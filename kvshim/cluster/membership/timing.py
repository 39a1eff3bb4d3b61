"""Timeouts derived from the heartbeat interval and the election timeout, as in etcd. Pure."""

import math
from dataclasses import replace

from raft.member import RetentionOptions
from raft.options import NodeOptions
from raft.transport import TransportOptions

REQUEST_BASE_SECONDS = 5.0

SLOW_WRITE_SECONDS = 0.1
"""A disk whose writes usually take this long is named in the status and the log."""

ELECTION_MS = 500
"""Half of etcd's default, since heartbeats have their own thread."""

ELECTION_STRETCH_MAX = 20
"""Without `--election-timeout`, the timeout grows by up to this factor for a slow disk."""

ENTRIES_KEPT = RetentionOptions().entries_kept
BACKUP_ENTRIES_KEPT = 10 * ENTRIES_KEPT


def request_timeout_seconds(election_ms: int) -> float:
    """How long a request may wait for its outcome: five seconds and two elections."""
    return REQUEST_BASE_SECONDS + 2 * election_ms / 1000


def lease_ttl_min_seconds(heartbeat_ms: int, election_ms: int) -> int:
    """The shortest lease: one and a half elections, counted in heartbeats, in whole seconds."""
    election_ticks = election_ms // heartbeat_ms
    return math.ceil(3 * election_ticks // 2 * heartbeat_ms / 1000)


def raft_election_ms(heartbeat_ms: int, election_ms: int, *, given: bool) -> int:
    """The election timeout between members: the flag's, or else kvshim's own default."""
    return election_ms if given else max(ELECTION_MS, 5 * heartbeat_ms)


def node_options(
    heartbeat_ms: int, election_ms: int, *, given: bool, backs_up: bool = False
) -> NodeOptions:
    """Raft's options: two ticks for a heartbeat, so that random election timeouts differ enough.

    A `given` election timeout is fixed; the default one adapts to slow disks. A member that sends
    backups keeps more of the log, in case their destination is slow.
    """
    tick_ms = heartbeat_ms / 2
    retention = RetentionOptions(entries_kept=BACKUP_ENTRIES_KEPT if backs_up else ENTRIES_KEPT)
    return NodeOptions(
        tick_seconds=tick_ms / 1000,
        heartbeat_ticks=2,
        election_ticks=round(raft_election_ms(heartbeat_ms, election_ms, given=given) / tick_ms),
        election_stretch_max=1 if given else ELECTION_STRETCH_MAX,
        retention=retention,
        slow_leader_seconds=SLOW_WRITE_SECONDS,
    )


def with_scaled_timeouts(options: TransportOptions, election_ms: int) -> TransportOptions:
    """Scale the transport's timeouts with the election timeout, which is long on slow networks.

    A packet that is lost twice must not close a connection, since reconnecting takes several more
    packets. The accepting side waits longer than the dialling one. At the default of 1,000 ms these
    are the transport's defaults. etcd's dial timeout is one second plus the election timeout.
    """
    seconds = election_ms / 1000
    return replace(
        options,
        connect_seconds=max(options.connect_seconds, seconds),
        handshake_seconds=max(options.handshake_seconds, 2 * seconds),
        dead_seconds=max(options.dead_seconds, 1.5 * seconds),
        idle_seconds=max(options.idle_seconds, 3 * seconds),
    )
