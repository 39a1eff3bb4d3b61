"""kvshim's packages wired without log and transport: apply, the store on SQLite, and watches.

One command is one batch. Its events are published at once or, to be late, with the next batch. The
server drives an event loop of its own, since watches need one.
"""

import asyncio
import shutil
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import AuthState
from kvshim.base.errors import RequestError
from kvshim.base.requests import range_of
from kvshim.base.types import KeyRange
from kvshim.pb.etcd import kv_pb2, rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.serving.api.watch import WatchService
from kvshim.store.apply.commands import decode_command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.store import Store
from kvshim.store.watch.hub import Hub
from tests.store.watch.conftest import Client, header_of
from tests.store.watch.fakes import FakeLog
from tests.support.kv_responses import answer_of, message_of
from tests.support.memory import directory_in_memory
from tests.support.waiting import async_wait_until

TERM = 1
SETTLE_SECONDS_MAX = 10.0
OPTIONS = BackendOptions(page_size=1024)


class WiredServer:
    """One server on a directory of its own, in memory. The caller must `close` it."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._directory = directory_in_memory("kvshim-test-")
        self._readers = ThreadPoolExecutor(1)
        self._open()
        self.received: dict[int, list[kv_pb2.Event]] = {}
        self.compacted: set[int] = set()
        self._unpublished: list[Any] = []
        self._in_history: list[KeyRange] = []
        self.run(self._begin())

    def run(self, work: Any) -> Any:
        return self.loop.run_until_complete(work)

    def _open(self) -> None:
        self.store = Store(Backend.open(self._directory / "kv-1.db", OPTIONS))
        with self.store.read() as view:
            self._applier = Applier.of(view, AuthRegistry(AuthState()))

    async def _begin(self) -> None:
        self._hub = Hub(self.store, self._readers, 600, FakeLog())  # type: ignore[arg-type]
        self._client = Client(WatchService(self._hub, header_of, 2 << 20))

    async def _end(self) -> None:
        await self._client.gone()
        self._hub.close()

    def close(self) -> None:
        self.run(self._end())
        self.loop.close()
        self._readers.shutdown()
        self.store.close()
        shutil.rmtree(self._directory)

    def reopen(self) -> None:
        """Restart the server. Only possible without watchers."""
        self.publish()
        self.run(self._end())
        self.store.close()
        self._open()
        self.run(self._begin())

    # --- changes

    def apply(self, **command: Any) -> Any:
        """The answer to a command, or the text of its error. Its events wait for `publish`."""
        with self.store.write() as batch:
            applied = self._applier.apply(
                batch, decode_command(Command(**command).SerializeToString()), TERM
            )
        self._unpublished.extend(applied.events)
        if applied.in_history is not None:
            self._in_history.append(applied.in_history)
        if isinstance(applied.response, RequestError):
            return applied.response.message
        return answer_of(next(iter(command)), applied.response)

    def publish(self) -> None:
        events, self._unpublished = self._unpublished, []
        in_history, self._in_history = self._in_history, []

        async def publish_events() -> None:
            self._hub.publish(self.store.revision, events, in_history)

        self.run(publish_events())

    def upkeep(self) -> None:
        """Run physical compaction to its end."""
        while self.store.run_upkeep():
            pass

    # --- questions

    def range(self, request: rpc_pb2.RangeRequest) -> Any:
        with self.store.read() as view:
            try:
                return message_of(execute_range(view, range_of(request)))
            except RequestError as refusal:
                return refusal.message

    def lease_keys(self, lease: int) -> list[bytes]:
        with self.store.read() as view:
            return list(view.lease_keys(lease))

    def leases(self) -> dict[int, int]:
        with self.store.read() as view:
            return {record.id: record.ttl for record in view.leases()}

    # --- watches

    def watch(self, watch_id: int, request: rpc_pb2.WatchCreateRequest) -> None:
        """Create a watcher with this id, and wait for the response."""
        self.received[watch_id] = []
        create = rpc_pb2.WatchCreateRequest()
        create.CopyFrom(request)
        create.watch_id = watch_id

        async def exchange() -> None:
            self._client.request(rpc_pb2.WatchRequest(create_request=create))
            while not (response := await self._client.next()).created:
                self._record(response)
            assert response.watch_id == watch_id

        self.run(exchange())

    def cancel(self, watch_id: int) -> None:
        """End a watcher that has got all of its events."""

        async def exchange() -> None:
            self._client.cancel(watch_id)
            while not (response := await self._client.next()).canceled:
                self._record(response)
            assert response.watch_id == watch_id

        self.run(exchange())

    def wait_for_events(self, wanted: dict[int, int], compacted: set[int]) -> None:
        """Wait until each watcher has got `wanted` events, and those in `compacted` are
        cancelled.
        """

        async def wait() -> None:
            async with asyncio.timeout(SETTLE_SECONDS_MAX):
                while not compacted <= self.compacted or any(
                    len(self.received[watch_id]) < count for watch_id, count in wanted.items()
                ):
                    self._record(await self._client.next())
                # A watcher without expected events may still have to read the history. A compaction
                # before that read would cancel it.
                await async_wait_until(
                    lambda: not self._hub.slow_watcher_count, SETTLE_SECONDS_MAX, every=0.001
                )
                await asyncio.sleep(0)
                while not self._client.call.responses.empty():
                    self._record(await self._client.next())

        self.run(wait())

    def _record(self, response: rpc_pb2.WatchResponse) -> None:
        if response.compact_revision:
            self.compacted.add(response.watch_id)
            return
        assert response.events, response
        assert response.header.revision >= response.events[-1].kv.mod_revision
        self.received[response.watch_id].extend(response.events)
