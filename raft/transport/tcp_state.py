"""What Linux knows about a TCP connection. Any thread.

The kernel's round trips include the queues of the network, but not the pauses of a busy process.
On other systems, and for a closed socket, nothing is known.
"""

import fcntl
import socket
import struct
import sys
import termios
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final

_TCP_INFO: Final = struct.Struct("16xI4xI24xII8xII")
"""Of `struct tcp_info`: snd_mss, unacked, last_data_recv, last_ack_recv, rtt and rttvar."""


@dataclass(frozen=True, slots=True)
class TcpState:
    """The kernel's measurements. The defaults stand for none."""

    round_trip_seconds: float = 0.0
    """A long round trip: the mean and twice the deviation, which reacts sooner to a full queue."""
    silent_seconds: float = inf
    """Since the last packet, also one that only acknowledges, or that follows a lost one."""
    in_flight_bytes: int = 0


def tcp_state(sock: socket.socket) -> TcpState:
    """Ask the kernel."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            packet_bytes, packets, data_ms, ack_ms, mean_us, deviation_us = _TCP_INFO.unpack(info)
            return TcpState(
                round_trip_seconds=(mean_us + 2 * deviation_us) / 1e6,
                silent_seconds=min(data_ms, ack_ms) / 1e3,
                in_flight_bytes=packets * packet_bytes,
            )
    return TcpState()


def unacknowledged_bytes(sock: socket.socket) -> int:
    """The bytes that were written, and that the other side's kernel has not confirmed."""
    if sys.platform == "linux":
        with suppress(OSError, ValueError):
            return int.from_bytes(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0
