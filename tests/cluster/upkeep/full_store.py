"""A real store behind its quota and reserve, without a log or threads, for virtual time."""

import asyncio
from types import SimpleNamespace

from kvshim.base.errors import NoSpace
from kvshim.base.requests import put_of
from kvshim.base.types import KeyRange
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.cluster.upkeep.quota import Quota
from kvshim.cluster.upkeep.reserve import Reserve
from kvshim.config.loading import load
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.apply.commands import Command
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.store import Store

MIB = 1 << 20
QUOTA = 32 * MIB
"""Its reserve has the second half at 40 MiB, the last eighth at 46, and the end at 48."""
OBJECT = 100_000


def putting(key, size):
    return Command("put", put_of(pb.PutRequest(key=key, value=bytes(size))))


class FullStore:
    def __init__(self, directory):
        self.store = Store(Backend.open(directory / "kv-1.db", SCRATCH))
        self.reader, self.reads = self, 0
        self.has_long_commit = False
        self.logged = []
        self.logger = SimpleNamespace(warn=self._log, info=self._log)
        self.free, self.is_sole_voter = 10_000 * MIB, True
        self.disk = DiskSpace(directory, self.logger, lambda: DiskUsage(self.free, 1 << 40))
        self.alarms = []
        self.sweeps = True
        self._tasks = []

    async def start(self, *flags):
        """Also a restart."""
        await self.stop()
        self.config = load([f"--quota-backend-bytes={QUOTA}", *flags], {}).config
        self.reserve = Reserve(self, self.disk, self.compact, lambda: self.is_sole_voter)
        self.quota = Quota(
            self.config.quota_backend_bytes,
            lambda: self.in_use,
            self,
            self.config.max_request_bytes,
            disk_is_critical=lambda: self.disk.is_critical and self.is_sole_voter,
            reserve=self.reserve,
        )
        self._tasks = [asyncio.create_task(each.run()) for each in (self.quota, self.reserve)]

    async def stop(self):
        for task in self._tasks:
            assert task.cancel(), task.exception()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    @property
    def in_use(self):
        return self.store.backend.bytes_in_use

    @property
    def refused(self):
        return [each.name for each in self.reserve.state().refused]

    def leave_free(self, mebibytes):
        self.free = mebibytes * MIB
        self.disk.check()

    async def admits(self, command):
        try:
            self.quota.release(await self.quota.check(command))
        except NoSpace:
            return False
        return True

    async def put(self, key, size=500):
        """A client's write. False if it is refused."""
        try:
            admitted = await self.quota.check(putting(key, size))
        except NoSpace:
            return False
        await asyncio.sleep(0.001)
        self.apply(key, size)
        self.quota.release(admitted)
        return True

    def apply(self, key, size=500):
        """A write that another member has admitted."""
        with self.store.write() as batch:
            txn = batch.begin()
            txn.put(key, bytes(size), 0)
            events = txn.finish()
        self.quota.applied(events)

    def fill(self, folder, mebibytes):
        """Apply new keys up to this size of the store, and return them."""
        keys = []
        while self.in_use < mebibytes * MIB:
            keys.append(b"%b%d" % (folder, self.store.revision))
            self.apply(keys[-1], OBJECT)
        return keys

    def delete(self, key):
        with self.store.write() as batch:
            txn = batch.begin()
            txn.delete_range(KeyRange.of(key, b""))
            txn.finish()

    async def compact(self, revision):
        with self.store.write() as batch:
            batch.compact(revision)
        while self.sweeps and self.store.run_upkeep():
            pass

    async def change_nospace(self, raised):
        self.alarms.append(raised)
        self.quota.observe(raised)

    async def wait_for_next_iteration(self):
        self.has_long_commit = False

    def read_on_loop(self, function):
        assert not self.has_long_commit
        self.reads += 1
        with self.store.read() as view:
            return function(view)

    async def read(self, function):
        await asyncio.sleep(0.01)
        await self.wait_for_next_iteration()
        return self.read_on_loop(function)

    def _log(self, event, **_fields):
        self.logged.append(event)
