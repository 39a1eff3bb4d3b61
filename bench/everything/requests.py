"""The rows of requests. They run in this order on one new node, and check each answer."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from bench.everything.clients import Answer, ApiCaller
from bench.everything.meter import Row, RowMeter, require
from bench.everything.objects import EVENTS, PODS, Workload
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import prefix_end

ALL = b"/registry/"
EVENTS_LEASE = 1
LEASE_SECONDS = 3600
PAGE = 500
OBJECTS_PER_CALL = 30
"""A row of small requests sends one for this many objects."""


@dataclass(slots=True)
class ApiScene:
    """A client of a node, and the objects to write."""

    client: ApiCaller
    workload: Workload
    filled_revision: int = 0
    changed_revision: int = 0

    def fill(self) -> None:
        """Write all objects. The Events share one lease, as in Kubernetes."""
        self.client.call("Lease/LeaseGrant", ID=EVENTS_LEASE, TTL=LEASE_SECONDS)
        self.filled_revision = self.client.write(
            _put(key, value, lease=EVENTS_LEASE if key.startswith(EVENTS) else 0)
            for key, value in self.workload.objects.items()
        )

    def change(self) -> None:
        changes = self.workload.changes.items()
        self.changed_revision = self.client.write(_put(key, value) for key, value in changes)

    def range(self, prefix: bytes, **options: object) -> Answer:
        return self.client.call("KV/Range", **_span(prefix), **options)

    def samples(self) -> Iterator[tuple[bytes, bytes]]:
        """Keys outside of Kubernetes' prefix with their values, one for each small request."""
        values = cycle(self.workload.objects.values())
        calls = len(self.workload.objects) // OBJECTS_PER_CALL
        return ((b"/small/%d" % n, value) for n, value in enumerate(islice(values, calls)))


@contextmanager
def scene(
    caller: type[ApiCaller], kind: Kind, workload: Workload, directory: Path, meter: RowMeter
) -> Iterator[ApiScene]:
    """An empty node with default flags."""
    with (
        Datastore(kind, directory) as node,
        meter.probing(node),
        closing(caller(node.target, meter)) as client,
    ):
        yield ApiScene(client, workload)


def _span(prefix: bytes) -> dict[str, bytes]:
    return {"key": prefix, "range_end": prefix_end(prefix)}


def _put(key: bytes, value: bytes, **options: int) -> dict[str, Any]:
    return {"request_put": {"key": key, "value": value, **options}}


def _repeated(times: int, work: Callable[[ApiScene], object]) -> Callable[[ApiScene], object]:
    return lambda scene: [work(scene) for _ in range(times)]


def _puts(scene: ApiScene) -> None:
    for key, value in scene.samples():
        scene.client.call("KV/Put", key=key, value=value)


def _gets(scene: ApiScene) -> None:
    for key, value in scene.samples():
        require(scene.client.call("KV/Range", key=key).kvs[0].value, value)


def _guarded_updates(scene: ApiScene) -> None:
    for key, value in scene.samples():
        guard = {"key": key, "target": "MOD", "result": "GREATER", "mod_revision": 0}
        answer = scene.client.call("KV/Txn", compare=[guard], success=[_put(key, value)])
        require(answer.succeeded, expected=True)


def _watched_puts(scene: ApiScene) -> None:
    with closing(scene.client.stream("Watch/Watch", create_request=_span(b"/small/"))) as watch:
        next(watch)
        for key, value in scene.samples():
            scene.client.call("KV/Put", key=key, value=value)
            require(next(watch).events[0].kv.key, key)


def _deletes(scene: ApiScene) -> None:
    for key, _ in scene.samples():
        require(scene.client.call("KV/DeleteRange", key=key).deleted, 1)


def _list(scene: ApiScene, revision: int = 0) -> None:
    require(len(scene.range(PODS, revision=revision).kvs), len(scene.workload.under(PODS)))


def _list_as_stream(scene: ApiScene) -> None:
    parts = scene.client.stream("KV/RangeStream", **_span(ALL))
    require(sum(len(part.range_response.kvs) for part in parts), len(scene.workload.objects))


