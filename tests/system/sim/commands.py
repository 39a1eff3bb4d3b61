"""Random commands beside those of the registers, and members that propose them.

Deletes, transactions, compactions and leases all change what watchers see.
"""

from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Any

from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import commands
from tests.system.sim.server import Server
from tests.system.sim.world import World

KEYS = tuple(b"a/%d" % number for number in range(8))
LEASES_MAX = 6

_PUT = rpc_pb2.PutRequest
_DELETE = rpc_pb2.DeleteRangeRequest
_OP = rpc_pb2.RequestOp


def register_put(number: int, key: str, value: int) -> bytes:
    """Encode a client's put; `number` is unique in the run."""
    put = _PUT(key=key.encode(), value=b"%d" % value)
    return Command(id=number, put=put).SerializeToString()


def some_command(random: Random, number: int, revision: int) -> Command:
    """Return a random command of a client that knows this revision."""
    kind = random.choices(
        ("put", "delete", "txn", "grant", "revoke", "compact"), (8, 4, 6, 2, 1, 2)
    )[0]
    command = Command()
    one, two = random.sample(KEYS, 2)
    value = b"%d" % number
    match kind:
        case "put":
            lease = random.randint(1, LEASES_MAX) if random.random() < 0.4 else 0
            command.put.CopyFrom(_PUT(key=one, value=value, lease=lease))
        case "delete":
            many = b"a/4" if random.random() < 0.3 else b""
            command.delete_range.CopyFrom(_DELETE(key=KEYS[0] if many else one, range_end=many))
        case "txn":
            compare: Any = rpc_pb2.Compare
            absent = compare(
                key=one, result=compare.EQUAL, target=compare.VERSION, version=random.choice((0, 1))
            )
            command.txn.CopyFrom(
                rpc_pb2.TxnRequest(
                    compare=[absent],
                    success=[
                        _OP(request_put=_PUT(key=one, value=value)),
                        _OP(request_put=_PUT(key=two, value=value)),
                    ],
                    failure=[
                        _OP(request_delete_range=_DELETE(key=one)),
                        _OP(request_put=_PUT(key=two, value=value)),
                    ],
                )
            )
        case "grant":
            grant = rpc_pb2.LeaseGrantRequest(ID=random.randint(1, LEASES_MAX), TTL=60)
            command.lease_grant.CopyFrom(grant)
        case "revoke":
            command.lease_revoke.ID = random.randint(1, LEASES_MAX)
        case _:
            command.compaction.revision = max(revision - random.randrange(30), 0)
    return command


@dataclass(slots=True)
class Others:
    """Proposes random commands through random members' proposers, and ignores the answers."""

    world: World
    servers: dict[int, Server]
    numbers: count[int] = field(default_factory=count)
    pause_us: tuple[float, float] = (5_000, 60_000)
    stopped: bool = False

    def start(self) -> None:
        """Start to propose."""
        self.world.after(self.world.between(*self.pause_us), self._propose)

    def _propose(self) -> None:
        if self.stopped:
            return
        self.start()
        if not self.servers:
            return
        server = self.servers[self.world.random.choice(sorted(self.servers))]
        command = some_command(self.world.random, next(self.numbers), server.member.store.revision)
        kind = command.WhichOneof("operation")
        server.loop.call_soon(server.proposer.begin, commands.Command(kind, getattr(command, kind)))
