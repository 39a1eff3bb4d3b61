"""`kvshim import`: makes a new data directory from the data of etcd, kine, k8s-dqlite or kvshim."""

import shutil
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from kvshim.advice.detection import own_machine, pod_data_dir
from kvshim.advice.etcd_steps import MEMBER_OPTION, SET_ASIDE_OPTION, join_others
from kvshim.advice.machine import Machine
from kvshim.advice.next_steps import next_steps
from kvshim.advice.pod_steps import continue_from
from kvshim.base.advice import STEP_PREFIX, Step, labelled, lines, printed
from kvshim.base.errors import CommandUsageError, KvshimError, os_errors_as
from kvshim.base.text import shell
from kvshim.cli.admin_options import DataDirPath, FilePath, run_command
from kvshim.cli.backup_options import use_service_credentials
from kvshim.cli.data.damaged_source import naming_the_way_out
from kvshim.cli.data.import_url import is_url, url_argument, url_from_file, url_from_variable
from kvshim.cli.output import outliving_reader, say
from kvshim.cli.progress import progress_bar
from kvshim.cli.prompts import PASSWORD_VARIABLE, await_input, name_and_password
from kvshim.config.datastore_url import SCHEMES
from kvshim.inspection.scratch import scratch_dir
from kvshim.machine.backups.backup_access import destination_above, holds_backups
from kvshim.machine.facts.permissions import refuse_unreadable
from kvshim.machine.restore.restore_flags import (
    NodeFlags,
    given_flags,
    is_for_service,
    with_local_clients,
)
from kvshim.node.importing.files import import_files
from kvshim.node.importing.in_place import (
    Converted,
    InPlaceRequest,
    convert_by_command,
    is_in_place,
    set_folder_aside,
)
from kvshim.node.importing.options import (
    ACCEPT_MISSING_WRITES,
    ImportChecks,
    ImportOptions,
    ImportReport,
)
from kvshim.node.importing.own_store import newer_data_warnings
from kvshim.node.importing.postgres import import_postgres
from kvshim.recovery.offline.import_staging import check_unoccupied
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.exchange.dqlite.directory import is_dqlite_directory
from kvshim.store.mvcc.store import Store
from raft.paths import exists

_file = FilePath()

member_option = click.option(
    MEMBER_OPTION,
    default="",
    metavar="NAME",
    help="When etcd's data in --data-dir is converted in place: the one member of the cluster that"
    " converts. The command refuses on every other member.",
)
missing_writes_option = click.option(
    ACCEPT_MISSING_WRITES,
    is_flag=True,
    help="Only warn if a snapshot or store may lack acknowledged writes, or is still being written"
    " to. Run without it first, to see why.",
)


@outliving_reader()
def run(arguments: Sequence[str]) -> int:
    if data_dir := pod_data_dir():
        arguments = [f"--data-dir={data_dir}", *arguments]  # the last one counts
    return run_command(_import, arguments)


