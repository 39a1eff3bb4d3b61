"""Output for a user who has run the command with sudo, and whose own shell is not root's."""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.advice import ERROR_PREFIX, STEP_PREFIX
from kvshim.base.text import shell

_QUOTED: Final = re.compile(r"(\brun )?`([^`]*)`")
_NEEDS_ROOT: Final = re.compile(
    r"(kvshim|systemctl|journalctl|mv|rm|touch|chown|chmod|sed|\(cd) |old="
    r"|k3s-uninstall|k0s stop|kubeadm reset|snap remove"
)
"""kubectl and etcdctl use the user's own settings."""


def with_sudo(line: str) -> str:
    """A line of output, with sudo before its advised commands. Nodes word those without it."""
    is_step = line.startswith(STEP_PREFIX)
    is_advice = is_step or line.startswith((ERROR_PREFIX, "Problem: ", "Warning: ", "Note: "))
    if "SUDO_USER" not in os.environ or not is_advice:
        return line

    def as_root(found: re.Match[str]) -> str:
        verb, command = found.groups("")
        if not (is_step or verb) or not _NEEDS_ROOT.match(command):
            return found[0]
        needs_shell = " && " in command or ("*" in command and not command.startswith("kvshim "))
        return f"{verb}`sudo {shell('sh', '-c', command) if needs_shell else command}`"

    return _QUOTED.sub(as_root, line)


def give_to_user(*paths: Path) -> None:
    """Let the user read private files that this command has just written for kubectl."""
    with suppress(KeyError, ValueError, OSError):  # without sudo, or a file system without owners
        user, group = int(os.environ["SUDO_UID"]), int(os.environ["SUDO_GID"])
        for path in paths:
            os.chown(path, user, group, follow_symlinks=False)
