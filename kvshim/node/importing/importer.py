"""The steps that all sources share: load, compare, watch for writers, and raise the revision.

Blocking; the calling thread is the store's only user.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from kvshim.base.text import printable
from kvshim.base.types import KeyValue, LeaseID, Revision
from kvshim.node.importing.options import ImportChecks, ImportOptions, ImportReport
from kvshim.store.backend.kine import KineDatabase, KineRow, damage_message
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.etcd_dir import unconfirmed_revision
from kvshim.store.exchange.load import IMPORTED_REVISION, load_etcd_file, load_present, summary
from kvshim.store.exchange.second_read import compare_etcd_file, compare_present
from kvshim.store.mvcc.revision_jump import first_revision, skip_revisions
from kvshim.store.mvcc.store import Store

WATCH_SECONDS: Final = {ImportChecks.WARN: 1.0, ImportChecks.STRICT: 12.0}
"""Even an idle API server renews a lease every 10 s."""

LARGE_REQUEST_BYTES: Final = 3 << 20
"""A --max-request-bytes for the largest object that an API server sends."""
LARGE_VALUE_BYTES: Final = 1_500_000
"""Nearly the default of that flag. kine has no such limit."""
_LARGE_VALUES: Final = (
    "Some values are so large that updating them would fail: start every node with"
    f" --max-request-bytes={LARGE_REQUEST_BYTES}."
)

KINE_LIMITS: Final = (
    "kine stores no users or key versions. History was not imported, modified keys have version 2,"
    " and leases restart with their full TTL."
)
_COMPARED: Final = "Keys, values and leases match a second read of the source."
_KEYS_SHOWN: Final = 10


class Importer:
    """Fills one draft store, and collects the report."""

    def __init__(self, store: Store, options: ImportOptions) -> None:
        self.store = store
        self.options = options
        self.notes: list[str] = []
        self.warnings: list[str] = []
        self.has_source_revisions = True
        self.damage = ""
        self._read_at = time.monotonic()

    def warn(self, warning: str) -> None:
        """Raises `KvshimError` if the import is strict."""
        self.warnings += self.options.tolerate([warning])

    def load_etcd(self, file: BboltFile) -> None:
        self._read_at = time.monotonic()
        with self.options.progress("Importing") as advance:
            load_etcd_file(file, self.store, lambda _: advance(file.pages_read, file.pages))
        if self.store.revision <= unconfirmed_revision(file):
            self.warn(
                "the snapshot was saved without a quorum, so it may lack acknowledged writes after"
                f" revision {self.store.revision}: if you can, start a majority of the members, and"
                " save another one"
            )
        if self.options.checks is not ImportChecks.NONE:
            file.pages_read = 0
            with self.options.progress("Comparing") as advance:
                compare_etcd_file(file, self.store, lambda _: advance(file.pages_read, file.pages))
            self.notes.append(_COMPARED)

    def load_kine(self, path: Path, note: str) -> None:
        self.notes.append(note)
        with KineDatabase.open(path) as kine:
            with self.options.progress("Checking the file"):
                keys = kine.indexed_keys() if self.options.skip_hash_check else kine.checked_keys()
            if not keys.is_certain:
                self.warn(damage_message(path, f"{keys.damage}; {_doubt(keys.doubtful)}"))
            elif keys.damage:
                self.damage = (
                    f"{path} is damaged ({keys.damage}), but its table and an index agree on every"
                    " current key."
                )
                self.notes.append(self.damage)
            self.load_keys(kine_versions(kine.rows(keys)), keys.revision, len(keys.ids))
            self.compare_keys(kine_versions(kine.rows(keys)), len(keys.ids))

    def load_keys(self, versions: Iterable[KeyValue], revision: int, total: int) -> None:
        self._read_at = time.monotonic()
        versions = map(self._note_size, versions)
        with self.options.progress("Importing keys") as advance:
            load_present(
                versions, Revision(revision), self.store, lambda done: advance(done, total)
            )

    def _note_size(self, version: KeyValue) -> KeyValue:
        if len(version.value) > LARGE_VALUE_BYTES:
            self.notes.append(_LARGE_VALUES)
        return version

    def compare_keys(self, versions: Iterable[KeyValue], total: int) -> None:
        if self.options.checks is not ImportChecks.NONE:
            with self.options.progress("Comparing keys") as advance:
                compare_present(versions, self.store, lambda done: advance(done, total))
            self.notes.append(_COMPARED)

    def watch(self, source: object, find_write: Callable[[], str]) -> None:
        """Wait, and warn if `find_write` then describes a write. The time of loading counts."""
        seconds = WATCH_SECONDS.get(self.options.checks)
        if seconds is None:
            return
        with self.options.progress(f"Watching for writers for {seconds:g} s"):
            time.sleep(max(0.0, self._read_at + seconds - time.monotonic()))
            write = find_write()
        if write:
            self.warn(
                f"{source} changed during the import ({write}), and the copy lacks such writes:"
                " stop every API server and other client, and import again"
            )
        else:
            self.notes.append(f"No client wrote to the source for {seconds:g} s.")

    def finish(self) -> ImportReport:
        """Summarize the store, then raise its revision."""
        found, bump = summary(self.store), self.options.bump_revision
        if bump is None:
            used = max(found.revision, self.options.used_revision)
            bump = first_revision(used, int(time.time() * 1000)) - found.revision
        if found.revision + bump == 1 and (found.users or found.roles or found.leases):
            bump = 1  # at revision 1 it counts as empty, and other founders would never get it
        with self.store.write() as batch:
            if self.has_source_revisions:
                batch.meta_put(IMPORTED_REVISION, b"%d" % found.revision)
            if bump:
                skip_revisions(batch, bump)
        notes, warnings = tuple(dict.fromkeys(self.notes)), tuple(self.warnings)
        return ImportReport(found, bump, notes, warnings, self.has_source_revisions, self.damage)


def _doubt(keys: Sequence[bytes]) -> str:
    names = [printable(key.decode(errors="backslashreplace")) for key in keys[:_KEYS_SHOWN]]
    more = f" and {len(keys) - len(names)} more" if len(keys) > len(names) else ""
    examples = f", such as {', '.join(names)}{more}" if names else ""
    return f"keys may be missing, outdated or wrong{examples}"


def kine_versions(rows: Iterable[KineRow]) -> Iterator[KeyValue]:
    """kine counts no versions, so a modified key gets version 2."""
    for row in rows:
        created, modified = Revision(row.create_revision), Revision(row.mod_revision)
        number = 1 if created == modified else 2
        yield KeyValue(row.key, row.value, created, modified, number, LeaseID(row.lease))
