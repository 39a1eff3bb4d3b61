"""Backups of clusters that ran in a given way, and the commands that `kvshim restore` prints."""

import asyncio
import shlex
from pathlib import Path

from kvshim.backup.destination.folder import Folder
from kvshim.store.apply.members import store_members
from tests.support.backups import BEGIN_MS, Source


def backups_of(directory: Path, *members, time_ms=BEGIN_MS) -> Path:
    """A destination with a full backup whose store lists these members."""
    destination = directory / "backups"
    destination.mkdir()

    async def back_up():
        source = Source(directory / "source", await Folder.open(destination), time_ms=time_ms)
        with source.store.write() as batch:
            store_members(batch, members)
        source.write(5)
        await source.copy()
        source.close()

    asyncio.run(back_up())
    return destination


def commands(printed: str, *start: str) -> list[list[str]]:
    """The printed commands that begin with `start`, split into words."""
    indented = (line.strip() for line in printed.splitlines() if line.startswith("  "))
    return [shlex.split(line) for line in indented if line.startswith(" ".join(start))]


def start_flags(printed: str) -> list[str]:
    """The flags of the printed command that starts the node."""
    [command] = commands(printed, "kvshim --")
    return command[1:]
