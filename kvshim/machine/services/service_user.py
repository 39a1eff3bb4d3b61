"""The uid of the service's user, and what is done as that user. Runs as root.

A share may treat root as nobody, or ignore `chown`, so what works for root proves nothing.
"""

import os
import pwd
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.backup.destination.access import SHARED_UID
from kvshim.config.managed_files import MANAGED_DIR
from kvshim.machine.facts import service_state
from kvshim.machine.facts.state import forbids_new_cluster
from kvshim.machine.root_shell import PUBLIC_UMASK, root_environment
from kvshim.machine.services import service

_NOBODY: Final = 65534


def planned_uid(folder: Path | None, saved: Mapping[str, str]) -> int:
    """Members on a share need one uid, and a system user's is often taken on the next machine.

    So a service that has never had data takes that of its backup folder, or else `SHARED_UID`.
    """
    own, others = _own_uid(), {u.pw_uid for u in pwd.getpwall() if u.pw_name != service.USER}
    if own is not None and (service_state.is_enabled() or forbids_new_cluster(saved)):
        return own
    wanted = [SHARED_UID, own]
    with suppress(OSError):
        wanted.insert(0, folder.stat().st_uid if folder else None)
    return next(uid for uid in (*wanted, *range(999, 0, -1)) if uid and uid not in others)


def take_uid(uid: int) -> None:
    """Create the user, or renumber it. If that fails, the first backup names the cure."""
    service.make_user()
    if (old := _own_uid()) != uid and _run(0, "usermod", f"--uid={uid}", service.USER):
        _run(0, "chown", "-R", f"--from={old}", str(uid), MANAGED_DIR)


def can_read(file: Path, uid: int) -> bool:
    """Can the service read it, once it has this uid?"""
    if not file.is_absolute() or service.is_hidden(file) or service.is_hidden(file.resolve()):
        return False
    follows_uid = file.is_relative_to(MANAGED_DIR) and file.stat().st_uid == _own_uid()
    return follows_uid or _runs_as_root() or _run(uid, "test", "-r", file)


def make_folder(folder: Path, uid: int) -> bool:
    """Create a backup folder, or take over an empty one of root. Can the service write there?"""
    mkdir = ("mkdir", "-p", "-m", "700", folder)
    if not _run(uid, *mkdir):
        _run(0, *mkdir)
    if is_unused(folder) and not _run(0, "chown", str(uid), folder):
        _replace(folder, uid)
    return _can_write(folder, uid) or (_runs_as_root() and _can_write(folder, 0))


def is_unused(folder: Path) -> bool:
    """Is it missing, or empty and made by root?"""
    try:
        return folder.stat().st_uid in (0, _NOBODY) and not any(folder.iterdir())
    except OSError as error:
        return isinstance(error, FileNotFoundError)


def _replace(folder: Path, uid: int) -> None:
    """Make an empty folder again, as the service's user.

    A share that treats root as nobody refuses `chown`, but lets the user make its own folder.
    """
    if not _can_write(folder, uid) and _can_write(folder.parent, uid) and _run(0, "rmdir", folder):
        _run(uid, "mkdir", "-m", "700", folder)


def _can_write(folder: Path, uid: int) -> bool:
    return _run(uid, "test", "-d", folder, "-a", "-w", folder, "-a", "-x", folder)


def _runs_as_root() -> bool:
    return service_state.unit_property("User") == "root"


def _own_uid() -> int | None:
    return next((user.pw_uid for user in pwd.getpwall() if user.pw_name == service.USER), None)


def _run(uid: int, *command: str | Path) -> bool:
    groups = [uid]
    if uid and _own_uid() is not None:
        groups = os.getgrouplist(service.USER, pwd.getpwnam(service.USER).pw_gid)
    with suppress(OSError):
        return not subprocess.run(
            command,
            user=uid,
            group=groups[0],
            extra_groups=groups,
            env=root_environment(),
            umask=PUBLIC_UMASK,
            capture_output=True,
            check=False,
        ).returncode
    return False
