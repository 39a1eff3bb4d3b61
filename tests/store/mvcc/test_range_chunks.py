"""RangeStream's chunks fit the buffers of Go's clients."""

from kvshim.base.types import LeaseID
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.range_stream import FIRST_CHUNK_ROWS, ChunkReader
from tests.store.mvcc.conftest import Driver
from tests.support.plain_requests import ranged

GO_BUFFER_BYTES = 1 << 20
FRAMES_BYTES = 64
EVERYTHING = ranged(key=b"\x00", range_end=b"\x00")


def put(driver: Driver, sizes: list[int]) -> None:
    with driver.store.write() as batch:
        for number, size in enumerate(sizes):
            txn = batch.begin()
            txn.put(b"key%05d" % number, b"x" * size, LeaseID(0))
            txn.finish()


def chunks(driver: Driver) -> list[bytes]:
    """The chunks in order; the last one has the count."""
    with driver.store.read() as view:
        reader = ChunkReader(view, EVERYTHING)
        found = list(iter(lambda: reader.next(view), b""))
        found.append(reader.last().encode(b""))
    return found


def rows(chunk: bytes) -> int:
    return len(rpc_pb2.RangeResponse.FromString(chunk).kvs)


def test_range_stream_chunks_fill_a_client_buffer(driver: Driver) -> None:
    put(driver, [1024] * 4000)

    first, *complete, last = chunks(driver)

    assert rows(first) == FIRST_CHUNK_ROWS
    assert len(complete) == 4
    for chunk in complete:
        assert 0.9 * GO_BUFFER_BYTES < len(chunk) < GO_BUFFER_BYTES - FRAMES_BYTES
    assert sum(map(rows, (first, *complete, last))) == 4000


def test_range_stream_chunk_is_bounded_when_pairs_grow(driver: Driver) -> None:
    put(driver, [10] * FIRST_CHUNK_ROWS + [500_000] * 30)

    found = chunks(driver)

    assert max(map(len, found)) < 5 * GO_BUFFER_BYTES
    assert sum(map(rows, found)) == FIRST_CHUNK_ROWS + 30