@click.command("import")
@click.argument("sources", nargs=-1, metavar="[SOURCE]...", type=click.Path(readable=False))
@click.option(
    "--data-dir",
    required=True,
    type=DataDirPath(),
    metavar="DIR",
    help="Data directory to create. A pod of the Helm chart supplies its own.",
)
@missing_writes_option
@click.option(
    "--accept-lost-entries",
    is_flag=True,
    help="Import without the log entries that a store has not applied, or that follow damage in"
    " Dqlite's files. Run without it first, to see which.",
)
@click.option(
    "--from-endpoint",
    metavar="URL",
    help="Import from this running server: an http://, https:// or unix:// URL.",
)
@click.option(
    "--from-url-file",
    metavar="FILE",
    help="File with the URL of kine's PostgreSQL database, which may include the password.",
)
@click.option(
    "--from-url-env",
    metavar="NAME",
    help="Environment variable with that URL, such as K3S_DATASTORE_ENDPOINT.",
)
@click.option("--cacert", type=_file, help="CA certificate to verify the endpoint with.")
@click.option("--cert", type=_file, help="Client certificate.")
@click.option("--key", type=_file, help="Key of the client certificate.")
@click.option(
    "--user",
    metavar="NAME",
    help=f"User name for the endpoint. The password is read from {PASSWORD_VARIABLE} or a prompt.",
)
@click.option(
    "--skip-hash-check",
    is_flag=True,
    help="Accept a file without a checksum, such as the db file of an etcd data directory."
    " For kine's file, skip the full check, which `kvshim migrate plan` has made.",
)
@click.option(
    "--bump-revision",
    type=click.IntRange(min=0),
    help="Increase the revision by this amount and compact all earlier ones; 0 does neither."
    " Default: an amount derived from the clock, which exceeds that of earlier imports.",
)
@member_option
@click.option(
    ALLOW_RUNNING, is_flag=True, help="Convert in place even if a member's peer port is open."
)
@click.option(
    SET_ASIDE_OPTION,
    is_flag=True,
    help="Import nothing, and only rename etcd's folder `member` in --data-dir, so that the node"
    " starts without it.",
)
@click.option("--strict", is_flag=True, expose_value=False, help="No effect: this is the default.")
def _import(
    *,
    sources: tuple[str, ...],
    accept_missing_writes: bool,
    accept_lost_entries: bool,
    data_dir: Path,
    from_endpoint: str | None,
    from_url_file: str | None,
    from_url_env: str | None,
    cacert: Path | None,
    cert: Path | None,
    key: Path | None,
    user: str | None,
    skip_hash_check: bool,
    bump_revision: int | None,
    member: str,
    allow_running: bool,
    set_aside: bool,
) -> None:
    """Create a data directory from the data of etcd, kine, k8s-dqlite or kvshim.

    Stop all API servers first: the import fails if a client writes within 12 s, or if the source
    may lack writes. If the datastore still runs, prefer --from-endpoint. All data is imported from
    etcd and kvshim; only the current keys are imported from kine and k8s-dqlite.

    SOURCE is an etcd snapshot, kine's SQLite file (state.db in K3s), an archive of `microk8s dbctl
    backup`, or a kvshim kv-N.db. The format is detected, and a file may be packed as .zip, .gz or
    .tar.gz. With - as SOURCE, the file is read from standard input, and copied to TMPDIR.

    SOURCE may also be the data directory of a stopped etcd or Dqlite. One member may lack writes,
    so pass the directories of all members, or at least of a majority: the newest is used. If
    etcd's directory is also --data-dir, it is converted in place, and etcd's files are kept.

    For kine on PostgreSQL, stop K3s and pass its datastore endpoint as SOURCE:
    postgres://USER@HOST/DATABASE, with the password in PGPASSWORD or PGPASSFILE. If the URL
    includes the password, use --from-url-file or --from-url-env.
    """
    source = sources[0] if sources else None
    if set_aside:
        if source or from_endpoint or from_url_file or from_url_env:
            raise CommandUsageError(f"{SET_ASIDE_OPTION} imports nothing: pass only --data-dir")
        say(f"etcd's files are kept in {set_folder_aside(data_dir)}.")
        return
    has_extra_url = len(sources) > 1 and any(map(is_url, sources))
    if has_extra_url or [source, from_endpoint, from_url_file, from_url_env].count(None) != 3:
        raise CommandUsageError(
            "give exactly one source: a file, a directory, a PostgreSQL URL, --from-endpoint,"
            " --from-url-file or --from-url-env"
        )
    checks = ImportChecks.WARN if accept_missing_writes else ImportChecks.STRICT
    options = ImportOptions(
        checks, bump_revision, skip_hash_check, accept_lost_entries, progress_bar
    )
    copies = [Path(each) for each in sources if not is_in_place(Path(each), data_dir)]
    if len(copies) < len(sources) and not is_dqlite_directory(data_dir):
        _import_in_place(data_dir, InPlaceRequest(member, allow_running, copies=copies), options)
        return
    refuse_member_option(member)
    if from_endpoint is not None and from_endpoint.startswith(SCHEMES):
        source = from_endpoint
    url = None
    if from_url_file is not None:
        url = url_from_file(from_url_file)
    elif from_url_env is not None:
        url = url_from_variable(from_url_env)
    elif source is not None and is_url(source):
        url = url_argument(source, data_dir, bump_revision)

    if url is not None:
        if cacert or cert or key or user:
            raise CommandUsageError(
                "--cacert, --cert, --key and --user do not apply to PostgreSQL: put sslrootcert,"
                " sslcert, sslkey and the user into the URL"
            )
        report = import_postgres(url, data_dir, options)
    elif from_endpoint is not None:
        from kvshim.node.importing.endpoint import Credentials, import_endpoint

        login = Credentials(cacert, cert, key, *name_and_password(user))
        report = import_endpoint(from_endpoint, login, data_dir, options)
    elif sources == ("-",):
        check_unoccupied(data_dir)
        with stdin_as_file() as copy:
            report = import_files([copy], data_dir, options)
    else:
        report = _import_paths(list(map(Path, sources)), data_dir, options)
    _print_report(report)
    first = next_steps(own_machine(data_dir), is_import=True)
    say(*first.lines, *([] if first.is_complete else _start_lines(data_dir, report)))


def _start_lines(data_dir: Path, report: ImportReport) -> Iterator[str]:
    """For a node that is started by hand. Kubernetes' Secrets get client certificates."""
    try:
        given = given_flags([], data_dir, starts=False)  # of the service and the environment
    except KvshimError:  # they may need the user's own flags
        given = NodeFlags.of([])
    node = with_local_clients(given) if report.found.has_kubernetes else given
    added = [flag for flag in node.arguments() if flag not in given.arguments()]
    start = ["install-service"] if is_for_service(data_dir) else ["--data-dir", str(data_dir)]
    yield f"Start the node, adding your own flags: kvshim {shell(*start, *added)}"
    if node.config.client_tls.uses_cluster_ca:
        yield "When it runs, issue the API server's certificate into a new directory DIR:"
        yield f"  kvshim certs client {shell(f'--data-dir={data_dir.absolute()}')} --into=DIR"
        yield "That prints the settings for the API server."
        yield (
            "With your own certificates, on a front end or with --transport=grpcio, replace"
            " --client-tls with --cert-file, --key-file and --trusted-ca-file."
        )


