"""Fills an empty store from etcd's database file, or from the current keys of another server.

Rows come one by one, in transactions of bounded size, so that memory does not depend on their
number. All imported versions keep their revisions. The calling thread is the store's only user.
`on_progress` is called often with the number of keys or versions so far.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError, Message

from kvshim.auth.state import FIRST_REVISION
from kvshim.base.kubernetes_folders import DEFAULT_PREFIX, PREFIX_MARKER
from kvshim.base.types import KeyRange, KeyValue, LeaseID, Revision
from kvshim.pb.etcd import kv_pb2
from kvshim.pb.etcd.auth_pb2 import Role, User
from kvshim.pb.etcd.lease_pb2 import Lease
from kvshim.store.apply.versions import AUTH_VERSION
from kvshim.store.backend import statements as sql
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange import buckets
from kvshim.store.exchange.buckets import InvalidEtcdFile
from kvshim.store.mvcc.loading import Loader
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store, WriteBatch

OnProgress = Callable[[int], None]

IMPORTED_REVISION: Final = "imported_revision"
"""The name in the store's metadata of the source's revision, in decimal digits."""

BATCH_ROWS: Final = 2000
BATCH_BYTES: Final = 8 << 20
"""Limits of one transaction, which is held in memory and in the WAL."""


@dataclass(frozen=True, slots=True)
class LoadedStore:
    """The content of a filled store, and its revisions."""

    keys: int
    versions: int
    leases: int
    users: int
    roles: int
    auth_enabled: bool
    revision: Revision
    compact_revision: Revision
    has_kubernetes: bool
    """Whether an API server has written to it, under any prefix."""


def load_etcd_file(file: BboltFile, store: Store, on_progress: OnProgress) -> None:
    """Import everything from an etcd snapshot or database, except members and alarms.

    Raises `InvalidEtcdFile`, `BadBboltFile`, `StorageError`.
    """
    meta = dict(file.bucket(buckets.META))
    if buckets.CONSISTENT_INDEX not in meta:
        raise InvalidEtcdFile("the bbolt file is not an etcd database: it has no consistent_index")
    with store.write() as batch:
        _load_auth(file, batch)
    for leases in batches(file.bucket(buckets.LEASE), _row_bytes):
        with store.write() as batch:
            for _, value in leases:
                lease = _parsed(Lease, value, "a lease")
                batch.lease_put(LeaseRecord(LeaseID(lease.ID), lease.TTL, lease.RemainingTTL))
    done = 0
    for versions in batches(file.bucket(buckets.KEY), _row_bytes):
        with store.write() as batch:
            loader = Loader(batch)
            for revision_key, value in versions:
                _load_version(loader, batch, revision_key, value)
        done += len(versions)
        on_progress(done)
    with store.write() as batch:
        compacted = _compact_revision(meta)
        if compacted > batch.revision:  # every change up to there was deleted and compacted
            batch.advance(compacted)
        if compacted > batch.compact_revision:
            batch.compact(compacted)
        batch.set_applied(0, buckets.parse_number(meta.get(buckets.TERM)))


def load_present(
    versions: Iterable[KeyValue], revision: Revision, store: Store, on_progress: OnProgress
) -> None:
    """Import the current keys of a server at a revision. No earlier revision is readable.

    Leases follow kine's rule: the id is the time to live in seconds.
    """
    done = 0
    for some in batches(versions, lambda version: len(version.value)):
        with store.write() as batch:
            loader = Loader(batch)
            for version in some:
                loader.put_present(version)
                lease = version.lease
                if lease and batch.lease(lease) is None:
                    batch.lease_put(LeaseRecord(lease, lease))
        done += len(some)
        on_progress(done)
    with store.write() as batch:
        if batch.revision > revision:
            raise InvalidEtcdFile(f"a key is newer than revision {revision}, at which it was read")
        batch.advance(revision)
        batch.compact(revision)


def summary(store: Store) -> LoadedStore:
    """Count the store's current content."""
    with store.read() as view:
        auth = view.auth()
        ((versions,),) = view.rows(sql.COUNT_VERSIONS, ())
        everything = KeyRange(b"", None)
        keys = view.count(everything)
        has_registry = view.count(KeyRange(DEFAULT_PREFIX + b"/", DEFAULT_PREFIX + b"0"))
        return LoadedStore(
            keys=keys,
            versions=versions,
            leases=len(view.leases()),
            users=len(auth.users) if auth else 0,
            roles=len(auth.roles) if auth else 0,
            auth_enabled=auth is not None and auth.enabled,
            revision=view.revision,
            compact_revision=view.compact_revision,
            has_kubernetes=bool(
                has_registry or view.keys_ending_in(PREFIX_MARKER, everything, keys)[1]
            ),
        )


def _load_version(loader: Loader, batch: WriteBatch, revision_key: bytes, value: bytes) -> None:
    revision, sub, deleted = buckets.parse_revision_key(revision_key)
    pair = _parsed(kv_pb2.KeyValue, value, "a key-value pair")
    if not pair.key:  # etcdutl marks a skipped revision this way
        batch.advance(Revision(max(revision, batch.revision)))
    elif deleted:
        loader.delete(Revision(revision), sub, pair.key)
    elif pair.mod_revision != revision:
        raise InvalidEtcdFile(
            f"the key-value pair at revision {revision} has mod_revision {pair.mod_revision}"
        )
    else:
        version = KeyValue(
            pair.key,
            pair.value,
            Revision(pair.create_revision),
            Revision(pair.mod_revision),
            pair.version,
            LeaseID(pair.lease),
            sub,
        )
        loader.put(version)


def _load_auth(file: BboltFile, batch: WriteBatch) -> None:
    auth = dict(file.bucket(buckets.AUTH))
    enabled = auth.get(buckets.AUTH_ENABLED) == b"\x01"
    revision = buckets.parse_number(auth.get(buckets.AUTH_REVISION))
    users = [
        (_parsed(User, value, "a user"), value) for _, value in file.bucket(buckets.AUTH_USERS)
    ]
    roles = [
        (_parsed(Role, value, "a role"), value) for _, value in file.bucket(buckets.AUTH_ROLES)
    ]
    if not (enabled or users or roles or revision > FIRST_REVISION):
        return
    batch.raise_format_version(AUTH_VERSION)
    batch.auth_put(enabled, max(revision, FIRST_REVISION))
    for user, value in users:
        batch.auth_user_put(user.name.decode(), value)
    for role, value in roles:
        batch.auth_role_put(role.name.decode(), value)


def _compact_revision(meta: dict[bytes, bytes]) -> Revision:
    """The compact revision. A scheduled compaction counts as finished, as it does for clients."""
    marks = (meta.get(buckets.SCHEDULED_COMPACTION), meta.get(buckets.FINISHED_COMPACTION))
    found = [
        buckets.parse_revision_key(revision_key)[0]
        for revision_key in marks
        if revision_key is not None
    ]
    return Revision(max(found, default=-1))


def _parsed[M: Message](kind: type[M], value: bytes, what: str) -> M:
    try:
        return kind.FromString(value)
    except DecodeError:
        raise InvalidEtcdFile(f"cannot parse {what} in the file: {value[:32]!r}") from None


def _row_bytes(row: tuple[bytes, bytes]) -> int:
    return len(row[0]) + len(row[1])


def batches[T](items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Group items into lists that end at `BATCH_ROWS` or `BATCH_BYTES`."""
    some: list[T] = []
    size = 0
    for item in items:
        some.append(item)
        size += size_of(item)
        if len(some) >= BATCH_ROWS or size >= BATCH_BYTES:
            yield some
            some, size = [], 0
    if some:
        yield some
