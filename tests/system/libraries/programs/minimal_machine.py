"""A program that uses `RaftLog` without kvshim."""

import asyncio
from pathlib import Path

from raft.interface import Membership, NoLeader
from raft.raft_log import RaftLog
from raft.storage import LogOptions, LogStorage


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
    log = RaftLog(LogStorage.open(Path("log.db"), LogOptions()), cluster_id=7, member_id=1)
    await log.start(machine := Machine(log))
    try:
        await log.leader_known()
        for number in range(20):
            log.propose(b"%d" % number)
            assert await asyncio.wait_for(machine.commands.get(), 30) == b"%d" % number
        assert await log.read_index() >= 20
    finally:
        await log.stop()
    await asyncio.wait([late := log.read_index()])
    assert isinstance(late.exception(), NoLeader)


asyncio.run(use_log())
