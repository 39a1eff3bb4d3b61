"""What Linux knows about a TCP connection. Any thread.

The kernel's round trips include the queues of the network, but not the pauses of a busy process.
On other systems, and for a closed socket, all values are 0.
"""

from __future__ import annotations

import fcntl
import socket
import struct
import sys
import termios
from contextlib import suppress
from typing import Final

_ROUND_TRIP: Final = struct.Struct("68xII")
"""`tcpi_rtt` and `tcpi_rttvar` of `struct tcp_info`, in microseconds."""


def round_trip_seconds(sock: socket.socket) -> float:
    """A long round trip: the mean and twice the deviation, which reacts sooner to a full queue."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ROUND_TRIP.size)
            mean, deviation = _ROUND_TRIP.unpack(info)
            return float(mean + 2 * deviation) / 1e6
    return 0.0


def unacknowledged_bytes(sock: socket.socket) -> int:
    """The bytes that were written, and that the other side's kernel has not confirmed."""
    if sys.platform == "linux":
        with suppress(OSError, ValueError):
            return int.from_bytes(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0