def _list_in_pages(scene: ApiScene) -> None:
    span, found = _span(ALL), 0
    while kvs := scene.client.call("KV/Range", **span, limit=PAGE).kvs:
        span["key"], found = kvs[-1].key + b"\0", found + len(kvs)
    require(found, len(scene.workload.objects))


def _list_keys(scene: ApiScene) -> None:
    require(len(scene.range(ALL, keys_only=True).kvs), len(scene.workload.objects))


def _count(scene: ApiScene) -> None:
    require(scene.range(ALL, count_only=True).count, len(scene.workload.objects))


def _watch_from_the_past(scene: ApiScene) -> None:
    start = _span(ALL) | {"start_revision": scene.filled_revision + 1, "prev_kv": True}
    missing = len(scene.workload.changes)
    with closing(scene.client.stream("Watch/Watch", create_request=start)) as watch:
        while missing > 0:
            missing -= len(next(watch).events)
    require(missing, 0)


def _grants(scene: ApiScene) -> None:
    for _ in scene.samples():
        require(scene.client.call("Lease/LeaseGrant", TTL=LEASE_SECONDS).TTL, LEASE_SECONDS)


def _renewals(scene: ApiScene) -> None:
    for _ in scene.samples():
        require(scene.client.call("Lease/LeaseKeepAlive", ID=EVENTS_LEASE).TTL, LEASE_SECONDS)


def _keys_of_lease(scene: ApiScene) -> None:
    answer = scene.client.call("Lease/LeaseTimeToLive", ID=EVENTS_LEASE, keys=True)
    require(len(answer.keys), len(scene.workload.under(EVENTS)))


def _revoke(scene: ApiScene) -> None:
    scene.client.call("Lease/LeaseRevoke", ID=EVENTS_LEASE)
    require(scene.range(EVENTS, count_only=True).count, 0)


def _delete_pods(scene: ApiScene) -> None:
    answer = scene.client.call("KV/DeleteRange", **_span(PODS))
    require(answer.deleted, len(scene.workload.under(PODS)))


def _snapshot(scene: ApiScene) -> None:
    size = sum(len(part.blob) for part in scene.client.stream("Maintenance/Snapshot"))
    require(size > sum(map(len, scene.workload.objects.values())), expected=True)


def _compact(scene: ApiScene) -> None:
    revision = scene.client.call("KV/Range", key=ALL).header.revision
    scene.client.call("KV/Compact", revision=revision, physical=True)


def _calling(name: str) -> Callable[[ApiScene], object]:
    return lambda scene: scene.client.call(name)


JSON_ROWS: tuple[Row[ApiScene], ...] = (
    Row("txns that create all", ApiScene.fill, is_needed=True),
    Row("txns that update a third", ApiScene.change, is_needed=True),
    Row("puts", _puts, is_needed=True),
    Row("gets", _gets),
    Row("guarded updates", _guarded_updates),
    Row("puts under a watch", _watched_puts),
    Row("deletes", _deletes),
    Row("20 counts", _repeated(20, _count)),
    Row("3 keys-only lists", _repeated(3, _list_keys)),
    Row("list in pages", _list_in_pages),
    Row("list of Pods", _list),
    Row("list of Pods, before the updates", lambda scene: _list(scene, scene.filled_revision)),
    Row("watch from before the updates", _watch_from_the_past),
    Row("lease grants", _grants),
    Row("lease keep-alives", _renewals),
    Row("keys of the Events' lease", _keys_of_lease),
    Row("100 member lists", _repeated(100, _calling("Cluster/MemberList"))),
    Row("100 statuses", _repeated(100, _calling("Maintenance/Status"))),
    Row("HashKV", _calling("Maintenance/HashKV")),
    Row("Hash", _calling("Maintenance/Hash")),
    Row("snapshot", _snapshot),
    Row("revocation of the Events' lease", _revoke, is_needed=True),
    Row("delete of all Pods", _delete_pods, is_needed=True),
    Row("compaction", _compact, is_needed=True),
    Row("defragment", _calling("Maintenance/Defragment")),
)
GRPC_ROWS = (*JSON_ROWS[:2], Row("list as a stream", _list_as_stream), *JSON_ROWS[2:])
