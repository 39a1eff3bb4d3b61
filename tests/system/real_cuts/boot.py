"""Gives a machine's processes a boot id of their own, by which a node notices a power cut."""

import uuid
from pathlib import Path

_BIND = 'mount --no-mtab --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'


def reboot(boot_file: Path) -> None:
    """Choose the id for the processes that start from now on."""
    boot_file.write_text(f"{uuid.uuid4()}\n")


def in_boot(boot_file: Path) -> tuple[str, ...]:
    """The prefix of a command. It keeps its pid, and sees later changes of shared mounts."""
    return ("unshare", "--mount", "--propagation=slave", "sh", "-c", _BIND, str(boot_file))
