"""A revision with very many events is in memory only once on its way to a watcher."""

import tracemalloc
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.types import NO_LEASE, KeyRange
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.codec import encode
from kvshim.store.watch.catchup import HistoryRequest, read_slice
from kvshim.store.watch.encode import event_responses
from kvshim.store.watch.outbox import Delivery
from kvshim.store.watch.watcher import Watcher, WatchSpec
from tests.store.backend.support import open_store

pytestmark = pytest.mark.ci

ALL = KeyRange(b"", None)


@pytest.mark.long
@pytest.mark.parametrize("fragment", [False, True])
def test_large_delete_takes_little_more_memory_than_its_response(
    tmp_path: Path, fragment: bool
) -> None:
    pairs = [(b"%05d" % number, b"%01500d" % number) for number in range(3_000)]
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        with store.write() as batch:
            txn = batch.begin()
            for key, value in pairs:
                txn.put(key, value, NO_LEASE)
            txn.finish()
            txn = batch.begin()
            txn.delete_range(ALL)
            txn.finish()
        watcher = Watcher(1, WatchSpec(ALL, prev_kv=True, fragment=fragment), store.revision)
        tracemalloc.start()
        try:
            found = read_slice(store, [HistoryRequest(watcher, store.revision)])
            delivery = Delivery(watcher, found.batches[watcher], found.revision)
            responses = event_responses(delivery, lambda _: b"", 1 << 20)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    sent = b"".join(map(encode, responses))
    events = rpc_pb2.WatchResponse.FromString(sent).events
    assert [(event.kv.key, event.prev_kv.value) for event in events] == pairs
    assert (len(responses) > 1) == fragment
    assert peak < 1.5 * len(sent)
