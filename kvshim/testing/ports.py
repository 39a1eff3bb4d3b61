"""A free loopback port, reserved while a server starts, stops and starts again."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def reserved_port() -> Iterator[int]:
    """Reserve a port for servers that start inside the block.

    A bound socket that never listens reserves the port. A server sets SO_REUSEADDR and may bind the
    port too. The kernel does not assign it to a process that asks for a free port.
    """
    with socket.socket() as keeper:
        keeper.bind(("127.0.0.1", 0))
        keeper.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        yield keeper.getsockname()[1]
