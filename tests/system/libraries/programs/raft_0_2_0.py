"""A program for `raft` 0.2.0, which uses what later releases renamed or changed."""

import asyncio
from dataclasses import replace
from pathlib import Path
from random import Random

from raft.core import CoreOptions, Node, StartState
from raft.database import LogOptions
from raft.interface import Entry, LogError, LogFault, Membership, NoLeader
from raft.log_reader import read_after
from raft.raft_log import RaftLog
from raft.storage import HardState, LogStorage
from raft.summary import summarize
from raft.transport import TransportOptions


class Machine:
    """It has no `is_quick`."""

    def __init__(self, log):
        self.log, self.index, self.commands = log, 0, asyncio.Queue()
        self.loop = asyncio.get_running_loop()

    def apply(self, entries):
        self.index = entries[-1].index
        self.log.applied(self.index)
        for command in filter(None, (entry.data for entry in entries)):
            self.loop.call_soon_threadsafe(self.commands.put_nowait, command)

    def applied_index(self):
        return self.index

    def durable_index(self):
        return 0

    def pending_bytes(self):
        return 0

    def membership(self):
        return Membership(frozenset({1}))


async def use_log():
    log = RaftLog(LogStorage.open(Path("log.db")), cluster_id=7, member_id=1)
    await log.start(machine := Machine(log))
    try:
        await log.leader_known()
        for number in range(20):
            log.propose(b"%d" % number)
            assert await asyncio.wait_for(machine.commands.get(), 30) == b"%d" % number

        def read_on_a_thread():
            return asyncio.run_coroutine_threadsafe(log.read_index(), machine.loop).result()

        assert await asyncio.create_task(log.read_index()) >= 20
        assert await asyncio.to_thread(read_on_a_thread) >= 20
    finally:
        await log.stop()
    await asyncio.wait([late := asyncio.create_task(log.read_index())])
    assert isinstance(late.exception(), NoLeader)


def use_storage(path):
    storage = LogStorage.open(path, LogOptions())
    storage.bootstrap(7, 1, cut_index=1, cut_term=1, term=1)
    storage.append([Entry(index, 1, b"x") for index in range(2, 7)], hard_state=HardState(1, 1, 6))
    term, vote, commit = state = storage.hard_state
    assert (term, vote, commit) == state == (1, 1, 6)
    assert state._replace(term=2) in {HardState(2, 1, 6)}
    storage.append([Entry(7, 1, b"x")], cut_through=2)
    assert storage.first_index == 3
    node = Node(
        CoreOptions(1), storage, StartState(state, Membership(frozenset({1})), 6), Random(1)
    )
    while not node.has_ready():
        node.tick()
    storage.write([node.ready()], cut_through=3)
    assert storage.first_index == 4
    storage.cut(storage.cuttable(5, 0, 0, 100))
    assert [entry.index for entry in read_after(path, 5, 7, 1000).entries] == [6, 7]
    assert storage.first_index == 6
    last = storage.last_index
    storage.begin_anew(8, generation=2)
    storage.close()
    assert summarize(path).cut_index == last


asyncio.run(use_log())
use_storage(Path("raft.db"))
options = TransportOptions(Path(), stranger_call_bytes_max=1, stranger_calls_per_second=2)
options = replace(options, strangers_max=3)
assert (options.stranger_call_bytes_max, options.stranger_calls_per_second) == (1, 2)
assert options.strangers_max == 3
assert issubclass(LogFault, LogError)
