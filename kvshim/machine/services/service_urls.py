"""Lets the service's user read --notify-file and --heartbeat-url-file. Runs as root.

systemd's `LoadCredential=` could do this, but it fails the start when a file is missing.
"""

import asyncio
import os
import shutil
import stat
from collections.abc import Callable, Mapping
from pathlib import Path

from kvshim.base.files import write_atomically
from kvshim.config.build_notify import url_file
from kvshim.config.loading import unchecked_settings
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.services.systemd import URL_COPIES, ServiceError
from kvshim.notifications.delivery import Recipients
from raft.paths import is_file, read_settings


def unusable_url_files(texts: Mapping[str, str]) -> list[str]:
    """What is wrong with the files in these settings. Sends nothing."""
    files = {name: Recipients(path, name != "notify-file") for name, path in _files(texts).items()}
    outcomes = {name: asyncio.run(file.send(None)) for name, file in files.items()}
    return [f"--{name}: {why}" for name, outcome in outcomes.items() for why in outcome.failures]


def share_url_files(
    dialog: Dialog, texts: Mapping[str, str], group: str, may_read: Callable[[Path], bool]
) -> dict[str, str]:
    """Let the service's group read each file, or else a copy. Returns the settings that change.

    Raises `OSError` and `ServiceError`.
    """
    changed = {}
    for name, path in _files(texts).items():
        if not is_file(path) or may_read(path):
            continue
        if _share_in_place(path, group, may_read):
            dialog.say(f"The service's group may now read {path}.", kind=Said.ASIDE)
            continue
        copy = URL_COPIES[name]
        if config_file := texts.get("config-file"):
            raise ServiceError(
                f"the service cannot access {path}: move it to {copy}, and change {name} in"
                f" {config_file}"
            )
        write_atomically(copy, read_settings(path))
        shutil.chown(copy, group=group)
        copy.chmod(0o640)
        dialog.say(f"The service cannot access {path}, so it uses a copy: {copy}", kind=Said.ASIDE)
        changed[name] = str(copy)
    return changed


def _share_in_place(path: Path, group: str, may_read: Callable[[Path], bool]) -> bool:
    before = path.stat()
    mode = stat.S_IMODE(before.st_mode)
    if before.st_gid and mode & stat.S_IRWXG:  # another group would lose its access
        return False
    try:
        shutil.chown(path, group=group)
        path.chmod(mode & ~stat.S_IRWXG | stat.S_IRGRP)
    except OSError:  # a read-only file system
        return False
    if may_read(path):
        return True
    path.chmod(mode)
    os.chown(path, -1, before.st_gid)
    return False


def _files(texts: Mapping[str, str]) -> dict[str, Path]:
    if config_file := texts.get("config-file"):
        texts = unchecked_settings([f"--config-file={config_file}"], {}).texts
    paths = {name: url_file(f"--{name}", texts.get(name, "")) for name in URL_COPIES}
    return {name: path for name, path in paths.items() if path is not None}
