"""Compares a filled store with another read of its source.

The source is streamed, in any order of keys. The calling thread is the store's only user.
"""

from collections.abc import Iterable
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.text import printable
from kvshim.base.types import KeyRange, KeyValue
from kvshim.pb.etcd import kv_pb2
from kvshim.pb.etcd.lease_pb2 import Lease
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange import buckets
from kvshim.store.exchange.load import BATCH_ROWS, OnProgress
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView

_ALL: Final = KeyRange(b"", None)


class ImportMismatch(KvshimError):
    """Two reads of one revision differ."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"a second read of the source differs in {what}, so nothing was imported: check the"
            " source and the disk, and run the command again"
        )


def compare_present(versions: Iterable[KeyValue], store: Store, on_progress: OnProgress) -> None:
    """Raise `ImportMismatch` unless these are exactly the store's current keys."""
    count = 0
    with store.read() as view:
        for count, version in enumerate(versions, 1):
            if not _is_same(view.get(version.key), version):
                raise ImportMismatch(_name(version.key))
            if count % BATCH_ROWS == 0:
                on_progress(count)
        _compare_count(view, count)


def compare_etcd_file(file: BboltFile, store: Store, on_progress: OnProgress) -> None:
    """Raise `ImportMismatch` unless the file's history ends in the store's keys and leases."""
    different: set[bytes] = set()  # until a later version of the key agrees with the store
    count = 0
    with store.read() as view:
        for done, (revision_key, value) in enumerate(file.bucket(buckets.KEY)):
            _, sub, deleted = buckets.parse_revision_key(revision_key)
            pair = kv_pb2.KeyValue.FromString(value)
            stored = view.get(pair.key)
            if stored is None and (deleted or not pair.key):
                different.discard(pair.key)
            elif stored is not None and stored.sub == sub and _is_same(stored, pair):
                different.discard(pair.key)
                count += 1
            else:
                different.add(pair.key)
            if done % BATCH_ROWS == 0:
                on_progress(done)
        if different:
            raise ImportMismatch(_name(min(different)))
        _compare_count(view, count)
        leases = (Lease.FromString(value) for _, value in file.bucket(buckets.LEASE))
        if {each.ID: each.TTL for each in leases} != {each.id: each.ttl for each in view.leases()}:
            raise ImportMismatch("its leases")


def find_write(later: Iterable[KeyValue], store: Store) -> str:
    """Describe a write that the source's current keys have and the store lacks; empty if none.

    A missing key with a lease does not count: leases expire after the last client has stopped.
    """
    permanent = 0
    with store.read() as view:
        for version in later:
            if not _is_same(view.get(version.key), version):
                return f"{_name(version.key)} was written"
            permanent += not version.lease
        if permanent != sum(not version.lease for version in view.select(_ALL)):
            return "a key was deleted"
    return ""


def _is_same(stored: KeyValue | None, other: KeyValue | kv_pb2.KeyValue) -> bool:
    return (
        stored is not None
        and stored.mod_revision == other.mod_revision
        and stored.lease == other.lease
        and stored.value == other.value
    )


def _compare_count(view: ReadView, count: int) -> None:
    if count != (stored := view.count(_ALL)):
        raise ImportMismatch(f"the number of keys ({count} instead of {stored})")


def _name(key: bytes) -> str:
    return f"the key {printable(key.decode(errors='backslashreplace'))}"
