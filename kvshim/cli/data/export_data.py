"""`kvshim export`: writes the store of a stopped node as a snapshot for etcd."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from kvshim.base.errors import KvshimError
from kvshim.base.files import create_private, publish
from kvshim.cli.admin_options import FilePath, click_command, data_dir_option, data_dir_to_change
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.node.startup.data_dir_facts import gather
from kvshim.node.startup.offline_member import check_complete
from kvshim.node.startup.start_check import DataDirContents, check_start
from kvshim.store.backend.datadir import DataDir, InUse
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store


class ExportError(KvshimError):
    """No snapshot was written. The message says why."""


@click_command("export")
@click.argument("file", type=FilePath())
@data_dir_option
def run(file: Path, data_dir: Path) -> None:
    """Write a stopped node's data to FILE, as a snapshot for `etcdutl snapshot restore`.

    For a running node, use `etcdctl snapshot save`.
    """
    if file.exists():
        raise ExportError(f"{file} already exists")
    if not data_dir_to_change(data_dir).is_dir():
        raise ExportError(f"{data_dir} contains no kvshim data: check --data-dir")
    try:
        directory = DataDir.open(data_dir)
    except InUse as error:
        raise ExportError(f"{error}: stop the node, or use `etcdctl snapshot save`") from None
    try:
        with _store_of(directory) as store:
            length, revision = _write(store, file)
    except OSError as error:
        raise ExportError(f"cannot write {file}: {error.strerror or error}") from error
    finally:
        directory.close()
    say(f"Wrote {file}: {length} bytes, revision {revision}.")


@contextmanager
def _store_of(directory: DataDir) -> Iterator[Store]:
    """Open the store. Raises `KvshimError` if the log holds entries that the store lacks."""
    facts = gather(directory)
    match check_start(facts):
        case DataDirContents.MEMBER:
            assert facts.log is not None
            with opened_store(directory.generation_path(facts.log.generation)) as store:
                check_complete(store, facts.log, facts.note)
                yield store
        case DataDirContents.IMPORTED:
            with opened_store(directory.kv_path) as store:
                yield store
        case DataDirContents.LOG_ALONE:
            raise ExportError(
                f"the store in {directory.path} is missing: start the node once to rebuild it"
            )
        case _:
            raise ExportError(f"{directory.path} contains no kvshim data: check --data-dir")


def _write(store: Store, path: Path) -> tuple[int, int]:
    part = path.with_name(path.name + ".part")
    try:
        with create_private(part) as file, progress_bar("Writing") as advance:
            export = Export(store, file)
            total = store.backend.bytes_in_use
            while export.step():
                advance(file.tell(), total)
            export.close()
            file.seek(0)
            digest = hashlib.file_digest(file, "sha256")
            file.seek(0, 2)
            file.write(digest.digest())
        publish(part, path)
    except BaseException:
        part.unlink(missing_ok=True)
        raise
    return export.bytes_total, export.revision
