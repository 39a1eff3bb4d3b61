"""Nodes and commands of any version of kvshim: the one under test, or that of a commit."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Self

from tests.support.ports import free_ports
from tests.support.previous_versions import previous_version
from tests.support.process import Server, inherited_environment
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

SECONDS_MAX = 60.0
LOCK_SECONDS_MAX = 180.0
_POLLED = "/readyz/linearizable_read"

PEER_PORTS = (7131, 7132, 7133)
"""Members of a stored cluster find each other only at the addresses that their data names."""


@dataclass(frozen=True)
class Version:
    """A version of kvshim that runs in `directory`. Nodes end with its `with` block."""

    directory: Path
    program: Sequence[str] = (str(KVSHIM),)
    environment: Mapping[str, str] = field(default_factory=dict)
    _nodes: ExitStack = field(default_factory=ExitStack)

    @classmethod
    def of(cls, commit: str | None, directory: Path) -> Self:
        """The version of a commit, or without one the version under test."""
        if commit is None:
            return cls(directory)
        previous = previous_version(directory, commit)
        assert commit.startswith(previous.commit) or "KVSHIM_PREVIOUS" not in os.environ
        return cls(directory, previous.program, previous.environment)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._nodes.close()

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._run(*self.program, *arguments)

    def output(self, *arguments: str) -> str:
        """The output of a command that must succeed."""
        return _stdout(self.run(*arguments))

    def start(self, name: str, *arguments: str) -> Node:
        """Start a node on the data directory `name`, with new ports for clients and metrics."""
        node = Node(name, self.directory)
        flags = (
            f"--name={name}",
            f"--data-dir={name}",
            f"--listen-client-urls=http://{node.target}",
            f"--advertise-client-urls=http://{node.target}",
            f"--listen-metrics-urls=http://127.0.0.1:{node.metrics_port}",
        )
        node.spawn([*self.program, *arguments, *flags], self.environment, cwd=self.directory)
        self._nodes.callback(node.kill)
        return node

    def start_cluster(self, peer_ports: Mapping[str, int], *flags: str) -> list[Node]:
        """Start members by etcd's flags, and wait until they serve."""
        urls = {name: f"http://127.0.0.1:{port}" for name, port in peer_ports.items()}
        members = ",".join(f"{name}={url}" for name, url in urls.items())
        nodes = [
            self.start(name, *peer_flags(url), f"--initial-cluster={members}", *flags)
            for name, url in urls.items()
        ]
        return [node.ready() for node in nodes]

    def start_alone(self, name: str, *flags: str) -> Node:
        """Start a cluster of one member by etcd's flags. It may change its address."""
        return self.start_cluster({name: free_ports(1)[0]}, *flags)[0]

    def join(self, name: str, voter: Node, voter_port: int, peer_port: int) -> Node:
        """Run `add-node` at a voter, and the line that it prints for a new node."""
        address = f"--address=127.0.0.1:{voter_port}"
        line = self.output("add-node", f"--data-dir={voter.name}", address).splitlines()[0]
        flags = peer_flags(f"https://127.0.0.1:{peer_port}")
        return self.start(name, "join", line.split()[2], *flags).ready()

    def _run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=self.directory,
            env={**inherited_environment(), **self.environment},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=SECONDS_MAX,
            check=False,
        )


class Node(Server):
    """One run of a node, with its own ports and log."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.client_port, self.metrics_port = free_ports(2)
        super().__init__(directory / f"{name}-{self.client_port}.log")

    @property
    def target(self) -> str:
        return f"127.0.0.1:{self.client_port}"

    def ready(self) -> Self:
        """Wait until the node answers a linearizable read."""
        self.wait_started(lambda: fetch(self.client_port, _POLLED)[0] == 200, every=0.1)
        return self

    def errors(self) -> list[dict[str, Any]]:
        """The lines of its log at the level `error`, except the refusals of `ready`'s polls."""
        lines = [json.loads(line) for line in self.log.read_text().splitlines() if line[:1] == "{"]
        return [line for line in lines if line["level"] == "error" and line.get("path") != _POLLED]

    def stop(self) -> None:
        self.stop_cleanly(SECONDS_MAX)


def peer_flags(url: str) -> tuple[str, str]:
    return f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"


def fetch(port: int, path: str, body: str | None = None) -> tuple[int, str]:
    """Status and body of a GET, or with `body` of a POST."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=SECONDS_MAX)) as connection:
        connection.request("GET" if body is None else "POST", path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()


@contextmanager
def holding_peer_ports() -> Iterator[None]:
    """Wait until no other test on this machine uses `PEER_PORTS`.

    The lock is a UDP port: it needs no file, and ends with the process that holds it.
    """
    with socket.socket(type=socket.SOCK_DGRAM) as lock:
        address = ("127.0.0.1", PEER_PORTS[0])
        wait_until(
            lambda: lock.bind(address) is None, LOCK_SECONDS_MAX, ignoring=OSError, every=0.2
        )
        yield


def _stdout(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, f"{done.args} exited with {done.returncode}: {done.stderr}"
    return done.stdout
