"""Runs the example of a `raft.md`, given as the argument, on a sole voter."""

import sys
from pathlib import Path
from random import Random

import raft.core
from raft.core import CoreOptions, HardState, Membership, Role
from raft.core.messages import HeartbeatResponse
from raft.storage import LogStorage

storage, committed = LogStorage.open(Path("raft.db")), []


def apply(entries):
    committed.extend(entries)
    names["index"] = committed[-1].index if committed else 0


names = vars(raft.core) | {
    "Random": lambda: Random(1),
    "member_id": 1,
    "storage": storage,
    "hard_state": HardState(),
    "membership": Membership(frozenset({1})),
    "applied": 0,
    "message": HeartbeatResponse(2, 1, 0, 0),
    "command": b"command",
    "context": 1,
    "send": list,
    "write": lambda _, entries, hard_state: storage.append(entries, hard_state=hard_state),
    "apply": apply,
}
create, inputs, work = sys.argv[1].replace(", ...]", "]").split("\n\n")
exec(create, names)
for _ in range(2 * CoreOptions(1).election_ticks):
    names["node"].tick()
    exec(work, names)
assert names["node"].status().role is Role.LEADER
exec(inputs, names)
exec(work, names)
assert committed[-1].data == b"command"
storage.close()
