"""A cluster as the README recommends it: joined nodes with backups and notifications.

A `Fleet` owns the processes, and remembers each acknowledged write and each command that an
operator has typed. Called from the test's thread.
"""

import itertools
import os
import shlex
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc

from kvshim.base.errors import KvshimError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.grpc_client import prefix_end
from tests.support.ledger import Ledger
from tests.support.logs import require_no_traceback
from tests.support.ports import free_ports
from tests.support.process import START_SECONDS_MAX, inherited_environment
from tests.support.program import KVSHIM
from tests.support.receiver import Receiver
from tests.support.terminal import terminal
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.operators.service import Service

SETTLE_SECONDS_MAX = 120.0
PUT_SECONDS_MAX = 10.0
LIST_SECONDS_MAX = 5.0
PREFIX = b"/operators/"


class Fault(AssertionError):
    """The cluster broke an invariant. `kind` is one word, to compare runs."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(f"{kind}: {text}")
        self.kind = kind


class Fleet:
    """The machines a, b, c and so on. The first three become the voters."""

    def __init__(
        self, directory: Path, size: int, program: Sequence[str], inbox: Receiver, backups: Path
    ) -> None:
        self.inbox = inbox
        self.backups = backups
        self.ledger = Ledger()
        self._numbers = itertools.count(1)
        self.typed: list[str] = []
        """The machine of each command."""
        self.nodes: list[Service] = []
        self._bin = directory / "bin"
        self._bin.mkdir()
        (self._bin / "kvshim").write_text(f'#!/bin/sh\nexec {shlex.join(program)} "$@"\n')
        (self._bin / "kvshim").chmod(0o755)
        backups.mkdir(exist_ok=True)
        flags = [f"--backup-to={backups}", "--backup-send-interval=1s", *inbox.flags("5s")]
        for name in "abcde"[:size]:
            port, peer, metrics = free_ports(3)
            node = Service(Kind.KVSHIM, name, directory / name, port, peer, peer, metrics)
            node.program = program
            node.unit = [*node.own_flags, *flags]
            self.nodes.append(node)

    def form(self) -> None:
        first, *others = self.nodes
        first.launch()
        self.wait_healthy([first])
        for count, node in enumerate(others, 2):
            line = self.run(first, f"kvshim add-node --address {first.host}:{first.peer_port}")
            self.join(node, line)
            self.wait_healthy(self.nodes[:count])
        self.write()
        self.run(first, "kvshim backup now")
        self.write()
        self.typed.clear()
        self.inbox.messages.clear()

    def node(self, name: str) -> Service:
        return next(node for node in self.nodes if node.name == name)

    @property
    def running(self) -> list[Service]:
        return [node for node in self.nodes if node.running and not node.paused]

    # -- an operator

    def run(self, node: Service, line: str) -> str:
        """Paste a line into a shell on a machine. It must succeed; returns its output."""
        if not line.endswith(" --dry-run"):
            self.typed.append(node.name)
        here = {"PATH": f"{self._bin}:{os.environ['PATH']}"}
        if "--data-dir" not in line:  # all machines are one
            here["ETCD_DATA_DIR"] = str(node.data_dir)
        with terminal() as stdin:
            done = subprocess.run(
                ["sh", "-c", line],
                stdin=stdin,
                capture_output=True,
                text=True,
                timeout=SETTLE_SECONDS_MAX,
                check=False,
                env=inherited_environment() | here,
            )
        if done.returncode:
            raise Fault("advice", f"`{line}` fails on {node.name}: {done.stderr}")
        return done.stdout

    def join(self, node: Service, line: str) -> None:
        """Run the line that `add-node` has printed, with this machine's directory and ports."""
        flags = shlex.join(["--no-start", *node.own_flags, *node.peer_flags])
        self.run(node, f"{line.strip()} {flags}")
        node.set_flags(*node.peer_flags)
        node.launch()

    def status(self, node: Service) -> dict[str, Any]:
        """What `kvshim status` shows; empty if the node does not answer."""
        try:
            return AdminClient(node.data_dir / SOCKET_NAME).call_json("status")
        except KvshimError:
            return {}

    def wait_healthy(self, nodes: Sequence[Service]) -> None:
        """Wait until each says OK, and that as many voters may fail as their number allows."""

        def is_healthy(node: Service) -> bool:
            found = self.status(node)
            if not found.get("healthy") or not all(each["reached"] for each in found["members"]):
                return False
            enough = 2 if "tie_breaker" in found else 3
            return found["quorum"]["failures_tolerated"] == (len(nodes) >= enough)

        wait_until(
            lambda: all(map(is_healthy, nodes)),
            SETTLE_SECONDS_MAX,
            lambda: Fault("unhealthy", self.describe()),
            every=0.5,
        )

    def describe(self) -> str:
        states = (self.status(n).get("causes") if n.running else n.tail() for n in self.nodes)
        return "\n".join(map(str, [*states, *self.inbox.messages]))

    # -- clients

    def write(self, count: int = 20, node: Service | None = None) -> None:
        def put() -> bool:
            key = PREFIX + b"%07d" % next(self._numbers)
            self.ledger.put(etcd, key, key.upper(), PUT_SECONDS_MAX)
            return True

        with client((node or self.running[0]).target) as etcd:
            for _ in range(count):
                wait_until(
                    put,
                    START_SECONDS_MAX,
                    lambda: Fault("no writes", self.describe()),
                    ignoring=grpc.RpcError,
                )

    def listing(self, node: Service, *, serializable: bool = False) -> pb.RangeResponse:
        """All that clients have written. Raises `grpc.RpcError`."""
        request = pb.RangeRequest(
            key=PREFIX, range_end=prefix_end(PREFIX), serializable=serializable
        )
        with client(node.target) as etcd:
            return etcd.call(
                "etcdserverpb.KV/Range", request, pb.RangeResponse, timeout=LIST_SECONDS_MAX
            )

    def require_everything(self, node: Service) -> None:
        """The node lists every acknowledged write, and takes another."""
        (listing,) = wait_until(
            lambda: [self.listing(node)],
            START_SECONDS_MAX,
            lambda: Fault("no reads", self.describe()),
            ignoring=grpc.RpcError,
        )
        if lost := self.ledger.lost(listing):
            raise Fault("lost", f"{node.name} lacks {len(lost)} of {len(self.ledger.acknowledged)}")
        self.write(1, node)

    def wait_backed_up(self) -> None:
        now_ms = time.time() * 1000
        wait_until(
            lambda: any(
                report["sent_ms"] > now_ms
                for report in self.status(self.running[0]).get("backups") or ()
            ),
            SETTLE_SECONDS_MAX,
            self.describe,
            every=0.5,
        )


@contextmanager
def formed_fleet(
    directory: Path,
    size: int,
    program: Sequence[str] = (),
    backups: Path | None = None,
    flags: Sequence[str] = (),
) -> Iterator[Fleet]:
    with Receiver(directory) as inbox:
        fleet = Fleet(
            directory, size, program or [str(KVSHIM)], inbox, backups or directory / "nas"
        )
        for node in fleet.nodes:
            node.set_flags(*flags)
        try:
            fleet.form()
            yield fleet
        finally:
            for node in fleet.nodes:
                node.kill()
    for node in fleet.nodes:
        require_no_traceback(node.log)
