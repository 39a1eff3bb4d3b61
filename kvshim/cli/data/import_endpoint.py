"""Import from a running server. Loaded only when it is needed, since grpc is large."""

from __future__ import annotations

from pathlib import Path

from kvshim.cli.progress import progress_bar
from kvshim.serving.transport.grpcio_environment import prepare
from kvshim.store.exchange.etcd_dir import open_etcd_file
from kvshim.store.exchange.load import load_etcd_file, load_present
from kvshim.store.mvcc.store import Store

prepare(())

from kvshim.serving.transport.client.grpcio_client import (  # noqa: E402 - grpc reads its environment at import
    Credentials,
    EtcdSource,
    SnapshotUnsupported,
    SourceError,
)

__all__ = ["Credentials", "from_server"]

_NEEDS_ROOT = ("etcdserver: user name is empty", "etcdserver: permission denied")

PRESENT_ONLY = (
    "The server does not support snapshots (kine and k8s-dqlite do not), so only the current keys"
    " under / were imported, without history or users. Modified keys may have version 2, and leases"
    " restart with their full TTL."
)


def from_server(url: str, credentials: Credentials, store: Store, scratch: Path) -> str:
    """Fill the store. Returns a note on what was not imported. A snapshot goes to `scratch`."""
    try:
        return _fetch_and_load(url, credentials, store, scratch)
    except SourceError as error:
        if not any(text in str(error) for text in _NEEDS_ROOT):
            raise
        raise SourceError(
            f"{error}; authentication is enabled there: pass --user with a user that has the root"
            " role"
        ) from None


def _fetch_and_load(url: str, credentials: Credentials, store: Store, scratch: Path) -> str:
    with EtcdSource.connected(url, credentials) as source:
        try:
            with progress_bar("Fetching a snapshot") as advance:
                for received, total in source.save_snapshot(scratch):
                    advance(received, total)
        except SnapshotUnsupported:
            revision, count, versions = source.present_keys()
            with progress_bar("Importing keys") as advance:
                load_present(versions, revision, store, lambda done: advance(done, count))
            return PRESENT_ONLY
    with open_etcd_file(scratch) as file, progress_bar("Importing") as advance:
        load_etcd_file(file, store, lambda _: advance(file.pages_read, file.pages))
    return ""
