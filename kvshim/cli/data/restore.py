"""`kvshim restore`: makes a new cluster from a backup, with its first member on this machine.

Backups of `--backup-to` are selected by time and restored as a whole member
(`kvshim.recovery.offline.restored_member`). Any other source, such as a snapshot, is imported as by
`kvshim import`.
"""

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from kvshim.advice.detection import pod_data_dir
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.cli.admin_options import DataDirPath, click_command
from kvshim.cli.backup_options import refuse_backup_file, use_service_credentials
from kvshim.cli.become_node import become_node
from kvshim.cli.data import import_data
from kvshim.cli.data.damaged_source import restore_file
from kvshim.cli.data.restore_options import choice_options
from kvshim.cli.data.snapshot_preview import preview_file
from kvshim.cli.output import outliving_reader, say
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.membership.own_address import peer_url
from kvshim.config.backup_url import BackupUrl
from kvshim.config.environment import given_variables
from kvshim.config.service_variables import (
    SERVICE_BACKUP_DIR,
    is_service_unreadable,
    service_data_dir,
    service_setting,
)
from kvshim.config.url import Url
from kvshim.machine.backups.backup_access import holds_backups
from kvshim.machine.backups.slow_destination import require_response
from kvshim.machine.backups.store_credentials import (
    credentials_among,
    service_key_files,
)
from kvshim.machine.facts.permissions import in_users_home
from kvshim.machine.facts.service_settings import is_installed
from kvshim.machine.restore import restore_guided
from kvshim.machine.restore.restore_choice import Choice, describe, say_restored, warn_if_alive
from kvshim.machine.restore.restore_flags import (
    LOOPBACK,
    NodeFlags,
    as_sole_member,
    given_flags,
    rehearsal_flags,
    unused_ports,
    with_backups,
    with_local_clients,
    with_old_flags,
    with_old_settings,
    with_rehearsal_ports,
)
from kvshim.machine.restore.restore_guided import IN_PLACE, GuidedRestore
from kvshim.machine.restore.restore_member import make_member, new_member, peer_address
from kvshim.machine.restore.restore_preview import preview_backups
from kvshim.machine.restore.restore_steps import (
    by_hand_lines,
    new_cluster_lines,
    rehearsal_lines,
    runner_lines,
    start_lines,
)
from kvshim.machine.services.service import is_hidden
from kvshim.node.importing.in_place import InPlaceRequest, is_in_place
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.node.startup.restored_peers import needs_own_ca
from kvshim.recovery.offline.import_staging import check_unoccupied
from kvshim.recovery.offline.replacing import replacing
from kvshim.recovery.offline.restored_member import (
    NewMember,
    OldCluster,
    mark_rehearsal,
)
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING, RestoreSource, refuse_beside_sender
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.mvcc.store import Store
from raft.paths import exists, is_file


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """The options of a restore that is not guided."""

    source: str
    choice: Choice
    address: Url | None
    member: str
    import_options: ImportOptions
    flags: tuple[str, ...]
    replaces: bool
    allows_running: bool
    rehearses: bool
    starts: bool
    yes: bool


def _read_stdin(
    context: click.Context, _parameter: click.Parameter, source: str | None
) -> str | None:
    """For -, a temporary file that lasts as long as the command."""
    if source != "-" or context.resilient_parsing:
        return source and in_users_home(source)  # a shell leaves the ~ of --from=~/copy
    return str(context.with_resource(import_data.stdin_as_file()))


