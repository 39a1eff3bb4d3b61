"""A store in a temporary directory, and a driver that applies each change to it and to the
model.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.base.errors import FutureRevision, RevisionCompacted
from kvshim.base.types import KeyRange, KeyValue, LeaseID
from kvshim.pb.etcd import kv_pb2, rpc_pb2
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.store import Store
from tests.store.model.history import COMPACTED, FUTURE, Model
from tests.support.kv_responses import message_of
from tests.support.plain_requests import ranged


def framed(pair: bytes | None) -> kv_pb2.KeyValue | None:
    """The pair in a framed field 2."""
    if pair is None:
        return None
    (kv,) = rpc_pb2.RangeResponse.FromString(pair).kvs
    return kv


class Driver:
    """One store and its model. Every change goes to both, and their answers are compared."""

    def __init__(self, path: Path, options: BackendOptions | None = None) -> None:
        self.path = path
        self.options = options
        self.model = Model()
        self.store = Store(Backend.open(path, options))
        self.events: list = []
        self.in_history: KeyRange | None = None

    def close(self) -> None:
        self.store.backend.close()

    def reopen(self) -> None:
        self.close()
        self.reopen_after_damage()

    def reopen_after_damage(self) -> None:
        """Open a store that was closed, and perhaps changed, before."""
        self.store = Store(Backend.open(self.path, self.options))

    def txn(self, *operations: tuple) -> list:
        """Run one command; returns its events."""
        answers = []
        with self.store.write() as batch:
            txn = batch.begin()
            for operation in operations:
                if operation[0] == "put":
                    _, key, value, lease = operation
                    answers.append([txn.get(key)])
                    txn.put(key, value, LeaseID(lease))
                else:
                    _, start, end = operation
                    deleted: list[KeyValue] = []
                    assert txn.delete_range(KeyRange.of(start, end), deleted.append) == len(deleted)
                    answers.append(deleted)
            events = txn.finish()
            self.in_history = txn.in_history
        assert answers == self.model.txn(list(operations))
        assert self.store.revision == self.model.revision
        self.events.extend(events)
        return events

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> list:
        return self.txn(("put", key, value, lease))

    def delete(self, start: bytes, end: bytes = b"") -> list:
        return self.txn(("delete", start, end))

    def compact(self, revision: int) -> str | None:
        outcome = None
        try:
            with self.store.write() as batch:
                batch.compact(revision)
        except RevisionCompacted:
            outcome = COMPACTED
        except FutureRevision:
            outcome = FUTURE
        assert outcome == self.model.compact(revision)
        assert self.store.compact_revision == self.model.compact_revision
        return outcome

    def upkeep(self) -> None:
        """Run upkeep until nothing is left."""
        while self.store.run_upkeep():
            pass

    def range(self, **fields: object) -> object:
        """The store's answer, after a comparison with the model's."""
        request = ranged(**fields)
        expected = self.model.range(request)
        with self.store.read() as view:
            try:
                result = execute_range(view, request)
            except RevisionCompacted:
                assert expected == COMPACTED
                return COMPACTED
            except FutureRevision:
                assert expected == FUTURE
                return FUTURE
        answer = message_of(result)
        assert answer == expected, f"{request}\nanswered {answer}\nexpected {expected}"
        encoded = rpc_pb2.RangeResponse.FromString(
            result.encode(rpc_pb2.ResponseHeader(revision=result.revision).SerializeToString())
        )
        assert encoded == expected
        assert result.returned == len(answer.kvs)
        return answer

    def history(self, start: int, key: bytes, range_end: bytes, max_bytes: int = 1 << 30) -> list:
        """All events from `start`, in as many calls as necessary, compared with the model's."""
        events, at = [], start
        with self.store.read() as view:
            keys = KeyRange.of(key, range_end)
            while at <= view.revision:
                found, following = view.history(keys, at, view.revision, max_bytes)
                assert following > at
                events.extend(found)
                at = following
        assert [seen(event) for event in events] == self.model.events(
            start, self.model.revision, key, range_end
        )
        return events


def seen(event) -> tuple:
    """An event in the form of the model."""
    return (
        event.revision,
        event.sub,
        event.kind.name,
        event.key,
        framed(event.pair),
        framed(event.prev),
    )


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    made = Driver(tmp_path / "kv-1.db")
    yield made
    made.close()
