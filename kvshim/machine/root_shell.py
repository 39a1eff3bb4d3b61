"""What the programs that a procedure runs expect of root's shell, however this command was run."""

import os
from typing import Final

PUBLIC_UMASK: Final = 0o022
"""Our own would hide units and a distribution's settings from the users who read them."""

_FOLDERS: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/sbin", "/snap/bin")
"""PATH lacks some of these under sudo, and after Debian's plain `su`."""


def root_environment() -> dict[str, str]:
    return os.environ | {"PATH": os.pathsep.join([os.environ.get("PATH", os.defpath), *_FOLDERS])}
