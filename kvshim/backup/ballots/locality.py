"""Does this machine serve the destination? Then both would fail together. Functions block."""

import re
import socket
from contextlib import suppress
from typing import Final

from raft.mounts import read_mounts

_SHARED: Final = r"nfs4?|cifs|smb3|ceph|lustre|gfs2|ocfs2|9p|virtiofs|vboxsf|fuse(\..*)?"
"""Types of file systems that another machine may serve."""


def is_local_device(device: int) -> bool:
    """Does this machine hold or serve the file system?

    Looks up the device, not a path: a bind mount in a container has that of its source.
    """
    try:
        mounts = read_mounts()
    except FileNotFoundError:
        return False  # only Linux tells
    for mount in mounts:
        if mount.device == device and re.fullmatch(_SHARED, mount.kind):
            servers = (each[5:] for each in mount.options if each.startswith("addr="))
            return any(map(is_local_host, servers))
    return True


def is_local_host(host: str) -> bool:
    """Is the host this machine?

    Sends nothing to the host. A bind alone would accept any address with `ip_nonlocal_bind`,
    which is common beside keepalived.
    """
    with suppress(OSError, UnicodeError):  # a proxy may know the name
        for family, kind, _, _, address in socket.getaddrinfo(host, 9, type=socket.SOCK_DGRAM):
            with suppress(OSError), socket.socket(family, kind) as probe:
                if family == socket.AF_INET:  # IPv6 prefers the same address by itself
                    probe.bind((address[0], 0))
                probe.connect(address)
                if probe.getsockname()[0] == probe.getpeername()[0]:
                    return True
    return False