def refuse_member_option(member: str) -> None:
    """For a command that does not convert in place, and so cannot check the name."""
    if member:
        raise CommandUsageError(
            f"{MEMBER_OPTION} applies only if the source is etcd's data in --data-dir: omit it"
        )


def _import_in_place(data_dir: Path, request: InPlaceRequest, options: ImportOptions) -> None:
    converted = convert_in_place(data_dir, request, options)
    here = own_machine(data_dir)
    program = Step("check that the node's unit, manifest or command runs kvshim, not etcd")
    others = join_others(here, converted.joining) if request.member else []
    steps = continue_from(here) or [program, here.start_alone(), *others]
    say("Next:", *printed(steps), *way_back_lines(converted))


def way_back_lines(converted: Converted) -> list[str]:
    """These steps lose writes, so they have no numbers, and stand apart from the next steps."""
    return ["", "The way back:", *(STEP_PREFIX + line for line in lines(converted.way_back))]


def convert_in_place(data_dir: Path, request: InPlaceRequest, options: ImportOptions) -> Converted:
    """Convert, and print the report. Raises `KvshimError`."""
    converted = convert_by_command(data_dir, request, options, say)
    _print_report(converted.report)
    return converted


def restore_options(*, allow_missing: bool, accept_missing_writes: bool) -> ImportOptions:
    """How `kvshim restore` imports. Its --allow-missing accepts every loss."""
    return ImportOptions(
        ImportChecks.WARN if allow_missing or accept_missing_writes else ImportChecks.STRICT,
        accept_lost_entries=allow_missing,
        progress=progress_bar,
        loss_option="--allow-missing",
    )


@contextmanager
def stdin_as_file() -> Iterator[Path]:
    """The images have no tar, so `kubectl cp` cannot bring a file into a pod."""
    if sys.stdin is None or sys.stdin.isatty():
        raise CommandUsageError(
            "standard input is not a file: add < FILE, and run kubectl exec with -i instead of -it"
        )
    await_input()
    with scratch_dir() as folder:
        copy = folder / "stdin"
        with (
            os_errors_as(KvshimError, "cannot copy standard input to TMPDIR"),
            copy.open("wb") as file,
        ):
            shutil.copyfileobj(sys.stdin.buffer, file)
        if not copy.stat().st_size:
            raise CommandUsageError(
                "standard input is empty: add < FILE, and run kubectl exec with -i"
            )
        yield copy


def _import_paths(sources: Sequence[Path], data_dir: Path, options: ImportOptions) -> ImportReport:
    for source in sources:
        _refuse_backups(source, data_dir)
        _check_source(source)
        use_service_credentials(source.parent)
        _print_warnings(options.tolerate(newer_data_warnings(source)))
    with naming_the_way_out(sources[0], data_dir):
        return import_files(sources, data_dir, options)


def import_file(
    source: Path, data_dir: Path, options: ImportOptions, finish: Callable[[Store], None]
) -> ImportReport:
    """Import a file for `kvshim restore`, and print the report. Raises `KvshimError`."""
    _check_source(source)
    _print_warnings(options.tolerate(newer_data_warnings(source)))
    report = import_files([source], data_dir, options, finish)
    _print_report(report)
    return report


def _check_source(source: Path) -> None:
    refuse_unreadable(source)
    if exists(source / RAFT_NAME):
        raise CommandUsageError(
            f"{source} is already a kvshim data directory: start a node on it, or import its"
            " kv-N.db file"
        )


def _refuse_backups(source: Path, data_dir: Path) -> None:
    """Raise `KvshimError` for a backup destination, or a part of one."""
    above = destination_above(str(source.absolute()))
    root = Path(above) if above and holds_backups(Path(above)) else source
    if holds_backups(root):
        here = Machine(str(data_dir))
        step = f"run `{here.kvshim('restore', '--from', str(root))}`"
        raise KvshimError(
            f"{source} belongs to kvshim's backups, whose latest writes only a restore reads: "
            f"{step}"
        )


def _print_report(report: ImportReport) -> None:
    say(*_report_lines(report))
    _print_warnings(report.warnings)


def _print_warnings(warnings: Iterable[str]) -> None:
    for line in labelled("Warning: {}.", warnings):
        say(line, file=sys.stderr)


def _report_lines(report: ImportReport) -> Iterator[str]:
    found, bumped = report.found, report.bumped
    yield f"Imported, at revision {found.revision}:"
    yield f"  keys: {found.keys}, in {found.versions} versions"
    yield f"  leases: {found.leases}"
    state = "on" if found.auth_enabled else "off"
    yield f"  users: {found.users}, roles: {found.roles}; authentication is {state}"
    yield from report.notes
    if bumped:
        keep = " To keep the original revision, import with --bump-revision=0."
        yield (
            f"The store starts at revision {found.revision + bumped}, and all earlier revisions"
            " are compacted, so watchers list again and never see the revision go backwards."
            + (keep if report.has_source_revisions and found.revision > 1 else "")
        )
    elif found.compact_revision > 0:
        yield f"History is available from revision {found.compact_revision}."
