"""Options of the commands that look inside a store: what they read, as of when, and how decoded."""

import functools
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import click

from kvshim.backup.layout.times import format_time
from kvshim.base.advice import finding_and_steps, with_steps
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.base.progress import Progress
from kvshim.cli.admin_options import FilePath, data_dir_to_read, data_dir_unless
from kvshim.cli.backup_options import (
    cluster_option,
    key_file_option,
    refuse_backup_file,
    use_service_credentials,
)
from kvshim.cli.output import say
from kvshim.cli.progress import working
from kvshim.cli.terminal import TERMINAL
from kvshim.cli.time_option import parse_time
from kvshim.config.backup_url import BackupUrl
from kvshim.inspection.inspector import Decoding, Inspector, Target
from kvshim.inspection.kubernetes.encryption import BadEncryptionConfig, EncryptionConfig
from kvshim.inspection.kubernetes.values import Secrets
from kvshim.inspection.node_notes import file_notes
from kvshim.inspection.opening import BackupOptions, open_backups, open_data_dir, open_store
from kvshim.inspection.periods import When
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.inspection.source import Moment
from kvshim.inspection.store_source import StoreSource
from kvshim.machine.backups.store_credentials import service_key_files
from kvshim.machine.facts.permissions import refuse_unreadable
from kvshim.machine.kubernetes.advice import encryption_file
from kvshim.store.backend.paged_reader import store_in
from kvshim.store.backend.saved_store import is_store
from raft.paths import exists, is_dir
from raft.text_files import read_text


@dataclass(frozen=True, slots=True)
class Where:
    """What the command line asks to read."""

    data_dir: Path | None
    """None with --from."""
    source: str | None
    key_files: Sequence[Path]
    cluster: str
    encryption_config: Path | None
    prefix: bytes | None
    backups: str = ""
    """The node's backup destination; empty to ask the node."""

    def arguments(self) -> list[str]:
        """The options that make another command read the same, from any directory."""
        folder = self.source and BackupUrl(self.source).folder
        options = [
            ("--data-dir", self.data_dir),
            ("--from", folder or self.source),
            ("--backups", self.backups and (BackupUrl(self.backups).folder or self.backups)),
            *(("--key-file", each) for each in self.key_files),
            ("--cluster", self.cluster),
            ("--encryption-config", self.encryption_config),
            ("--etcd-prefix", self.prefix is not None and os.fsdecode(self.prefix or b"/")),
        ]
        return [
            word
            for option, value in options
            if value
            for word in (option, str(value.absolute() if isinstance(value, Path) else value))
        ]

    @contextmanager
    def open(
        self,
        secrets: Secrets = Secrets.HIDE,
        progress: Progress | None = None,
        on_backups: Callable[[str, Sequence[Path]], None] | None = None,
    ) -> Iterator[Inspector]:
        """An inspector. Raises `KvshimError`.

        Without `progress`, stderr shows that the block is `working`, so it must not print results.
        """
        remove_leftovers()
        decoding = Decoding(_encryption(self.encryption_config), secrets, self.prefix)
        with ExitStack() as stack:
            opening = stack.enter_context(ExitStack())
            shown = opening.enter_context(working("Reading"))
            progress = progress or shown
            use_service_credentials(self.data_dir)
            own_keys = service_key_files() if self.source or self.backups else ()
            key_files = self.key_files or own_keys
            backups = BackupOptions(key_files, self.cluster, progress, self.backups, on_backups)
            data_dir, store, further = self.data_dir, None, None
            if self.source is not None:
                path = _stored_at(self.source)
                if path is None:
                    further = functools.partial(open_backups, self.source, backups)
                elif is_dir(path) and store_in(path) is not None:
                    data_dir = path
                else:
                    store = _open_file(path, stack, shown)
            if data_dir is not None:
                store = open_store(data_dir)
                further = functools.partial(open_data_dir, data_dir, backups)
            inspector = stack.enter_context(closing(Inspector(store, further, decoding, progress)))
            if progress is not shown:
                opening.close()
            try:
                yield inspector
            except KvshimError as error:
                if "--etcd-prefix" not in str(error):  # the object may be another API server's
                    for note in inspector.prefix_notes():
                        say(f"Note: {note}", file=sys.stderr)
                raise


