"""`kvshim backup`: lists, verifies, makes, pins and prunes backups."""

from collections.abc import Sequence
from pathlib import Path

import click

from kvshim.admin.calls import (
    BACKUP_DISMISS,
    BACKUP_NOW,
    BACKUP_PRUNE,
    BackupNowRequest,
    Empty,
    PruneRequest,
)
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cli.admin_options import (
    data_dir_option,
    data_dir_to_change,
    data_dir_to_read,
    data_dir_unless,
    output_option,
    run_command,
)
from kvshim.cli.backup_options import check_pin, cluster_option, key_file_option
from kvshim.cli.backup_source import BackupSource
from kvshim.cli.data import backup_list, backup_prune
from kvshim.cli.output import outliving_reader, say
from kvshim.cli.progress import working
from kvshim.cli.terminal import TERMINAL
from kvshim.config.values import parse_duration
from kvshim.machine.backups.backup_access import read_keys
from kvshim.machine.backups.slow_destination import NODE_SECONDS_MAX, waiting_for_node
from kvshim.machine.facts.local_node import node_at


@outliving_reader()
def run(arguments: Sequence[str]) -> int:
    if not arguments:
        from kvshim.cli import help as help_

        return help_.run(["backup"])
    return run_command(_backup, arguments)


@click.group("backup")
def _backup() -> None:
    """Manage the backups that a cluster sends to --backup-to.

    Without a URL, the commands use the backup destination of the local node. To restore a backup,
    use `kvshim restore`.
    """


@_backup.command("list")
@click.argument("url", required=False)
@cluster_option
@output_option
@key_file_option
@data_dir_unless("url")
def _list(
    *, url: str | None, cluster: str, output: str, key_files: Sequence[Path], data_dir: Path
) -> int:
    """Show the periods that can be restored, and the full backups. No key is needed."""
    source = BackupSource.to_read(url, key_files, lambda: data_dir_to_read(data_dir))
    return run_cancellable(backup_list.show(source.url, cluster, output))


@_backup.command("verify")
@click.argument("url", required=False)
@click.option("--all", "every", is_flag=True, help="Verify every full backup, not only the newest.")
@click.option(
    "--max-age",
    metavar="DURATION",
    help="Fail if the latest restore point is older than this, such as 5m or 2h.",
)
@cluster_option
@output_option
@key_file_option
@data_dir_unless("url")
def _verify(
    *,
    url: str | None,
    every: bool,
    max_age: str | None,
    cluster: str,
    output: str,
    key_files: Sequence[Path],
    data_dir: Path,
) -> int:
    """Restore the latest state in a temporary directory (TMPDIR), and check for missing files.

    With --all, each full backup plus its changes must also match the next full backup. Exits with 1
    if anything is damaged or missing, or if its key was not given.
    """
    from kvshim.cli.data import backup_verify  # loading the store doubles the startup time

    max_age_ms = None if max_age is None else _duration_ms(max_age)
    source = BackupSource.to_read(url, key_files, lambda: data_dir_to_read(data_dir))
    options = backup_verify.VerifyOptions(cluster, every, max_age_ms, output)
    return run_cancellable(
        backup_verify.verify(source, read_keys(TERMINAL, source.key_files), options)
    )


@_backup.command("now")
@click.option("--pin", metavar="NAME", help="Keep this backup until `kvshim backup unpin NAME`.")
@data_dir_option
def _now(pin: str | None, data_dir: Path) -> int:
    """Make a full backup on the local node, and verify it. Exits with 1 unless it is verified."""
    pin, node = check_pin(pin), node_at(data_dir_to_read(data_dir), NODE_SECONDS_MAX)
    with working("Making and verifying a full backup"), waiting_for_node(TERMINAL):
        done = node.call(BACKUP_NOW, BackupNowRequest(pin))
    say(f"Sent a full backup of revision {done.revision} to {done.url}.")
    if not done.verified:
        say(f"It is not verified{', and not pinned' if pin else ''}: {done.reason}.")
        return 1
    say("It was downloaded again and verified.")
    if pin:
        say(f"It is pinned until you run: kvshim backup unpin {shell(pin, done.url)}")
    return 0


@_backup.command("unpin")
@click.argument("name")
@click.argument("url", required=False)
@cluster_option
@data_dir_unless("url")
def _unpin(name: str, url: str | None, cluster: str, data_dir: Path) -> int:
    """Remove the pin that `kvshim backup now --pin NAME` set, so that the backup can expire."""
    pin = check_pin(name)
    source = BackupSource.of(url, (), lambda: data_dir_to_change(data_dir))
    return run_cancellable(backup_prune.unpin(source, cluster, pin))


@_backup.command("dismiss")
@data_dir_option
def _dismiss(data_dir: Path) -> None:
    """Keep the present data of a cluster that has another history in its backups.

    This ends the warning about that history, which can still be restored.
    """
    with waiting_for_node(TERMINAL):
        done = node_at(data_dir_to_change(data_dir), NODE_SECONDS_MAX).call(BACKUP_DISMISS, Empty())
    for label in done.clusters:
        say(f"Dismissed the warning about cluster {label}. Its backups are kept.")
    if not done.clusters:
        say("There is no warning to dismiss.")


@_backup.command("prune")
@click.argument("url", required=False)
@cluster_option
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@click.option("--yes", is_flag=True, help="With --cluster: do not ask for confirmation.")
@click.option(
    "--force",
    is_flag=True,
    help="With --cluster: delete even if no restored cluster has replaced it.",
)
@data_dir_unless("url")
def _prune(
    *, url: str | None, cluster: str, dry_run: bool, yes: bool, force: bool, data_dir: Path
) -> int:
    """Delete the expired backups of the local node's cluster now.

    With --cluster, delete all backups of a cluster that no longer runs. Those never expire
    automatically.
    """
    if cluster:
        source = BackupSource.of(url, (), lambda: data_dir_to_change(data_dir))
        return run_cancellable(
            backup_prune.remove(source, cluster, dry_run=dry_run, yes=yes, force=force)
        )
    if url is not None:
        raise CommandUsageError(
            "only a running cluster knows its retention: omit the URL and run this on a member, or"
            " pass --cluster to delete all backups of a cluster"
        )
    with waiting_for_node(TERMINAL):
        done = node_at(data_dir_to_change(data_dir), NODE_SECONDS_MAX).call(
            BACKUP_PRUNE, PruneRequest(dry_run)
        )
    backup_prune.say_expired(done, dry_run=dry_run)
    return 0


def _duration_ms(text: str) -> int:
    try:
        nanoseconds = parse_duration(text)
    except ValueError as reason:
        raise CommandUsageError(f"--max-age: {reason}") from None
    if nanoseconds <= 0:
        raise CommandUsageError("--max-age must be greater than 0")
    return nanoseconds // 1_000_000
