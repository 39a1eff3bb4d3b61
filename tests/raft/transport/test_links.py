"""What the kernel's measurements explain, while a program hears nothing."""

import socket
import sys
import time

import pytest

from raft.transport import links as module
from raft.transport.connection import STALL_SECONDS, FrameConnection
from raft.transport.tcp_state import TcpState, tcp_state
from raft.types import MemberId

MEMBER = MemberId(2)


@pytest.fixture
def measured(monkeypatch):
    def links_with(state, backlog=0):
        monkeypatch.setattr(module, "tcp_state", lambda other: TcpState() if other else state)
        monkeypatch.setattr(module, "unacknowledged_bytes", lambda other: 0 if other else backlog)
        links, connection = module.Links(), FrameConnection()
        connection.sock = None
        links.add(MEMBER, connection)
        return links, connection

    return links_with


async def test_acknowledged_backlog_is_progress_although_no_report_arrives(measured):
    links, connection = measured(TcpState(1.2, silent_seconds=0.3, in_flight_bytes=20_000), 90_000)
    assert links.since_progress(MEMBER) == 0.3
    assert links.is_slow(MEMBER)
    assert not links.is_overdue(connection, 60, 1.5)

    links.add(MEMBER, starved := FrameConnection())
    starved.sock = "another"
    assert not links.is_overdue(starved, 20, 1.5)
    assert links.is_overdue(starved, 31, 1.5)


@pytest.mark.parametrize(
    ("state", "backlog"),
    [
        pytest.param(TcpState(1.2, STALL_SECONDS, 20_000), 90_000, id="stalled"),
        pytest.param(TcpState(1.2, 0.3, 0), 90_000, id="the-receiver-does-not-read"),
        pytest.param(TcpState(1.2, 0.3, 1_448), 2_000, id="only-heartbeats"),
        pytest.param(TcpState(0.2, 0.3, 14_480), 1 << 20, id="far-but-not-thin"),
        pytest.param(TcpState(0.07, 1.9, 1_448), 9_000, id="behind-a-ping-to-a-dead-machine"),
    ],
)
async def test_other_backlogs_are_no_progress(measured, state, backlog):
    links, connection = measured(state, backlog)
    assert links.since_progress(MEMBER) > STALL_SECONDS
    assert not links.is_slow(MEMBER)
    assert links.is_overdue(connection, 5, 1.5)


@pytest.mark.parametrize(
    ("began", "silent", "waits"),
    [(5, 1, True), (5, 6, False), (20, STALL_SECONDS + 1, False)],
    ids=["packets-follow-a-lost-one", "a-fast-link-was-cut", "stalled"],
)
async def test_incomplete_frame_explains_silence_only_while_it_arrives_slowly(
    measured, began, silent, waits
):
    links, connection = measured(TcpState(silent_seconds=silent))
    connection.frame_began_at = connection.heard_at = time.monotonic() - began
    assert (links.patience_with(MEMBER) > began) == waits
    assert links.is_overdue(connection, 60, 1.5) != waits


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_kernel_reports_the_silence_of_an_open_socket():
    began = time.monotonic()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as sock,
    ):
        time.sleep(0.1)
        state = tcp_state(sock)
    assert 0.05 < state.silent_seconds < time.monotonic() - began + 0.05
    assert state.round_trip_seconds > 0
    assert state.in_flight_bytes == 0
    assert tcp_state(sock) == TcpState()
