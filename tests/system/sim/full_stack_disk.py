"""The files of one member with the whole production storage, on a disk that can lose power.

`kvshim.node.startup.storage` opens them on `tests.system.powercut.vfs`, and must accept them after
every crash. A crash hits one of the next writes, fsyncs or renames.
"""

import shutil
from contextlib import suppress
from random import Random

from kvshim.base.errors import StorageError
from kvshim.node.startup.storage import Storage
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.start_check import DataDirContents
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.options import BackendOptions
from raft.interface import MemberId, Membership
from tests.support.memory import directory_in_memory
from tests.system.powercut import file_operations
from tests.system.powercut.vfs import Disk as Platter
from tests.system.sim.durability import Durable
from tests.system.sim.synced_log import SyncedLog

CLUSTER = 7
STEPS_MAX = 25
WAL_BYTES_MAX = 60_000
NEVER = 1 << 30


class Files:
    """The files through all power cuts, each of which leaves a new directory."""

    def __init__(self, number: int, random: Random, first_members: Membership | None) -> None:
        self._number, self._random = MemberId(number), random
        self._first = first_members
        self._root = directory_in_memory("sim-")
        self._lives = 0
        self._power_fails = False
        self._storage: Storage | None = None
        self._data_dir: DataDir | None = None
        self._synced = SyncedLog()
        self.home = self._root / "0"
        self.home.mkdir()
        self.platter = Platter(random)
        file_operations.settle(self.home, self.platter)

    @property
    def storage(self) -> Storage:
        """The open storage."""
        assert self._storage is not None
        return self._storage

    @property
    def is_dead(self) -> bool:
        """Has the planned crash happened?"""
        return self.platter.is_off

    def durable(self) -> Durable:
        """Return what a power cut would leave of the log."""
        return self._synced.read(self.platter, self.home)

    def open(self) -> None:
        """Open both databases, sometimes with a crash meanwhile; new ones begin the cluster."""
        while True:
            if self._lives and self._random.random() < 0.05:
                self.doom(power=self._random.random() < 0.5)
            try:
                self._open()
            except Exception:
                if not self.is_dead:
                    raise
            if not self.is_dead:
                self.platter.cut_at = self.platter.kill_at = None
                return
            self.die()

    def doom(self, *, power: bool) -> None:
        """Kill the process or cut the power during one of the next steps."""
        platter = self.platter
        at = platter.operations + self._random.randint(1, STEPS_MAX)
        platter.cut_at, platter.kill_at = (at, None) if power else (None, at)
        self._power_fails = power

    def die(self) -> None:
        """End the process, and cut the power if that was planned."""
        self._let_go()
        self._lives += 1
        platter = self.platter
        if not self._power_fails:
            platter.is_off, platter.kill_at = False, None
            return
        self._power_fails = False
        old, self.home = self.home, self._root / f"{self._lives}"
        platter.surviving(self.home)
        platter.unregister()
        file_operations.leave(old)
        shutil.rmtree(old)
        self.platter = Platter(self._random)
        self.platter.room = platter.room
        file_operations.settle(self.home, self.platter)

    def close(self) -> None:
        """End the run."""
        self._let_go()
        self.platter.unregister()
        file_operations.leave(self.home)
        shutil.rmtree(self._root)

    def _open(self) -> None:
        vfs = self.platter.name
        data_dir = self._data_dir = DataDir.open(self.home)
        options = BackendOptions(
            wal_bytes_max=WAL_BYTES_MAX,
            reader_connections=1,
            checkpoint_bytes=NEVER,
            checkpoint_seconds=NEVER,
            vfs=vfs,
        )
        self._storage = Storage.open_files(data_dir, self.platter.log_options(), options)
        if self._storage.found is DataDirContents.NOTHING:
            self._begin(self._storage)
        self._storage.record_start()
        if self._random.random() < 0.7:
            self._storage.log.upgrade()

    def _begin(self, storage: Storage) -> None:
        if self._first is None:
            storage.begin_joining(CLUSTER, self._number)
            return
        learners = self._first.learners
        members = [Member(id=one, learner=one in learners) for one in self._first.members]
        storage.begin_cluster(CLUSTER, self._number, members)

    def _let_go(self) -> None:
        """Close the databases without writing."""
        self.platter.is_off = True
        if self._storage is not None:
            self._storage.log.abandon()
            self._storage.backend.failure = StorageError("the process is gone")
            with suppress(Exception):
                self._storage.store.close()
        if self._data_dir is not None:
            self._data_dir.close()
        self._storage = self._data_dir = None
