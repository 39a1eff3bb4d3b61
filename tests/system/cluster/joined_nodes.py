"""Nodes that join by `kvshim join`: real processes, each with its own ports. Test's thread."""

import subprocess
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import chain
from operator import attrgetter
from pathlib import Path
from typing import Any

import grpc

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.pb.etcd import rpc_pb2
from tests.support.launcher import Launcher
from tests.support.messages import without_progress
from tests.support.ports import free_ports
from tests.support.previous_versions import Previous
from tests.support.program import KVSHIM
from tests.support.waiting import Why, wait_until
from tests.system.cluster.member import Member


class Node(Launcher):
    """A node without flags for its peers. Several share a directory."""

    peer_scheme = "https"

    def __init__(self, directory: Path, name: str, *flags: str) -> None:
        self.directory, self.name, self.flags = directory, name, flags
        self.data, self._log = directory / name, directory / f"{name}.log"
        self.client, self.metrics, self.peer = free_ports(3)

    # Tests assign to the short names, to give a node the files or ports of another.
    data_dir = property(attrgetter("data"))
    log = property(attrgetter("_log"))
    client_port = property(attrgetter("client"))
    metrics_port = property(attrgetter("metrics"))
    peer_port = property(attrgetter("peer"))

    def start(self, *command: str, version: Previous | None = None) -> None:
        """Start without waiting. Each usual flag is two words, as people type it."""
        pairs = [(f"--{name}", str(value)) for name, value in self.usual_flags().items()]
        flags = [*chain(*pairs), *self.flags]
        program = version.program if version else [KVSHIM]
        self.spawn([*program, *command, *flags], version.environment if version else {})

    def join_line(self) -> str:
        """The line that `kvshim add-node` prints. This may be the cluster's only node."""
        here = f"127.0.0.1:{self.peer}"
        return command("add-node", "--data-dir", str(self.data), "--address", here)

    def join(self, line: str, closed_port: int = 0) -> None:
        """Run the printed line with an address for this node: all nodes are on one machine.

        The others cannot connect to `closed_port`. The node announces it, and listens on all
        addresses, which do not tell where it could be reached.
        """
        word = line.split()[2]
        host = word.rsplit(":", 1)[0]
        listens = f"https://{'0.0.0.0' if closed_port else host}:{self.peer}"
        announced = f"https://{host}:{closed_port or self.peer}"
        urls = ("--listen-peer-urls", listens, "--initial-advertise-peer-urls", announced)
        replaces = [each for each in line.split() if each.startswith("--replace=")]
        self.start("join", word, *replaces, *urls)

    def ask[T](self, service: str, request: object, response: type[T]) -> T:
        with grpc.insecure_channel(self.target) as channel:
            call = channel.unary_unary(
                f"/etcdserverpb.{service}",
                request_serializer=lambda message: message.SerializeToString(),
                response_deserializer=response.FromString,  # type: ignore[attr-defined]
            )
            return call(request, timeout=8)  # type: ignore[no-any-return]

    def members(self) -> list[rpc_pb2.Member]:
        request = rpc_pb2.MemberListRequest(linearizable=False)
        return list(self.ask("Cluster/MemberList", request, rpc_pb2.MemberListResponse).members)

    def names(self) -> set[str]:
        """The names of the members that have started."""
        return {member.name for member in self.members()}

    def voters(self) -> int:
        return sum(not member.isLearner for member in self.members())

    def roles(self) -> Counter[str]:
        """The number of members in each role, as the leader sees it."""
        return Counter(str(member["role"]) for member in self.status())

    def status(self) -> list[dict[str, Any]]:
        """Every member, as `kvshim status` shows it."""
        return list(AdminClient(self.data / SOCKET_NAME).call_json("status", {})["members"])

    def members_with_role(self, role: str) -> set[str]:
        """The names of the members with a role."""
        return {str(member["name"]) for member in self.status() if member["role"] == role}


