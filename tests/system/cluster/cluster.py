"""A cluster of real processes: forms it, injects faults, and finds the leader.

`Cluster` owns its members' processes and, if requested, the links between them. `close` ends all of
them by process id, even after a failure. Called from the test's thread.
"""

from collections.abc import Sequence
from contextlib import closing
from enum import Enum, auto
from pathlib import Path
from types import TracebackType
from typing import Self

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.grpc_client import EtcdClient
from tests.support.logs import require_no_traceback
from tests.support.ports import free_ports
from tests.support.process import START_SECONDS_MAX
from tests.support.waiting import wait_until
from tests.system.cluster.links import CUT, Links, Rule, Way
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import Namespaces

LEADER_SECONDS_MAX = 30.0
ASK_EVERY_SECONDS = 0.1
"""Longest pause in a wait that asks all members. Each status takes 4 ms of CPU time."""

PORTS_EACH = 4


class NetworkKind(Enum):
    """The network between members: plain loopback, or one that can be cut."""

    LOOPBACK = auto()
    PROXIES = auto()
    NAMESPACES = auto()


class Cluster:
    """`count` members, which `start` forms into a new cluster."""

    def __init__(
        self,
        count: int,
        directory: Path,
        *flags: str,
        kind: Kind = Kind.KVSHIM,
        network: NetworkKind = NetworkKind.LOOPBACK,
        seed: int = 1,
    ) -> None:
        self.kind = kind
        self.directory = directory
        self._flags = flags
        self.links: Links | Namespaces | None = None
        match network:
            case NetworkKind.PROXIES:
                self.links = Links(self._pids, seed)
            case NetworkKind.NAMESPACES:
                self.links = Namespaces(seed)
            case NetworkKind.LOOPBACK:
                pass
        self.members: list[Member] = []
        try:
            for _ in range(count):
                self.add_member()
        except BaseException:
            Cluster.close(self)
            raise

    # -- forming

    def start(self) -> Member:
        """Start all members at once. Returns the leader, once all know it, or kills them."""
        try:
            self.start_all()
            return self.wait_leader(START_SECONDS_MAX, everyone=True)
        except BaseException:
            for member in self.members:
                member.kill()
            raise

    def start_all(self) -> None:
        """Start every member that is not running."""
        for member in self.members:
            if not member.running:
                member.start(self.initial_cluster())

    def initial_cluster(self, members: Sequence[Member] | None = None) -> str:
        """The value of `--initial-cluster`."""
        chosen = self.members if members is None else members
        return ",".join(f"{member.name}={member.peer_url}" for member in chosen)

    def add_member(self) -> Member:
        """A new member, not started and unknown to the others."""
        member = self._new_member(chr(ord("a") + len(self.members)))
        self.members.append(member)
        return member

    def restart(self, member: Member) -> None:
        """Start a stopped member on its own data."""
        member.start(self.initial_cluster())

    # -- state

    def leader(self) -> Member | None:
        """The member that claims to lead in the highest term that any member knows."""
        found: list[tuple[int, Member]] = []
        highest = 0
        for member in self.members:
            status = member.status()
            if status is None:
                continue
            highest = max(highest, status.raftTerm)
            if status.leader == status.header.member_id and status.leader:
                found.append((status.raftTerm, member))
        return next((member for term, member in found if term == highest), None)

    def wait_leader(
        self,
        seconds: float = LEADER_SECONDS_MAX,
        *,
        other_than: Member | None = None,
        everyone: bool = False,
    ) -> Member:
        """Wait for the leader; with `everyone`, until all running members agree on it."""

        def look() -> Member | None:
            for member in self.members:
                member.require_running()
            leader = self.leader()
            if leader is None or leader is other_than:
                return None
            if everyone:
                statuses = [m.status() for m in self.members if m.running and not m.paused]
                named = {status.leader if status else 0 for status in statuses}
                if len(named) != 1 or 0 in named:
                    return None
            return leader

        return wait_until(
            look, seconds, lambda: f"no leader:\n{self.log_tails()}", every=ASK_EVERY_SECONDS
        )

    def move_leader(self, to: Member) -> None:
        """Have the leader transfer leadership; raises `grpc.RpcError` if it reports a failure."""
        status = wait_until(to.status, LEADER_SECONDS_MAX, to.tail)
        request = pb.MoveLeaderRequest(targetID=status.header.member_id)
        with closing(EtcdClient(self.wait_leader().target)) as etcd:
            etcd.call("etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse)

    def followers(self) -> list[Member]:
        """All members except the leader, in the order of their names."""
        leader = self.wait_leader()
        return [member for member in self.members if member is not leader]

    def targets(self) -> list[str]:
        return [member.target for member in self.members]

    def wait_same_revision(self, seconds: float = LEADER_SECONDS_MAX) -> int:
        """Wait until all members have one revision, and return it. Nobody may write meanwhile."""

        def look() -> int | None:
            revisions = set()
            for member in self.members:
                status = member.status()
                revisions.add(status.header.revision if status else 0)
            return revisions.pop() if len(revisions) == 1 and 0 not in revisions else None

        return wait_until(
            look,
            seconds,
            lambda: f"revisions stay different:\n{self.log_tails()}",
            every=ASK_EVERY_SECONDS,
        )

    def hashes(self, revision: int) -> list[tuple[int, int]]:
        """(hash, compact revision) of every member at a revision."""
        found = []
        for member in self.members:
            client = EtcdClient(member.target)
            try:
                answer = client.hash_kv(revision)
            finally:
                client.close()
            found.append((answer.hash, answer.compact_revision))
        return found

    def log_tails(self) -> str:
        """The end of every member's log."""
        return "\n".join(f"--- {member.name} ---\n{member.tail()}" for member in self.members)

    # -- the network between members

    def cut(self, *ways: Way) -> None:
        """Block these ways, each from the first name to the second."""
        self.degrade(CUT, *ways)

    def isolate(self, *members: Member) -> None:
        """Block both ways between these members and the others."""
        inside = {member.name for member in members}
        outside = {member.name for member in self.members} - inside
        ways = [(a, b) for a in inside for b in outside]
        self.cut(*ways, *[(b, a) for a, b in ways])

    def degrade(self, rule: Rule, *ways: Way) -> None:
        """Apply a rule to these ways, or to all of them."""
        assert self.links is not None, "this cluster has no links of its own"
        names = [member.name for member in self.members]
        self.links.set(ways or [(a, b) for a in names for b in names if a != b], rule)

    def heal(self) -> None:
        assert self.links is not None
        self.links.heal()

    # -- ending

    def close(self) -> None:
        """End everything that was started."""
        for member in self.members:
            member.kill()
        if self.links is not None:
            self.links.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        failure: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Unless the test has failed, fail it if a log holds a traceback."""
        self.close()
        if failure is None:
            for member in self.members:
                require_no_traceback(member.log)

    def _new_member(self, name: str) -> Member:
        client, peer, announced, metrics = free_ports(PORTS_EACH)
        member = Member(
            self.kind, name, self.directory / name, client, peer, peer, metrics, self._flags
        )
        match self.links:
            case Links():
                self.links.open(name, announced, peer)
                member.announced_port = announced
            case Namespaces():
                member.host, member.launcher = self.links.open(name)
        return member

    def _pids(self) -> dict[str, int]:
        return {member.name: member.pid for member in self.members if member.running}
