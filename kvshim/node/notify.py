"""Notifies the service manager that the node is ready or stopping, as etcd does.

systemd units with `Type=notify`, such as Debian's for etcd, name a datagram socket in
`NOTIFY_SOCKET` and wait for `READY=1` (systemd's sd_notify protocol). Without one nothing happens.
"""

import os
import socket
from contextlib import suppress

READY = "READY=1"
STOPPING = "STOPPING=1"


def is_service() -> bool:
    """Did systemd start this process directly, not through a shell?"""
    return os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())


def is_awaited() -> bool:
    """Does a service manager wait for `READY`?"""
    return bool(os.environ.get("NOTIFY_SOCKET"))


def notify(state: str) -> None:
    """Send a state. Errors are ignored: the node runs without a service manager as well."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address.startswith(("/", "@")):
        return
    if address.startswith("@"):  # the abstract namespace
        address = "\0" + address[1:]
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.connect(address)
        sender.sendall(state.encode())
