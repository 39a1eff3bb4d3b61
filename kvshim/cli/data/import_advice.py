"""What `kvshim import` says when newer data than its source exists."""

from __future__ import annotations

import sys
from contextlib import closing, suppress
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.cli.backup_source import destination_above, holds_backups, use_service_credentials
from kvshim.cli.output import say
from kvshim.cluster.operator.newest_data import Machine, Origin
from kvshim.cluster.operator.node_setup import NodeSetup
from kvshim.node.startup.data_dir_facts import gather
from kvshim.node.startup.data_survey import compare_now
from kvshim.node.startup.local_data import read_local
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import CACHE, read_member
from kvshim.store.backend.own_files import STORE


def refuse_backups(source: Path, data_dir: Path) -> None:
    """Raise `KvshimError` for a backup destination, or a part of one."""
    above = destination_above(str(source.absolute()))
    root = Path(above) if above and holds_backups(Path(above)) else source
    if holds_backups(root):
        here = Machine(str(data_dir))
        step = here.run(here.kvshim("restore", "--from", str(root)))
        raise KvshimError(
            f"{source} belongs to kvshim's backups, whose latest writes only a restore reads: "
            f"{step}"
        )


def warn_of_newer_data(source: Path) -> None:
    """Compare the store of a stopped member with the other members and the backups."""
    if not STORE.fullmatch(source.name):
        return
    with suppress(KvshimError):  # the import reports what is wrong with its source
        if (note := read_member(source.parent)) is None or note.began == CACHE:
            return
        use_service_credentials(source.parent)
        with closing(DataDir.open(source.parent)) as directory:
            found = compare_now(read_local(gather(directory)), NodeSetup.recorded(source.parent))
        own = [each for each in found.candidates if each.origin in (Origin.THIS_NODE, Origin.STORE)]
        if any(map(found.ahead_of, own)):
            say(
                f"Warning: {source} is not the newest data. Instead of using this import, "
                f"{found.advice()}",
                file=sys.stderr,
            )
            return
        for clause in found.unchecked:
            say(f"Warning: {clause}.", file=sys.stderr)
