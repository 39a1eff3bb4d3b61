"""What the user who runs the command may read."""

import os
from pathlib import Path

from kvshim.base.errors import KvshimError
from raft.paths import exists, is_dir


def may_read(path: Path) -> bool:
    """May this user read a file or directory? True for a missing one."""
    try:
        needed = os.R_OK | os.X_OK if is_dir(path) else os.R_OK
        return not exists(path) or os.access(path, needed)
    except PermissionError:  # on a parent directory
        return False


def refuse_unreadable(path: Path) -> None:
    """Raise `KvshimError` for a file or directory that this user may not read."""
    if not may_read(path):
        raise KvshimError(f"cannot read {path}: Permission denied: run this command with sudo")


def in_users_home(path: str) -> str:
    """Expand `~` as the user's shell would. Under sudo, this process has root's home."""
    if path.partition("/")[0] == "~":
        path = f"~{os.environ.get('SUDO_USER', '')}{path[1:]}"
    return os.path.expanduser(path)
