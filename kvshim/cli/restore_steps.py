"""The commands that `kvshim restore` prints: how to start the new member, and to add others."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from kvshim.cli.backup_place import folder_of
from kvshim.config.url import Url, is_local
from kvshim.startup.restored_member import TOKEN_SECONDS, RestoredMember
from kvshim.text import shell


def backup_flags(source: str, key_file: Path | None) -> list[str]:
    """Flags that give the new cluster backups in the same place, in a folder of its own."""
    folder = folder_of(source)
    flags = [f"--backup-to={source if folder is None else folder.absolute()}"]
    if key_file is not None:
        flags.append(f"--backup-key-file={key_file.absolute()}")
    return flags


def next_steps(
    made: RestoredMember, address: Url, own: Sequence[str], others: Sequence[str], *, starts: bool
) -> Iterator[str]:
    """`own` are the flags that start this node, `others` those for the next nodes."""
    yield (
        f"It is the cluster {made.cluster_id:x} from now on, and begins at revision"
        f" {made.revision}, with everything"
    )
    yield (
        "before compacted: watchers list anew and never see time go back. Leases get their whole"
        " time."
    )
    if starts:
        yield "It starts now. The line for its service:"
    else:
        yield "Start it, with its flags for clients as they were, and none about peers:"
    yield f"  {shell('kvshim', *own)}"
    hours = TOKEN_SECONDS // 3600
    yield f"Then the next two nodes, elsewhere, each by one of these lines, within {hours} hours:"
    here = address.address
    for token in made.tokens:
        yield f"  kvshim join {shell(here)}#{token.text} {shell(*others)}"
    if is_local(here):
        yield f"{here} can only be reached from this machine: --address says another one."
