"""The core's cache of entries holds what somebody needs, and stays within its limit in memory."""

import tracemalloc

from raft.core.log import SPARE_BYTES_MAX, Log
from raft.interface import Entry, Index, Term
from tests.raft.core.cluster import Cluster
from tests.raft.core.memory_log import MemoryLog

CACHE_BYTES_MAX = 200_000


def test_cache_of_small_entries_takes_no_more_memory_than_its_limit():
    log = Log(MemoryLog(), commit=Index(0), applied=Index(0), cache_bytes_max=CACHE_BYTES_MAX)
    tracemalloc.start()
    try:
        for index in range(1, 5_000):
            log.append([Entry(Index(index), Term(1), b"%020d" % index)])
            log.take_unwritten(index)
            log.written(index)
            log.commit_to(Index(index))
            log.next_committed(1 << 20)
            log.applied_to(Index(index))
            log.trim(Index(0))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak <= CACHE_BYTES_MAX


def test_leader_keeps_entries_in_memory_only_while_a_follower_lacks_them():
    cluster = Cluster()
    for line in ("add 1 2 3", "campaign 1", "stabilize"):
        cluster.run(line)

    def write(count: int) -> None:
        for line in ("propose-size 1 10000", "stabilize") * count:
            cluster.run(line)

    def cached(member: int) -> int:
        return cluster.members[member].node._replica.log._tail_bytes

    write(100)
    assert max(map(cached, (1, 2, 3))) <= SPARE_BYTES_MAX
    cluster.run("crash 3")
    write(100)
    assert cached(1) > 1_000_000
    assert cached(2) <= SPARE_BYTES_MAX
    for line in ("restart 3", *("tick 1 2", "stabilize") * 5):
        cluster.run(line)
    write(2)
    assert cached(1) <= SPARE_BYTES_MAX