class TlsNode(Node):
    """A node that serves clients on https://, by the flags that a user gives."""

    def __init__(self, directory: Path, name: str, *flags: str) -> None:
        super().__init__(directory, name)
        url = f"https://127.0.0.1:{self.client}"
        urls = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
        self.flags = (*urls, "--client-tls", *flags)

    def put(self, files: Path, host: str = "127.0.0.1") -> int:
        """Write with the certificate in a folder, to a server that must be `host`.

        Returns the revision. Raises `grpc.RpcError`.
        """
        names = ("ca.crt", "client.key", "client.crt")
        credentials = grpc.ssl_channel_credentials(*((files / name).read_bytes() for name in names))
        options = [("grpc.ssl_target_name_override", host), ("grpc.use_local_subchannel_pool", 1)]
        address = f"127.0.0.1:{self.client}"
        with grpc.secure_channel(address, credentials, options) as channel:
            call = channel.unary_unary(
                "/etcdserverpb.KV/Put",
                request_serializer=rpc_pb2.PutRequest.SerializeToString,
                response_deserializer=rpc_pb2.PutResponse.FromString,
            )
            revision: int = call(
                rpc_pb2.PutRequest(key=b"a", value=b"b"), timeout=5
            ).header.revision
            return revision

    def make_client_certificate(self, folder: Path, *flags: str) -> tuple[Path, str]:
        """Make a client certificate in `folder`. Returns the folder, and the command's output."""
        here = ("--into", str(folder), "--data-dir", str(self.data))
        return folder, command("certs", "client", *here, *flags)


class JoiningMember(Member):
    """A `Member` without flags for its peers. It needs `peer_scheme="https"`."""

    def command(self, initial_cluster: str = "", state: str = "") -> list[str]:
        return self.command_line(self.kind.binary, self.usual_flags())

    def join(self, through: Member, *flags: str) -> None:
        """Run the line that `kvshim add-node` prints with these flags, without waiting."""
        address = f"--address={through.host}:{through.peer_port}"
        line = command("add-node", address, f"--data-dir={through.data_dir}", *flags).split()
        joins = [*line[1:3], *(word for word in line if word.startswith("--replace="))]
        words = self.command()
        at = words.index(f"--name={self.name}")
        urls = [
            f"--listen-peer-urls=https://{self.host}:{self.peer_port}",
            f"--initial-advertise-peer-urls={self.peer_url}",
        ]
        self.spawn([*words[:at], *joins, *words[at:], *urls], self.environment)


def join_all(first: Node, others: Sequence[Node]) -> None:
    """Let the others join by the first node, one by one. Returns once all run in their roles."""
    for node in others:
        node.join(first.join_line())
        wait_on_nodes(lambda node=node: node.name in first.names(), f"{node.name} does not join")
    count = len(first.members())
    voters = min(3, count - 1 + count % 2)
    wanted = {"voter": voters, "standby": min(2, count - voters), "spare": max(0, count - 5)}
    wait_on_nodes(lambda: first.roles() == Counter(wanted), f"the roles are not {wanted}")
    for node in others:
        wait_on_nodes(node.status, node.tail)  # it is listed before it has the first node's answer


def run(*arguments: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
    """Run a command that must end with this exit code; None accepts any."""
    # `sql` and `history` lower their priority, so beside other clusters they get little CPU.
    done = subprocess.run(
        [str(KVSHIM), *arguments], capture_output=True, text=True, timeout=90, check=False
    )
    done.stderr = without_progress(done.stderr)
    assert "Traceback" not in done.stderr
    assert code in (None, done.returncode), done.stderr
    return done


def command(*arguments: str) -> str:
    return run(*arguments).stdout


def error_of(*arguments: str) -> str:
    return run(*arguments, code=1).stderr


def wait_on_nodes(look: Callable[[], object], why: Why, seconds: float = 40.0) -> None:
    """Wait for a state of nodes that refuse calls while they start, join or elect a leader."""
    wait_until(look, seconds, why, ignoring=(grpc.RpcError, KvshimError), every=0.2)