def source_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options that say what to read; `command` receives them as `where`."""

    @data_dir_unless("source")
    @click.option(
        "--from",
        "source",
        metavar="URL|FILE",
        help="Read this instead of a node: the directory or URL that --backup-to named, an etcd"
        " snapshot (may be compressed), a kv-*.db file, or Dqlite's directory or dbctl backup.",
    )
    @click.option(
        "--backups",
        metavar="URL",
        default="",
        help="Read what the store has compacted from this backup destination. Default: the"
        " node's --backup-to.",
    )
    @key_file_option
    @cluster_option
    @click.option(
        "--encryption-config",
        type=FilePath(),
        help="The API server's --encryption-provider-config, to read encrypted values. Default:"
        " that of this machine's K3s.",
    )
    @click.option(
        "--etcd-prefix",
        metavar="PREFIX",
        help="The API server's --etcd-prefix. Default: /registry, or the only one in the store.",
    )
    @functools.wraps(command)
    def with_where(
        *,
        data_dir: Path,
        source: str | None,
        backups: str,
        key_files: Sequence[Path],
        cluster: str,
        encryption_config: Path | None,
        etcd_prefix: str | None,
        **others: object,
    ) -> int:
        given = click.get_current_context().get_parameter_source("data_dir")
        if source is not None and given is click.core.ParameterSource.COMMANDLINE:
            raise CommandUsageError("pass only one of --data-dir and --from")
        if source is not None and backups:
            raise CommandUsageError("pass only one of --from and --backups")
        if source == "":
            raise CommandUsageError("--from is empty: pass a directory, a URL or a file")
        directory = data_dir_to_read(data_dir) if source is None else None
        prefix = None if etcd_prefix is None else os.fsencode(f"/{etcd_prefix.strip('/')}")
        prefix = prefix and prefix.rstrip(b"/")
        where = Where(directory, source, key_files, cluster, encryption_config, prefix, backups)
        return command(where=where, **others)

    return with_where


def _when_options(
    name: str, time_option: tuple[str, str], revision_option: tuple[str, str]
) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """A pair of options, each as (spelling, help), which the command receives as `name`."""

    def add(command: Callable[..., int]) -> Callable[..., int]:
        @click.option(time_option[0], f"{name}_time", metavar="TIME", help=time_option[1])
        @click.option(
            revision_option[0],
            f"{name}_revision",
            type=click.IntRange(min=1),
            help=revision_option[1],
        )
        @functools.wraps(command)
        def with_when(**others: object) -> int:
            time, revision = others.pop(f"{name}_time"), others.pop(f"{name}_revision")
            assert isinstance(revision, int | None)
            if time is not None and revision is not None:
                raise CommandUsageError(
                    f"pass only one of {time_option[0]} and {revision_option[0]}"
                )
            time_ms = None if time is None else _time_ms(time_option[0], str(time))
            return command(**{name: When(time_ms, revision)}, **others)

        return with_when

    return add


moment_options = _when_options(
    "when",
    ("--at", "As of this time, such as 2026-12-22T10:42:00Z, 10:42+01:00 or '10m ago'."),
    ("--revision", "As of this revision, instead of a time."),
)

since_options = _when_options(
    "since",
    ("--since", "Only changes after this time, or within this age, such as 2h."),
    ("--since-revision", "Only changes after this revision."),
)

until_options = _when_options(
    "until",
    ("--until", "Only changes up to this time. Default: now."),
    ("--until-revision", "Only changes up to and including this revision."),
)

show_secrets_option = click.option(
    "--show-secrets",
    "secrets",
    is_flag=True,
    callback=lambda _context, _option, given: Secrets.SHOW if given else Secrets.HIDE,
    help="Show the values of Secrets, which are otherwise hidden.",
)

prefix_option = click.option(
    "--prefix", is_flag=True, help="Take NAME as a key prefix, as etcdctl does."
)


def name_options(
    *, required: bool, several: bool = False
) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """NAME, -n and -A as kubectl takes them; the command receives `name(s)` and `namespace`."""
    metavar = ("NAME" if required else "[NAME]") + "..." * several

    def add(command: Callable[..., int]) -> Callable[..., int]:
        @click.argument("words", nargs=-1, required=required, metavar=metavar)
        @click.option("-n", "--namespace", metavar="NAME", default="", help="Kubernetes namespace.")
        @click.option(
            "-A",
            "--all-namespaces",
            is_flag=True,
            help="All namespaces, which is the default for a resource.",
        )
        @functools.wraps(command)
        def with_name(*, words: Sequence[str], all_namespaces: bool, **others: object) -> int:
            names = list(words)
            if len(words) > 1 and "/" not in "".join(words):
                names = [f"{words[0]}/{each}" for each in words[1:]]
            if len(words) > 1 and others.get("prefix"):
                raise CommandUsageError("--prefix takes one NAME: quote it if it has spaces")
            if len(words) > 1 and ((len(names) > 1 and not several) or not all(words)):
                raise CommandUsageError("pass only one NAME, as in deploy/web or deploy web")
            if all_namespaces and others["namespace"]:
                raise CommandUsageError("pass only one of --namespace and --all-namespaces")
            for name in names:
                if all_namespaces and name.rstrip("/").count("/") == 1:  # it would mean `default`
                    raise CommandUsageError(
                        f"{name} is a single object: omit -A, and pass its namespace in -n"
                    )
            if several:
                return command(names=names, **others)
            return command(name="".join(names), **others)

        return with_name

    return add


def limit_option[Command: Callable[..., object]](default: int) -> Callable[[Command], Command]:
    """`--limit`, which the command receives as None for 0."""
    return click.option(
        "--limit",
        type=click.IntRange(0, sys.maxsize),
        default=default,
        show_default=True,
        callback=lambda _context, _option, limit: limit or None,
        help="Maximum number of rows; 0 for all.",
    )


def target_of(inspector: Inspector, name: str, namespace: str, *, prefix: bool) -> Target:
    """The keys that NAME, -n and --prefix stand for. Raises `KvshimError`."""
    if not prefix:
        return inspector.select(name, namespace)
    if namespace:
        raise CommandUsageError("pass only one of --prefix and --namespace")
    return inspector.select_prefix(name)


def refuse_reversed(since: When, until: When, through: Moment) -> None:
    """Such a period would look like one without changes. `through` is the moment of `until`."""
    if since.revision is not None and since.revision > through.revision:
        raise CommandUsageError(f"--since-revision is after the end of the period, {through}")
    end_ms = through.time_ms if until.revision is not None else until.time_ms
    if since.time_ms is not None and end_ms is not None and since.time_ms > end_ms:
        raise CommandUsageError(
            f"--since is after the end of the period, {format_time(end_ms)}: an age such as 2h"
            " counts back from now"
        )


def _time_ms(option: str, text: str) -> int:
    try:
        time_ms = int(parse_time(text, datetime.now(UTC)).timestamp() * 1000)
    except (ValueError, OverflowError) as reason:
        raise CommandUsageError(f"{option}: {reason}") from None
    if time_ms > datetime.now(UTC).timestamp() * 1000 + 60_000:  # clocks differ a little
        raise CommandUsageError(f"{option}: {text} is in the future: check its date and time zone")
    return max(time_ms, 0)


def _encryption(path: Path | None) -> EncryptionConfig | None:
    if path is None:
        with suppress(KvshimError, OSError):  # without it, only encrypted values are unreadable
            return _encryption(found) if (found := encryption_file()) else None
        return None
    refuse_unreadable(path)
    try:
        return EncryptionConfig.parse(read_text(path))
    except OSError as error:
        raise KvshimError(f"cannot read {path}: {error.strerror or error}") from None
    except BadEncryptionConfig as error:
        raise KvshimError(f"cannot use {path}: {error}") from None


def _stored_at(source: str) -> Path | None:
    """The file or directory of a store that --from names; None for a backup destination."""
    from kvshim.machine.backups.backup_access import holds_backups
    from kvshim.machine.backups.slow_destination import require_response

    require_response(TERMINAL, source)
    path = BackupUrl(source).folder
    if path is None or holds_backups(path):
        return None
    if not exists(path):
        raise KvshimError(f"{path} does not exist: check --from")
    refuse_backup_file(path)
    if is_dir(path) and not store_in(path) and not _is_importable(path):
        raise KvshimError(f"{path} contains neither backups nor the data of kvshim, etcd or Dqlite")
    return path


def _is_importable(folder: Path) -> bool:
    from kvshim.store.exchange.dqlite.dbctl import is_dbctl_backup
    from kvshim.store.exchange.dqlite.directory import is_dqlite_directory

    is_etcd = any(exists(folder / name) for name in ("member", "snap"))
    return is_etcd or is_dqlite_directory(folder) or is_dbctl_backup(folder)


def _open_file(path: Path, stack: ExitStack, progress: Progress) -> StoreSource:
    """A store's file is read in place. Anything else is imported into a temporary directory."""
    if is_store(path):
        return StoreSource(path, origin="the file", notes=file_notes(path))
    from kvshim.node.importing.files import import_files
    from kvshim.node.importing.options import ImportChecks, ImportOptions

    refuse_unreadable(path)
    data_dir = stack.enter_context(scratch_dir()) / "data"
    options = ImportOptions(
        ImportChecks.NONE,
        bump_revision=0,
        skip_hash_check=path.parts[-2:] == ("snap", "db"),  # only a snapshot has a checksum
        accept_lost_entries=True,
        progress=progress,
    )
    report = import_files([path], data_dir, options)
    warnings = map(finding_and_steps, report.warnings)
    notes = [*report.notes, *(with_steps(f"Warning: {text}.", steps) for text, steps in warnings)]
    return StoreSource(data_dir / "kv-1.db", origin="the snapshot", notes=lambda: notes)
