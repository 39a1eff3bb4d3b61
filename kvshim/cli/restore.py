"""`kvshim restore`: makes a new cluster of a backup, with its first member on this machine.

Backups of `--backup-to` are selected by time and restored as a whole member
(`kvshim.startup.restored_member`). Any other source, such as a snapshot, is imported as by
`kvshim import`.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import click

from kvshim.backend.datadir import RAFT_NAME
from kvshim.backup.places import ProgressCallback
from kvshim.cli import import_data
from kvshim.cli.admin_options import CommandUsageError, DataDirPath, run_command
from kvshim.cli.backup_place import (
    folder_of,
    holds_backups,
)
from kvshim.cli.cancellation import run_cancellable
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.cli.restore_choice import Choice, choice_options, describe, say_restored
from kvshim.cli.restore_steps import backup_flags, next_steps
from kvshim.config.own_host import own_host
from kvshim.config.url import Url
from kvshim.membership.own_address import peer_url
from kvshim.startup.import_staging import refuse_occupied
from kvshim.startup.restored_member import RestoredMember, restore
from kvshim.text import shell


def run(arguments: Sequence[str]) -> int:
    return run_command(_restore, arguments)


@click.command("restore")
@click.option(
    "--from",
    "source",
    required=True,
    metavar="URL|FILE",
    help="What --backup-to names, or a file: a snapshot of etcd, also packed, or a kv-N.db.",
)
@click.option("--data-dir", type=DataDirPath(), help="A new one.")
@choice_options
@click.option(
    "--address",
    metavar="HOST[:PORT]",
    default="",
    help="Where other nodes will reach this one "
    "(default: the address by which this machine reaches others, port 2380).",
)
@click.option("--dry-run", is_flag=True, help="Say what would be restored, and change nothing.")
@click.option("--start", is_flag=True, help="Start the node then; its flags come behind --.")
@click.argument("flags", nargs=-1, type=click.UNPROCESSED)
def _restore(
    *,
    source: str,
    data_dir: Path | None,
    choice: Choice,
    address: str,
    dry_run: bool,
    start: bool,
    flags: tuple[str, ...],
) -> int:
    """Make a new cluster of a backup, here, and print the lines for the next nodes.

    Without --at or --revision it is the newest state there is. The new cluster has another id, and
    a revision above all that the old one had: watchers list anew, and never see time go back.
    """
    if flags and not start:
        raise CommandUsageError(
            f"{shell(*flags)}: what has a space in it needs quotes, as --at '10m ago'; flags of"
            " the node come behind --start --"
        )
    if data_dir is None and not dry_run:
        raise CommandUsageError("say --data-dir, a new directory")
    if data_dir is not None:
        refuse_occupied(data_dir)
        place = folder_of(source)
        if place is not None and data_dir.resolve().is_relative_to(place.resolve()):
            raise CommandUsageError(f"{data_dir} lies among the backups: choose another --data-dir")
    own_address = peer_url(address) if address else None
    if (file := _store_file(source)) is not None:
        if dry_run or address or choice.selects:
            raise CommandUsageError(
                f"{file} holds one moment, and not what --backup-to sends: only --data-dir and"
                " --start go with it"
            )
        assert data_dir is not None
        import_data.import_file(file, data_dir)
        node = [f"--data-dir={data_dir.absolute()}"]
    elif dry_run or data_dir is None:
        run_cancellable(describe(source, choice))
        return 0
    else:
        own_address = own_address or peer_url(own_host())
        made = run_cancellable(_restore_backup(source, data_dir, choice, own_address))
        backups = backup_flags(source, choice.key_file)
        node = [f"--data-dir={data_dir.absolute()}", "--initial-cluster-state=existing", *backups]
        others = [f"--data-dir={data_dir.absolute()}", *backups]
        for line in next_steps(made, own_address, [*flags, *node], others, starts=start):
            say(line)
    if not start:
        return 0
    from kvshim.cli import start as starting

    return starting.run([*flags, *node])


def _store_file(source: str) -> Path | None:
    """The file or directory of a store that `source` names; None if it names a place."""
    path = folder_of(source)
    if path is None or holds_backups(path):
        return None
    if path.name.endswith((".db.zst", ".db.zst.age")):
        raise CommandUsageError(
            f"{path} is one file of backups: name their place, as --backup-to does"
        )
    stores = (path / name for name in ("member", "snap", RAFT_NAME))
    return path if path.is_file() or any(store.exists() for store in stores) else None


async def _restore_backup(
    source: str, data_dir: Path, choice: Choice, address: Url
) -> RestoredMember:
    plan = await choice.plan(source)
    with ExitStack() as bars:

        def bar(what: str) -> ProgressCallback:
            bars.close()  # the previous bar is complete
            return bars.enter_context(progress_bar(what))

        made = await restore(plan, data_dir, address, bar)
    say_restored(plan, choice, made.rebuilt)
    return made
