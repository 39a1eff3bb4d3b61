"""Names the cure if a node may not use its backup folder. Runs on the folder's threads."""

import os
import pwd
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import chain, count
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_runner
from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.backup.destination.destinations import DestinationError
from kvshim.base.advice import Step
from kvshim.base.text import shell
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from raft.mounts import Mount, read_mounts

_OWN_NAME: Final = re.compile(r"kvshim-backups|unfinished|[0-9a-f]{16}")
"""kvshim's entries in a backup folder. The others keep their owner."""

_WITHOUT_OWNERS: Final = ("cifs", "smb3", "vfat", "exfat", "fuseblk", "vboxsf")
"""File systems on which a mount option decides who owns all files."""

SHARED_UID: Final = 2379
"""Probably free on all members: `useradd` counts down from 999, or up from 1000."""


@contextmanager
def naming_cure(folder: Path, data_dir: Path) -> Iterator[None]:
    """Raise a `PermissionError` that an owner or a mode explains as `DestinationError`."""
    try:
        yield
    except PermissionError as error:
        denied = Path(error.filename2 or error.filename or folder)
        path = next(filter(os.path.exists, (denied, *denied.parents)))
        if not (steps := _cure(folder, path, data_dir)):
            raise
        about = path.stat()
        raise DestinationError(
            f"cannot use {folder}: permission denied, because {path} has owner uid {about.st_uid} "
            f"and mode {stat.S_IMODE(about.st_mode):04o}, and this node runs as uid {os.geteuid()}"
        ).with_advice(steps) from error


def _cure(folder: Path, path: Path, data_dir: Path) -> list[Step]:
    """`path` is the file that was denied, or the last directory on the way to it."""
    uid, about = os.geteuid(), path.stat()
    if uid not in (0, about.st_uid) and mount_of(path).kind in _WITHOUT_OWNERS:
        return owner_steps(folder, uid)
    if not path.is_relative_to(folder):
        is_closed = path in folder.parents and not about.st_mode & stat.S_IXOTH
        return [Step("open it as root", shell("chmod", "a+x", path))] if is_closed else []
    if about.st_uid == uid:
        needed = stat.S_IRWXU if stat.S_ISDIR(about.st_mode) else stat.S_IRUSR
        is_closed = about.st_mode & needed != needed
        return [Step("open it as root", shell("chmod", "u+rwX", path))] if is_closed else []
    is_listable = os.access(folder, os.R_OK | os.X_OK)
    # No other member may lose access.
    if uid and (not about.st_uid or (is_listable and not _own_entries(folder))):
        return owner_steps(folder, uid)
    mapping = Step("or else map all members to one user on the share's server")
    return [*_change_uid(about.st_uid, folder, data_dir), mapping]


def _own_entries(folder: Path) -> list[str]:
    is_listable = os.access(folder, os.R_OK | os.X_OK)
    return sorted(filter(_OWN_NAME.fullmatch, os.listdir(folder))) if is_listable else []


def lacks_owner(folder: Path) -> bool:
    """Is its owner root, or only a mount option? Then no member depends on that owner."""
    return not folder.stat().st_uid or mount_of(folder).kind in _WITHOUT_OWNERS


def owner_steps(folder: Path, uid: int) -> list[Step]:
    """How to give a folder, and root's backups in it, to a uid on its kind of file system."""
    mount = mount_of(folder)
    remount = f"set the option uid={uid} for {mount.point}, as in /etc/fstab, and mount it again"
    if "ro" in mount.options and not os.geteuid():  # the service's sandbox has such mounts too
        return [Step(f"mount {mount.point} without the option ro")]
    if mount.kind in _WITHOUT_OWNERS:
        return [Step(remount)]
    text, stored = "give it to the node's user, as root on the machine that stores it", folder
    if mount.kind.startswith("nfs"):
        server, _, export = mount.source.partition(":/")
        text = f"give it to the node's user, as root on the NFS server {server}"
        stored = Path("/", export, folder.resolve().relative_to(mount.point))
    command = shell("chown", uid, stored)
    if not os.path.exists(folder):
        command = f"{shell('mkdir', '-p', stored)} && {command}"
    if entries := _own_entries(folder):
        command += " && " + _chown_all(0, uid, *(stored / e for e in entries))
    otherwise = Step(remount, condition="if the owner does not change")
    return [Step(text, command), *[otherwise] * mount.kind.startswith("fuse")]


def mount_of(folder: Path) -> Mount:
    """The mount that holds a path, or would hold it."""
    found = Mount(0, 0, Path("/"), "", "", ())
    with suppress(OSError):  # only Linux tells
        place = folder.resolve()
        for mount in read_mounts():
            if place.is_relative_to(mount.point) and mount.point.is_relative_to(found.point):
                found = mount
    return found


def _change_uid(owner: int, folder: Path, data_dir: Path) -> list[Step]:
    """Only its owner can read a backup, so members that share a folder need the same uid."""
    old = os.geteuid()
    if own_runner() not in (Runner.SHELL, Runner.SERVICE) or _user(old) != "kvshim":
        return [
            Step(f"run this node as uid {owner} too, and give its data and key files to that uid")
        ]
    new = next(uid for uid in chain([owner], count(SHARED_UID)) if uid == old or not _user(uid))
    files = filter(os.path.exists, (data_dir.resolve(), Path("/etc/kvshim"), SERVICE_BACKUP_DIR))
    command = f"usermod --uid {new} kvshim && {_chown_all(old, new, *files)}"
    service = Machine(runner=Runner.SERVICE)
    change = Step(f"in a root shell, give the user kvshim uid {new}", command)
    steps = [service.stop(), change, service.start()]
    if new == owner:
        return steps
    text = (
        f"uid {owner} is taken on this machine, so give the backups a free one, and then follow "
        "the advice of status on the other members"
    )
    return [Step(text, _chown_all(owner, new, folder.resolve())), *(steps if new != old else ())]


def _chown_all(old: int, new: int, *paths: Path | str) -> str:
    return shell("chown", "-R", f"--from={old}", new, *paths)


def _user(uid: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(uid).pw_name
    return ""
