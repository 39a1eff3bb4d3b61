"""Forms a cluster as users do, with `kvshim add-node` and `kvshim join`.

All nodes run on loopback, each with its own directory and ports. A `Nodes` owns the processes that
it starts, and stops each by its pid. Blocking; for measurements.
"""

import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Self

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.ports import free_ports
from tests.support.process import StartError
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import JoiningMember
from tests.system.cluster.member import Member

COMMAND_SECONDS_MAX = 30.0
READY_SECONDS_MAX = 40.0
NAMES = ("one", "two", "three", "four", "five")


def kvshim(command: str, data_dir: Path, *arguments: str) -> str:
    """Run a command against a node, and return its output. Raises `StartError` with its stderr."""
    done = subprocess.run(
        [str(KVSHIM), command, f"--data-dir={data_dir}", *arguments],
        capture_output=True,
        text=True,
        timeout=COMMAND_SECONDS_MAX,
        check=False,
    )
    if done.returncode:
        raise StartError(f"kvshim {command}: {done.stderr.strip()}")
    return done.stdout


@dataclass(slots=True)
class Nodes:
    """Nodes by name. The first one creates the cluster."""

    directory: Path
    members: list[Member] = field(default_factory=list)

    def found(self) -> Member:
        """Start a single-member cluster, and wait until it serves."""
        member = self.prepared()
        member.start("")
        wait_until(member.status, READY_SECONDS_MAX, self.log_tails)
        return member

    def prepared(self) -> JoiningMember:
        """Create the next node without starting it."""
        client, peer, metrics = free_ports(3)
        name = NAMES[len(self.members)]
        member = JoiningMember(
            Kind.KVSHIM, name, self.directory / name, client, peer, peer, metrics
        )
        member.peer_scheme = "https"
        self.members.append(member)
        return member

    def add(self, at: Member) -> Member:
        """Add a node with `add-node` and `join`. It may still be copying the store on return."""
        member = self.prepared()
        member.join(at)
        return member

    def wait_voters(self, count: int, seconds: float = READY_SECONDS_MAX) -> None:
        """Wait until this many started members are voters."""

        def look() -> bool | None:
            found = self.listed(self.members[0])
            return True if sum(not member.isLearner for member in found) == count else None

        wait_until(look, seconds, self.log_tails)

    def wait_joined(self, member: Member, seconds: float = READY_SECONDS_MAX) -> None:
        """Wait until the member's name is in the member list."""

        def look() -> bool | None:
            names = {each.name for each in self.listed(self.members[0])}
            return True if member.name in names else None

        wait_until(look, seconds, self.log_tails)

    def listed(self, at: Member) -> list[pb.Member]:
        """Return one member's member list. Needs no leader; empty if it does not respond."""
        with client(at.target) as etcd:
            request = pb.MemberListRequest(linearizable=False)
            answer = etcd.call("etcdserverpb.Cluster/MemberList", request, pb.MemberListResponse)
            return list(answer.members)

    def log_tails(self) -> str:
        """Return the last lines of every node's log."""
        return "\n".join(f"--- {member.name} ---\n{member.tail()}" for member in self.members)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        failure: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for member in self.members:
            member.kill()
