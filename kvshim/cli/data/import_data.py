"""`kvshim import`: makes a new data directory from the data of etcd, kine, k8s-dqlite or kvshim."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from kvshim.backup.layout.predecessors import predecessors_after, store_predecessors
from kvshim.base.errors import KvshimError
from kvshim.base.lazy import install_advice
from kvshim.base.text import shell
from kvshim.base.types import KeyValue, LeaseID, Revision
from kvshim.cli import kubeadm
from kvshim.cli.admin_options import (
    CommandUsageError,
    DataDirPath,
    FilePath,
    refuse_unreadable,
    run_command,
)
from kvshim.cli.data.import_advice import refuse_backups, warn_of_newer_data
from kvshim.cli.data.import_url import is_url, url_argument, url_from_file, url_from_variable
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.cli.prompts import PASSWORD_VARIABLE, ask_password
from kvshim.config.datastore_url import SCHEMES
from kvshim.node.startup.import_staging import make_data
from kvshim.node.startup.offline_member import check_log_beside
from kvshim.store.apply import backup_retention
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.kine import KineDatabase, KineRow, is_sqlite
from kvshim.store.backend.saved_store import is_store
from kvshim.store.exchange.archives import is_archive, unpack
from kvshim.store.exchange.buckets import InvalidEtcdFile
from kvshim.store.exchange.etcd_dir import open_etcd_file
from kvshim.store.exchange.load import LoadedStore, load_etcd_file, load_present, summary
from kvshim.store.exchange.saved_store import load_saved_store
from kvshim.store.mvcc.revision_jump import first_revision
from kvshim.store.mvcc.store import Store

_file = FilePath()


@dataclass(frozen=True, slots=True)
class _Imported:
    found: LoadedStore
    lost: str
    """A sentence on what the source could not provide, or empty."""
    bumped: int


def run(arguments: Sequence[str]) -> int:
    return run_command(_import, arguments)


@click.command("import")
@click.argument("source", required=False, type=click.Path(readable=False))
@click.option(
    "--data-dir", required=True, type=DataDirPath(), metavar="DIR", help="Data directory to create."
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
    help="Accept a file without a checksum, such as the db file of an etcd data directory.",
)
@click.option(
    "--bump-revision",
    type=click.IntRange(min=0),
    help="Increase the revision by this amount and compact all earlier ones; 0 does neither."
    " Default: an amount derived from the clock, which exceeds that of earlier imports.",
)
def _import(
    *,
    source: str | None,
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
) -> None:
    """Create a data directory from the data of etcd, kine, k8s-dqlite or kvshim.

    SOURCE is an etcd snapshot, the data directory of a stopped etcd or of `etcdutl snapshot
    restore`, kine's SQLite file (state.db in K3s), or a kvshim kv-N.db. The format is detected, and
    a file may be packed as .zip, .gz or .tar.gz.

    For a running server, use --from-endpoint. All data is imported from etcd and kvshim; only the
    current keys are imported from kine and k8s-dqlite.

    For kine on PostgreSQL, stop K3s and pass its datastore endpoint as SOURCE:
    postgres://USER@HOST/DATABASE, with the password in PGPASSWORD or PGPASSFILE. If the URL
    includes the password, use --from-url-file or --from-url-env.
    """
    if [source, from_endpoint, from_url_file, from_url_env].count(None) != 3:
        raise CommandUsageError(
            "give exactly one source: a file, a directory, a PostgreSQL URL, --from-endpoint,"
            " --from-url-file or --from-url-env"
        )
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
        _import_table(url, data_dir, bump_revision)
    elif source is not None:
        refuse_backups(Path(source), data_dir)
        warn_of_newer_data(Path(source))
        import_file(
            Path(source), data_dir, skip_hash_check=skip_hash_check, bump_revision=bump_revision
        )
    else:
        assert from_endpoint is not None
        from kvshim.cli.data.import_endpoint import Credentials, from_server

        login = Credentials(cacert, cert, key, user, ask_password() if user is not None else "")

        def fill(store: Store, scratch: Path) -> _Imported:
            return _bump(store, bump_revision, from_server(from_endpoint, login, store, scratch))

        _print_report(make_data(data_dir, fill))
    _say_how_to_start(data_dir)


def _import_table(url: str, data_dir: Path, bump_revision: int | None) -> None:
    """Make a new data directory from kine's table in PostgreSQL, and print a report."""
    try:
        from kvshim.store.exchange.kine_table import KineTable
    except ImportError:
        raise KvshimError(
            "importing from PostgreSQL needs a library that is not installed:"
            f" {install_advice('postgres')}"
        ) from None

    def fill(store: Store, _scratch: Path) -> _Imported:
        with KineTable.open(url) as kine:
            _load_kine(kine.rows(), kine.revision, kine.keys, store)
        with progress_bar("Checking that nothing writes to kine"):
            kine.verify_unchanged()
        return _bump(store, bump_revision, PRESENT_ONLY)

    _print_report(make_data(data_dir, fill))