@click_command("restore")
@click.option(
    "--from",
    "source",
    metavar="URL|FILE",
    callback=_read_stdin,
    help="What to restore: the directory or URL that --backup-to named, an etcd snapshot (may be"
    " compressed), or the kv-*.db file of a data directory. With -, a snapshot is read from"
    " standard input. Default: the service's backups.",
)
@click.option(
    "--data-dir",
    type=DataDirPath(),
    metavar="DIR",
    help="Only create this data directory, and print the next steps.",
)
@click.option(
    IN_PLACE,
    "is_confirmed",
    is_flag=True,
    help="For scripts: do this machine's part as at a terminal, without questions.",
)
@click.option(
    "--replace",
    "replaces",
    is_flag=True,
    help="Replace the data of a stopped node in --data-dir. Its files are kept in"
    " <data-dir>/backups.",
)
@click.option(
    ALLOW_RUNNING,
    is_flag=True,
    help="Restore even if the old cluster may still be running.",
)
@import_data.member_option
@choice_options
@import_data.missing_writes_option
@click.option(
    "--address",
    metavar="HOST[:PORT]",
    default="",
    help="Address at which other nodes will reach this one. Default: the address of the default"
    " route, port 2380.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only show what would be restored and, with --replace, what the node would lose.",
)
@click.option(
    "--rehearse",
    is_flag=True,
    help="Restore a test cluster on unused loopback ports. It never sends or deletes backups.",
)
@click.option("--start", is_flag=True, help="Start the node after the restore.")
@click.option(
    "--yes",
    is_flag=True,
    help="Do not ask before restoring a damaged kv-*.db with --allow-missing.",
)
@click.argument("flags", nargs=-1, metavar="[-- flags]", type=click.UNPROCESSED)
@outliving_reader()
def run(
    *,
    source: str | None,
    data_dir: Path | None,
    is_confirmed: bool,
    replaces: bool,
    allow_running: bool,
    member: str,
    choice: Choice,
    accept_missing_writes: bool,
    address: str,
    dry_run: bool,
    rehearse: bool,
    start: bool,
    yes: bool,
    flags: tuple[str, ...],
) -> int:
    """Restore a backup as the first member of a new cluster.

    On a machine of `kvshim setup`, or on a new one, it shows what it will do, and asks. Then it
    replaces the data, starts the service and K3s, and prints the command for the other machines.

    Without --at or --revision, the newest state is restored. The new cluster has a new ID, and
    starts at a higher revision than the old one ever used. Pass node flags after `--`.
    """
    if flags and not flags[0].startswith("-"):
        raise CommandUsageError(
            f"unexpected argument {shell(flags[0])}: quote values that contain spaces, as in"
            " --at '10m ago', and pass the node's flags after --"
        )
    data_dir = data_dir or (None if rehearse or (dry_run and not replaces) else pod_data_dir())
    use_service_credentials()
    own_address = peer_url(address) if address else None
    if source is None:
        choice = choice.of_node(service_data_dir())
    is_plain = not (data_dir or replaces or rehearse or dry_run or start or _names_store(source))
    if is_plain and not member and (is_confirmed or restore_guided.is_offered(TERMINAL)):
        return restore_guided.run(
            TERMINAL,
            GuidedRestore(source, choice, own_address, flags, allow_running, is_confirmed),
            credentials_among(os.environ),
        )
    if is_confirmed:
        raise CommandUsageError(
            f"{IN_PLACE} restores backups into the service's directory: it cannot be used with a"
            " snapshot, --data-dir, --replace, --rehearse, --dry-run or --start"
        )
    hint = _sudo_hint() or (restore_guided.how_to_get() if is_plain else "")
    if not (source := source or service_setting("backup-to")):
        raise CommandUsageError(f"missing --from: pass the backups or the snapshot{hint}")
    if data_dir is None and not dry_run:
        raise CommandUsageError(f"missing --data-dir: pass a new directory to restore into{hint}")
    request = _Request(
        source=source,
        choice=choice,
        address=own_address,
        member=member,
        import_options=import_data.restore_options(
            allow_missing=choice.point.allow_missing, accept_missing_writes=accept_missing_writes
        ),
        flags=flags,
        replaces=replaces,
        allows_running=allow_running,
        rehearses=rehearse,
        starts=start,
        yes=yes,
    )
    return _restore_or_preview(request, data_dir, dry_run=dry_run)


