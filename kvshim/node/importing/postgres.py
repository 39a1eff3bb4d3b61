"""Import from kine's table in PostgreSQL."""

from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.base.lazy import install_advice
from kvshim.node.importing.importer import KINE_LIMITS, WATCH_SECONDS, Importer, kine_versions
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.recovery.offline.import_staging import make_data
from kvshim.store.mvcc.store import Store


def import_postgres(url: str, data_dir: Path, options: ImportOptions) -> ImportReport:
    """Make a new data directory. Raises `KvshimError`, also if a watched table changes."""
    try:
        from kvshim.store.exchange.kine_table import KineTable
    except ImportError:
        raise KvshimError(
            "importing from PostgreSQL needs a library that is not installed:"
            f" {install_advice('postgres')}"
        ) from None

    def fill(store: Store, _scratch: Path) -> ImportReport:
        importer = Importer(store, options)
        importer.notes.append(KINE_LIMITS)
        with KineTable.open(url) as kine:
            importer.load_keys(kine_versions(kine.rows()), kine.revision, kine.keys)
            importer.compare_keys(kine_versions(kine.rows()), kine.keys)
        if options.checks in WATCH_SECONDS:
            with options.progress("Checking that nothing writes to kine"):
                kine.verify_unchanged()
        return importer.finish()

    return make_data(data_dir, fill)
