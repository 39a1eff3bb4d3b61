"""Free loopback ports for servers that tests start, reserved against all other tests.

A bound socket that never listens reserves a port. Servers set SO_REUSEADDR and may bind it anyway;
the plain bind that looks for a free port fails, in every process.
"""

import random
import socket
from collections import deque

RANGE = range(12_000, 32_000)
"""Below the range that the kernel uses for outgoing connections."""

KEPT_MAX = 300
"""Number of ports that a process keeps reserved. A test that used an older one has ended."""

_kept: deque[socket.socket] = deque()


def free_ports(count: int) -> list[int]:
    """Distinct free ports that no other caller gets.

    Raises OSError if there are not enough.
    """
    ports: list[int] = []
    for port in random.SystemRandom().sample(RANGE, len(RANGE)):
        if len(ports) == count:
            return ports
        if _keep(port):
            ports.append(port)
    raise OSError(f"no {count} ports of {RANGE} are free")


def _keep(port: int) -> bool:
    keeper = socket.socket()
    try:
        keeper.bind(("127.0.0.1", port))
    except OSError:
        keeper.close()
        return False
    keeper.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    _kept.append(keeper)
    if len(_kept) > KEPT_MAX:
        _kept.popleft().close()
    return True
