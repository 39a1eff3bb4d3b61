"""Two real members with a backup destination as their tie-breaker. Test's thread."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import fields
from pathlib import Path
from typing import Any

import grpc

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from tests.support.hung_share import Share
from tests.support.process import START_SECONDS_MAX
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.joined_nodes import JoiningMember, command
from tests.system.cluster.member import Member

SECONDS_MAX = 60.0
"""Longer than a member that starts alone waits before it claims."""

MEMORY = Path("/dev/shm")


@contextmanager
def shared_folder() -> Iterator[Path]:
    """A destination on another file system than the data. Its parent is removed afterwards."""
    with tempfile.TemporaryDirectory(prefix="kvshim-pair-", dir=MEMORY) as parent:
        (share := Path(parent, "share")).mkdir()
        yield share


@contextmanager
def mounted_share() -> Iterator[Path]:
    """After a power cut the members are on two machines, and refuse a folder of their own."""
    with (
        tempfile.TemporaryDirectory(prefix="kvshim-pair-", dir=MEMORY) as parent,
        Share(Path(parent)) as share,
    ):
        yield share.path


class Pair(Cluster):
    """Formed by `--initial-cluster`. `destination` is a folder or a URL."""

    def __init__(
        self,
        directory: Path,
        destination: Path | str,
        *flags: str,
        network: NetworkKind = NetworkKind.LOOPBACK,
        seed: int = 1,
        count: int = 2,
    ) -> None:
        self.destination = destination
        flags = (f"--backup-to={destination}", *flags)
        super().__init__(count, directory, *flags, network=network, seed=seed)

    def turn_on(self) -> str:
        """Returns the command's output, once the pair is ready."""
        return command("roles", "--tie-breaker", "backups", *data_of(self.wait_leader()))

    def other(self, member: Member) -> Member:
        return next(each for each in self.members if each is not member)

    def leader_and_follower(self) -> tuple[Member, Member]:
        leader = self.wait_leader()
        return leader, self.other(leader)

    def wait_tolerates(self, failures: int = 1, seconds: float = SECONDS_MAX) -> None:
        """Wait until the status of each running member says that this many may fail."""
        asked = [each for each in self.members if each.running and not each.paused]
        wait_until(
            lambda: all(failures_tolerated(each) == failures for each in asked),
            seconds,
            self.log_tails,
            ignoring=KvshimError,
            every=0.3,
        )

    def wait_writable(self, member: Member, seconds: float = SECONDS_MAX) -> None:
        """Wait until this member acknowledges a write."""

        def put() -> object:
            member.require_running()
            with client(member.target) as etcd:
                return etcd.put(b"/pair/writable", b"")

        wait_until(put, seconds, self.log_tails, ignoring=grpc.RpcError, every=0.1)


class JoinedPair(Pair):
    """Formed by `kvshim join`. Its network can be namespaces, but not proxies."""

    def start(self) -> Member:
        first, *others = self.members
        self.restart(first)
        self.wait_leader(START_SECONDS_MAX)
        for member in others:
            self.join(member, first)
        wait_until(self._all_hold_data, SECONDS_MAX, self.log_tails, every=0.1)
        return self.wait_leader(everyone=True)

    def join(self, member: JoiningMember, through: Member, *flags: str) -> None:
        """Run the line that `kvshim add-node` prints, and wait until the new member can write."""
        member.join(through, *flags)
        self.wait_writable(member)

    def _all_hold_data(self) -> bool:
        """Until a member does, another one answers its clients."""
        ids = {status.header.member_id for each in self.members if (status := each.status())}
        return len(ids) == len(self.members)

    def _new_member(self, name: str) -> Member:
        plain = super()._new_member(name)
        plain.peer_scheme = "https"
        return JoiningMember(*(getattr(plain, field.name) for field in fields(plain)))


def data_of(member: Member) -> tuple[str, str]:
    return "--data-dir", str(member.data_dir)


def status_of(member: Member) -> dict[str, Any]:
    """What `kvshim status -o json` prints. Raises `KvshimError` unless the member answers."""
    return dict(AdminClient(member.data_dir / SOCKET_NAME).call_json("status", {}))


def failures_tolerated(member: Member) -> int:
    return int(status_of(member)["quorum"]["failures_tolerated"])
