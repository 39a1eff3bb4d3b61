"""Writes a stopped node's store as a snapshot for etcd. The caller has its directory locked."""

import hashlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.base.files import create_private, publish
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.offline.offline_member import refuse_after_crash
from kvshim.store.backend.datadir import DataDir
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store


class ExportError(KvshimError):
    """No snapshot was written. The message says why."""


@contextmanager
def store_to_export(directory: DataDir) -> Iterator[Store]:
    """Open the store. Raises `KvshimError` if a crash has left entries only in the log."""
    facts = gather(directory)
    match check_start(facts):
        case DataDirContents.MEMBER:
            assert facts.log is not None
            with opened_store(directory.generation_path(facts.log.generation)) as store:
                refuse_after_crash(directory.path, store, facts.log, facts.member_file)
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


def write_snapshot(
    store: Store, path: Path, advance: Callable[[int, int], None], *, may_lack_writes: bool
) -> tuple[int, int]:
    """Return the snapshot's length and revision. Raises `OSError`, and then leaves no file."""
    part = path.with_name(path.name + ".part")
    try:
        with create_private(part) as file:
            export = Export(store, file, may_lack_writes=may_lack_writes)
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
