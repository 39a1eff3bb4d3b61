"""The work during which power is cut, and the record of every acknowledged write.

No key is written twice, so each write can be checked by itself. To keep the store small, most keys
are deleted once they have survived two checks.
"""

import itertools
import random
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Self

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.options import BackendOptions
from raft.member import RetentionOptions
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.ledger import Ledger
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client

Job = Callable[[EtcdClient], None]

VALUE_BYTES = (100, 100, 500, 1_000, 1_000, 2_000, 20_000)
KEPT_PREFIX = b"/kept/"
KEPT_EVERY = 20
"""One write in this many is never deleted."""

RETRY_SECONDS = 0.2
CHORE_PAUSE_SECONDS = 0.3
PROGRESS_SECONDS_MAX = 90.0
NO_PROGRESS = "writes are not acknowledged"
BALLAST_BYTES = 1 << 20
BALLAST_COUNT = RetentionOptions().bytes_kept * 5 // 4 // BALLAST_BYTES
BALLAST_STORED = BackendOptions().checkpoint_bytes // BALLAST_BYTES + 1


class Rounds(Ledger):
    """Acknowledged writes, of which each round deletes those of an earlier one."""

    def __init__(self) -> None:
        super().__init__()
        self._numbers = itertools.count()
        self._round = 0

    @property
    def count(self) -> int:
        """The acknowledged writes of all rounds."""
        return len(self.times)

    def put_next(self, etcd: EtcdClient) -> None:
        number = next(self._numbers)
        prefix = _prefix(self._round) if number % KEPT_EVERY else KEPT_PREFIX
        key = b"%b%d" % (prefix, number)
        self.put(etcd, key, key * (VALUE_BYTES[number % len(VALUE_BYTES)] // len(key)))

    def next_round(self, etcd: EtcdClient) -> None:
        """Delete the keys of the round before the one that was just checked."""
        old = _prefix(self._round - 1)
        self.keep_only({key for key in self.acknowledged if not key.startswith(old)})
        etcd.delete(old, prefix_end(old))
        self._round += 1


def _prefix(round_number: int) -> bytes:
    return b"/round/%d/" % round_number


class Load:
    """Within the block, writers write and each chore is repeated, on random members.

    Calls fail while a member has no power; they are not repeated.
    """

    def __init__(
        self, ledger: Rounds, targets: Sequence[str], writers: int, chores: Sequence[Job]
    ) -> None:
        self._ledger = ledger
        self._clients = [EtcdClient(target) for target in targets]
        self._chance = random.Random(0)  # the threads' timing decides who draws what
        self._over = threading.Event()
        self._jobs = [(ledger.put_next, 0.0)] * writers + [(c, CHORE_PAUSE_SECONDS) for c in chores]
        self._pool = ThreadPoolExecutor(len(self._jobs))
        self._running: list[Future[None]] = []

    def __enter__(self) -> Self:
        self._running = [self._pool.submit(self._repeat, *job) for job in self._jobs]
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        for etcd in self._clients:
            etcd.close()  # cancels the calls under way
        self._pool.shutdown()
        for job in self._running:
            job.result()

    def wait_writes(self, count: int) -> None:
        """Wait until this many more writes are acknowledged."""
        goal = self._ledger.count + count
        wait_until(lambda: self._ledger.count >= goal, PROGRESS_SECONDS_MAX, NO_PROGRESS)

    def _repeat(self, job: Job, pause_seconds: float) -> None:
        failed = None
        while not self._over.wait(pause_seconds):
            etcd = self._chance.choice(
                [c for c in self._clients if c is not failed] or self._clients
            )
            try:
                job(etcd)
            except grpc.RpcError:
                failed = etcd
                self._over.wait(RETRY_SECONDS)
            except ValueError:  # the channel is closed
                if not self._over.is_set():
                    raise


def usual_chores(learner_url: str) -> list[Job]:
    """Compaction, a snapshot for a client, and adding or removing a learner that never starts."""
    return [_compact, _save_snapshot, partial(_change_members, learner_url)]


def _change_members(learner_url: str, etcd: EtcdClient) -> None:
    for member in etcd.members().members:
        if list(member.peerURLs) == [learner_url]:
            removal = pb.MemberRemoveRequest(ID=member.ID)
            etcd.call("etcdserverpb.Cluster/MemberRemove", removal, pb.MemberRemoveResponse)
            return
    addition = pb.MemberAddRequest(peerURLs=[learner_url], isLearner=True)
    etcd.call("etcdserverpb.Cluster/MemberAdd", addition, pb.MemberAddResponse)


def _compact(etcd: EtcdClient) -> None:
    etcd.compact(etcd.revision())


def _save_snapshot(etcd: EtcdClient) -> None:
    for _ in etcd.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b""):
        pass


def write_long_entries(etcd: EtcdClient) -> None:
    """Append entries of many pages to the log, which change nothing in the store."""
    for _ in range(10):
        etcd.txn(failure=[_ballast(BALLAST_BYTES // 4)])


def _ballast(size: int) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=b"ballast", value=b"x" * size))


def overflow_log(target: str) -> None:
    """Write more than the log keeps, so that it is truncated as far as the store allows.

    The first puts start a checkpoint. The others are in the branch of a transaction that is not
    taken, so that the store does not grow.
    """
    put = _ballast(BALLAST_BYTES)
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"ballast"))
    with client(target) as etcd:

        def write(taken: pb.RequestOp, not_taken: pb.RequestOp) -> bool:
            with suppress(grpc.RpcError):
                return etcd.txn([taken], failure=[not_taken]).succeeded
            return False

        for number in range(BALLAST_COUNT):
            branches = (put, delete) if number < BALLAST_STORED else (delete, put)
            wait_until(partial(write, *branches), PROGRESS_SECONDS_MAX, NO_PROGRESS)