def _say_how_to_start(data_dir: Path) -> None:
    if kubeadm.manages_etcd():
        say(*kubeadm.next_steps("migrating.md"), "If kubeadm does not manage this node:")
    say(f"Start the node, adding your own flags: kvshim --data-dir {shell(data_dir)}")


def import_file(
    source: Path,
    data_dir: Path,
    *,
    skip_hash_check: bool = False,
    bump_revision: int | None = None,
    finish: Callable[[Store], None] = lambda _store: None,
    accepts_loss: bool = False,
) -> None:
    """Make a new data directory from a file or a directory, and print a report.

    `finish` may change the store before a node can start on it. Raises `KvshimError`.
    """
    _print_report(
        load_file(
            source,
            data_dir,
            bump_revision,
            finish,
            skip_hash_check=skip_hash_check,
            accepts_loss=accepts_loss,
        )
    )


def load_file(
    source: Path,
    data_dir: Path,
    bump_revision: int | None,
    finish: Callable[[Store], None] = lambda _store: None,
    *,
    skip_hash_check: bool,
    accepts_loss: bool = False,
) -> _Imported:
    """Like `import_file`, without the report."""
    packed = source

    def fill(store: Store, _scratch: Path) -> _Imported:
        if is_store(source) and not accepts_loss:
            check_log_beside(source, store)
        lost = _from_file(source, store, skip_hash_check=skip_hash_check)
        finish(store)
        return _bump(store, bump_revision, lost)

    def find_store(scratch: Path) -> Path | None:
        nonlocal source
        if is_archive(source):
            with progress_bar("Unpacking"):
                unpack(source, scratch)
            source = scratch
        return source if is_store(source) else None

    refuse_unreadable(source)
    if (source / RAFT_NAME).exists():
        raise CommandUsageError(
            f"{source} is already a kvshim data directory: start a node on it, or import its"
            " kv-N.db file"
        )
    try:
        return make_data(data_dir, fill, find_store=find_store)
    except KvshimError as error:
        if source is packed:
            raise
        raise InvalidEtcdFile(str(error).replace(str(source), f"{packed}, unpacked,")) from error


def _bump(store: Store, bump_revision: int | None, lost: str) -> _Imported:
    """Summarize the store, then raise its revision."""
    found = summary(store)
    if bump_revision is None:
        bump_revision = first_revision(store.revision, int(time.time() * 1000)) - store.revision
    if bump_revision:
        with store.write() as batch:
            batch.skip(bump_revision)
    return _Imported(found, lost, bump_revision)


def _print_report(imported: _Imported) -> None:
    for line in _report(imported.found, imported.lost, imported.bumped):
        say(line)


def _from_file(source: Path, store: Store, *, skip_hash_check: bool) -> str:
    if is_store(source):
        versions = summary(store).versions
        with store.read() as view:
            predecessors = predecessors_after(view, int(time.time() * 1000))
            retention = view.meta(backup_retention.META_NAME)
        with progress_bar("Checking") as advance:
            load_saved_store(store, lambda done: advance(done, versions))
        with store.write() as batch:
            store_predecessors(batch, predecessors)
            if retention is not None:
                batch.meta_put(backup_retention.META_NAME, retention)
        return ""
    if is_sqlite(source):
        with KineDatabase.open(source) as kine:
            _load_kine(kine.rows(), kine.revision, kine.keys, store)
        return PRESENT_ONLY
    checked = open_etcd_file(source, skip_hash_check=skip_hash_check)
    with checked as file, progress_bar("Importing") as advance:
        load_etcd_file(file, store, lambda _: advance(file.pages_read, file.pages))
    return ""


PRESENT_ONLY = (
    "kine stores no users or key versions. History was not imported, modified keys have version 2,"
    " and leases restart with their full TTL."
)


def _load_kine(rows: Iterable[KineRow], revision: int, total: int, store: Store) -> None:
    with progress_bar("Importing keys") as advance:
        load_present(_versions(rows), Revision(revision), store, lambda done: advance(done, total))


def _versions(rows: Iterable[KineRow]) -> Iterator[KeyValue]:
    for row in rows:
        created = row.create_revision
        number = 1 if created == row.mod_revision else 2
        yield KeyValue(
            row.key,
            row.value,
            Revision(created),
            Revision(row.mod_revision),
            number,
            LeaseID(row.lease),
        )


def _report(found: LoadedStore, lost: str, bumped: int) -> Iterator[str]:
    yield f"Imported, at revision {found.revision}:"
    yield f"  keys: {found.keys}, in {found.versions} versions"
    yield f"  leases: {found.leases}"
    state = "on" if found.auth_enabled else "off"
    yield f"  users: {found.users}, roles: {found.roles}; authentication is {state}"
    if lost:
        yield lost
    if bumped:
        yield (
            f"The store starts at revision {found.revision + bumped}, and all earlier revisions"
            " are compacted, so watchers list again and never see the revision go backwards. To"
            " keep the original revision, import with --bump-revision=0."
        )
    elif found.compact_revision > 0:
        yield f"History is available from revision {found.compact_revision}."
