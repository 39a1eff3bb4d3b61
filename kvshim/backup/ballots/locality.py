"""Does this machine serve the destination? Then both would fail together. Functions block."""

import re
from typing import Final

from kvshim.config.own_host import is_own_host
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
            return any(map(is_own_host, servers))
    return True
