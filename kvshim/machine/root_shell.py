"""Root's shell, for the programs that a procedure runs and the commands that it prints."""

import os
from pathlib import Path
from typing import Final

PUBLIC_UMASK: Final = 0o022
"""Our own would hide units and a distribution's settings from the users who read them."""

_FOLDERS: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/sbin", "/snap/bin")
"""PATH lacks some of these under sudo, and after Debian's plain `su`."""


def root_environment() -> dict[str, str]:
    return os.environ | {"PATH": os.pathsep.join([os.environ.get("PATH", os.defpath), *_FOLDERS])}


def as_root(command: str) -> str:
    """The command for another machine. Where root works without sudo, that may not be installed."""
    return f"sudo {command}" if "SUDO_USER" in os.environ else command


def make_parent(path: Path) -> None:
    """Create the folders above a path, so that all users can enter them."""
    mask = os.umask(PUBLIC_UMASK)
    path.parent.mkdir(parents=True, exist_ok=True)
    os.umask(mask)
