"""Backs up a server as its manual recommends, into a folder outside its volume. Blocking."""

import subprocess
from dataclasses import replace
from pathlib import Path

from bench.load import LoadError
from bench.trial import Contender
from tests.support.datastore import Datastore, Kind

SECONDS_MAX = 600


def with_backups(contender: Contender, folder: Path) -> Contender:
    """Create the folder, and turn on kvshim's backups to it."""
    folder.mkdir(parents=True)
    if contender.kind is not Kind.KVSHIM:
        return contender
    return replace(contender, flags=[*contender.flags, f"--backup-to={folder}"])


def full_backup(server: Datastore, folder: Path) -> None:
    """Make a verified full backup of kvshim, or a snapshot of etcd."""
    if server.kind is Kind.KVSHIM:
        backup_command(server, "now")
    else:
        server.etcdctl("snapshot", "save", str(folder / "snapshot.db"))


def backup_command(server: Datastore, name: str) -> None:
    """Have the node run a job, and wait for it. Raises `LoadError`."""
    command = [*server.program, "backup", name, f"--data-dir={server.data_dir}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
    if done.returncode:
        raise LoadError(f"kvshim backup {name}: {done.stderr.strip()}")