def _restore_or_preview(request: _Request, data_dir: Path | None, *, dry_run: bool) -> int:
    """Find the kind of the source, refuse the options that do not suit it, and restore it."""
    source, choice, replaces = request.source, request.choice, request.replaces
    if replaces and request.starts:
        raise CommandUsageError(
            "--replace with --start would discard the data at every restart: omit --start"
        )
    if replaces and request.rehearses:
        raise CommandUsageError("a rehearsal never replaces data: omit --replace")
    in_place = _check_folders(source, data_dir, request.member, replaces=replaces)
    replaced = data_dir if replaces else None
    if (file := _store_file(source)) is not None:
        if (dry_run and replaced is None) or request.address or choice.selects:
            raise CommandUsageError(
                f"{file} is a snapshot of a single point in time: only --data-dir, --rehearse,"
                " --start and node flags apply to it"
            )
        if choice.key_file is not None:
            say(f"The key file is not used, because {file} is not an encrypted backup.")
    if dry_run or data_dir is None:
        _dry_run(source, file, choice, replaced)
        return 0
    if request.rehearses:
        node = _rehearse(request, file, rehearsal_flags(TERMINAL, request.flags, data_dir))
        say(*start_lines(node, starts=request.starts, is_rehearsal=True), *rehearsal_lines(node))
    else:
        node = as_sole_member(TERMINAL, given_flags(request.flags, data_dir, starts=request.starts))
        if in_place:
            _convert_etcd(request, data_dir, node)
            return 0
        if file is not None:
            _restore_snapshot(request, file, data_dir, node)
        else:
            node = _restore_backup(request, data_dir, node)
    return _start(node) if request.starts else 0


def _sudo_hint() -> str:
    return ", or to use the service's settings, run this with sudo" * is_service_unreadable()


def _check_folders(source: str, data_dir: Path | None, member: str, *, replaces: bool) -> bool:
    """Return whether the source is etcd's data in `data_dir` itself. Raises `KvshimError`."""
    require_response(TERMINAL, source)
    folder = BackupUrl(source).folder
    in_place = folder is not None and data_dir is not None and is_in_place(folder, data_dir)
    if not in_place:
        import_data.refuse_member_option(member)
    if data_dir is not None:
        if not replaces:
            check_unoccupied(data_dir)
        if folder is not None and data_dir.resolve().is_relative_to(folder.resolve()):
            raise CommandUsageError(
                f"{data_dir} is inside the backup destination: choose another --data-dir"
            )
    return in_place


def _dry_run(source: str, file: Path | None, choice: Choice, replaced: Path | None) -> None:
    if replaced is None:
        run_cancellable(describe(TERMINAL, source, choice))
    elif file is None:
        preview_backups(TERMINAL, run_cancellable(choice.plan(TERMINAL, source)), replaced)
    else:
        preview_file(file, choice, replaced)


def _say_snapshot_steps(node: NodeFlags, *, starts: bool) -> None:
    managed = runner_lines(node, OldCluster(), starts=starts)
    say(*(managed or by_hand_lines(node, None, starts=starts)))


def _target(
    request: _Request, data_dir: Path, node: NodeFlags, backups: RestoreSource | None
) -> AbstractContextManager[Path]:
    """The directory to restore into. With --replace, it takes the old one's place at the end."""
    if request.replaces:
        return replacing(data_dir, say, backups, allows_running=request.allows_running)
    return nullcontext(node.config.data_dir)


def _convert_etcd(request: _Request, data_dir: Path, node: NodeFlags) -> None:
    """Convert etcd's data in its own directory, and print the next steps."""
    in_place = InPlaceRequest(request.member, request.allows_running, replaces=True)
    converted = import_data.convert_in_place(data_dir, in_place, request.import_options)
    _say_snapshot_steps(node, starts=False)
    say(*import_data.way_back_lines(converted))


