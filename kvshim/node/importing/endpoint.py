"""Import from a running server. Load this module only when it is needed, since grpc is large."""

from pathlib import Path
from typing import Final

from kvshim.node.importing.importer import Importer
from kvshim.node.importing.options import ImportOptions, ImportReport
from kvshim.recovery.offline.import_staging import make_data
from kvshim.serving.transport.grpcio_environment import prepare
from kvshim.store.exchange.etcd_dir import open_etcd_file
from kvshim.store.exchange.second_read import find_write
from kvshim.store.mvcc.store import Store

prepare(())

from kvshim.serving.transport.client.grpcio_client import (  # noqa: E402 - grpc reads its environment at import
    ETCD_KEYS,
    KINE_KEYS,
    PAGE_KEYS,
    Credentials,
    EtcdSource,
    SnapshotUnsupported,
    SourceError,
    SourceNeedsRoot,
    SourceTimedOut,
)

__all__ = ["Credentials", "import_endpoint"]

_SECOND_PAGE_KEYS: Final = PAGE_KEYS - 1
"""Other page boundaries reveal a server that skips keys between pages."""

_PRESENT_ONLY: Final = (
    "The server does not support snapshots (kine and k8s-dqlite do not), so only the current keys"
    " under / were imported, without history or users. Modified keys may have version 2, and leases"
    " restart with their full TTL."
)


def import_endpoint(
    url: str, credentials: Credentials, data_dir: Path, options: ImportOptions
) -> ImportReport:
    """Make a new data directory. Raises `KvshimError`."""
    if "@" in url and not url.startswith("unix"):
        raise SourceError(
            "the endpoint must not contain a user or a password: pass --user, and the password in"
            " ETCDCTL_PASSWORD"
        )
    if not url.startswith("unix"):
        url = url.partition(",")[0]  # of a list such as --etcd-servers, any member will do

    def fill(store: Store, scratch: Path) -> ImportReport:
        importer = Importer(store, options)
        with EtcdSource.connected(url, credentials) as source:
            source.catch_up()
            keys = _load(source, importer, scratch)
        try:
            with EtcdSource.connected(url, credentials) as source:  # the token may have expired
                _check(url, source, keys, importer)
        except SourceError as error:
            importer.warn(
                f"cannot confirm that the copy has the latest writes ({error}): check that a"
                " majority of the members is running and that all clients are stopped, and import"
                " again"
            )
        return importer.finish()

    try:
        return make_data(data_dir, fill)
    except SourceTimedOut as error:
        raise SourceError(
            f"{error}; it may have no quorum: start the other members, or stop all members and"
            " import their directories"
        ) from None
    except SourceNeedsRoot as error:
        raise SourceError(
            f"{error}; authentication is enabled there: pass --user with a user that has the root"
            " role"
        ) from None


def _load(source: EtcdSource, importer: Importer, scratch: Path) -> tuple[bytes, bytes]:
    """Load a snapshot, or else the current keys. Returns the range of keys that this covers."""
    try:
        with importer.options.progress("Fetching a snapshot") as advance:
            for received, total in source.save_snapshot(scratch):
                advance(received, total)
    except SnapshotUnsupported:
        importer.notes.append(_PRESENT_ONLY)
        revision, count, versions = source.present_keys()
        importer.load_keys(versions, revision, count)
        return KINE_KEYS
    with open_etcd_file(scratch) as file:
        importer.load_etcd(file)
    return ETCD_KEYS


def _check(url: str, source: EtcdSource, keys: tuple[bytes, bytes], importer: Importer) -> None:
    """Compare the copy with a second read, and watch for later writes.

    The reads are linearizable, so they fail on a member that is cut off from its cluster.
    """
    store = importer.store

    def later_write() -> str:
        revision, _, later = source.present_keys(keys)
        return "" if revision == store.revision else find_write(later, store)

    _, count, versions = source.present_keys(keys, store.revision, _SECOND_PAGE_KEYS)
    importer.compare_keys(versions, count)
    importer.watch(url, later_write)