def _restore_snapshot(request: _Request, file: Path, data_dir: Path, node: NodeFlags) -> None:
    """Import a snapshot or a store, and print the next steps."""
    with _target(request, data_dir, node, None) as path:
        report = _load_file(request, file, node, path)
    has_served = request.replaces or (node.as_service and is_installed())  # its clients are set up
    if report.found.has_kubernetes and not (has_served or request.starts):
        node = with_local_clients(node)
    _say_snapshot_steps(node, starts=request.starts)


def _load_file(
    request: _Request,
    file: Path,
    node: NodeFlags,
    path: Path,
    finish: Callable[[Store], None] = lambda _store: None,
) -> ImportReport:
    options, lossy = request.import_options, request.choice.point.allow_missing
    load = partial(import_data.import_file, data_dir=path, options=options, finish=finish)
    return restore_file(file, node.config.data_dir, path, load, accepts_loss=lossy, yes=request.yes)


def _restore_backup(request: _Request, data_dir: Path, node: NodeFlags) -> NodeFlags:
    """Restore backups, print the next steps, and return the node's complete flags."""
    source, choice, starts = request.source, request.choice, request.starts
    new, given = new_member(node, request.address), node
    node = with_backups(node, source, choice.key_file)
    with _target(request, data_dir, given, RestoreSource(source, choice.point.cluster)) as path:
        plan = run_cancellable(choice.plan(TERMINAL, source))
        if not (request.replaces or request.allows_running):
            refuse_beside_sender(source, plan.family, say)
        made = make_member(TERMINAL, plan, path, new)
        say_restored(TERMINAL, plan, choice, made.rebuilt, replaces=path != node.config.data_dir)
        warn_if_alive(TERMINAL, plan)
        say(*new_cluster_lines(made, is_rehearsal=False))
    if made.rebuilt.backup.encrypted and (own_keys := service_key_files()):
        node = with_backups(node, source, own_keys[0])
    if lines := runner_lines(node, made.old, starts=starts):
        say(*lines)
        return node
    node = with_old_flags(TERMINAL, node, made.old, new.address, starts=starts)
    folder = BackupUrl(source).folder
    if node.by_setup and not given.config.backup and folder and is_hidden(folder.absolute()):
        node = node.changed({"backup-to": str(SERVICE_BACKUP_DIR)})  # the service cannot use it
    say(*by_hand_lines(node, made, starts=starts, is_newest=choice.is_newest))
    return node


def _rehearse(request: _Request, file: Path | None, node: NodeFlags) -> NodeFlags:
    """Restore a rehearsal, and return the node's complete flags."""
    node, (client_port, peer_port) = as_sole_member(TERMINAL, node), unused_ports(2)
    if file is not None:
        _load_file(request, file, node, node.config.data_dir, mark_rehearsal)
        return with_rehearsal_ports(node, client_port)
    source, choice = request.source, request.choice
    address = peer_address(node, request.address, lambda: peer_url(f"{LOOPBACK}:{peer_port}"))
    new = NewMember(address, needs_own_ca(node.config), rehearsal=True)
    plan = run_cancellable(choice.plan(TERMINAL, source))
    made = make_member(TERMINAL, plan, node.config.data_dir, new)
    say_restored(TERMINAL, plan, choice, made.rebuilt, replaces=False)
    say(*new_cluster_lines(made, is_rehearsal=True))
    return with_rehearsal_ports(with_old_settings(TERMINAL, node, made.old, address), client_port)


def _start(node: NodeFlags) -> int:
    for variable in given_variables(os.environ):  # setting both a variable and its flag is an error
        del os.environ[variable]
    click.get_current_context().close()  # deletes a copy of standard input
    become_node(node.arguments())


def _names_store(source: str | None) -> bool:
    if source:
        require_response(TERMINAL, source)
    return bool(source and _store_file(source))


def _store_file(source: str) -> Path | None:
    """The file or directory of a store that `source` names; None for a backup destination."""
    path = BackupUrl(source).folder
    if path is None or holds_backups(path):
        return None
    refuse_backup_file(path)
    stores = (path / name for name in ("member", "snap", RAFT_NAME))
    return path if is_file(path) or any(exists(store) for store in stores) else None
