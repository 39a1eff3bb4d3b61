"""The real machines that belong to the model: forms the cluster, and observes its processes.

`Site` owns all processes, the writer and the channels, and `close` ends them. Called from the
test's thread.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Self

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Kind
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.operators.model import Cluster, Disk, Founding, Machine
from tests.system.operators.service import EXISTING, Service, initial_cluster
from tests.system.operators.writer import Clients, Record, Writer

START_SECONDS_MAX = 60.0
"""Time for a process to load its program on a busy machine."""

SERVICE_SECONDS_MAX = 10.0
"""Time for running members to fulfil any promise."""

FOUNDERS = 3
VOTERS = 3
"""`--voters` of a cluster whose members join."""

MACHINES = 4


class Fault(AssertionError):
    """The cluster broke an invariant. `kind` is one word, to compare runs."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(f"{kind}: {text}")
        self.kind = kind


class Site:
    """The machines. The first ones form a cluster, and the others are new."""

    def __init__(self, founding: Founding, directory: Path, program: Sequence[str] = ()) -> None:
        self.cluster = Cluster(founding)
        self.services: dict[str, Service] = {}
        self.clients = Clients()
        self.record = Record()
        self.writer = Writer(self.clients, self.record, self._targets)
        self.no_majority_since: float | None = None
        for name in "abcd"[:MACHINES]:
            client, peer, metrics = free_ports(3)
            self.cluster.machines[name] = Machine(name)
            self.services[name] = Service(
                Kind.KVSHIM,
                name,
                directory / name,
                client,
                peer,
                peer,
                metrics,
                program=program,
                founding=founding,
            )

    def form(self) -> None:
        """Form a cluster of the first machines, as an operator would."""
        first = list(self.cluster)[:FOUNDERS]
        services = [self.services[machine.name] for machine in first]
        if self.cluster.founding is Founding.FLAGS:
            for service in self.services.values():
                everyone = initial_cluster([*services, service])
                service.unit = [*service.own_flags, *service.peer_flags, everyone]
                if service not in services:
                    service.set_flags(EXISTING)
            for service in services:
                service.launch()
        else:
            services[0].unit = services[0].own_flags
            services[0].launch()
            for machine in first[1:]:
                self.join(machine, services[0])
            services[0].set_flags(EXISTING)
        for machine in first:
            machine.disk, machine.runs = Disk.WHOLE, True
        wait_until(
            lambda: self.update_members() and len(self.cluster.voters) == FOUNDERS,
            START_SECONDS_MAX,
            lambda: Fault("forming", f"{FOUNDERS} members do not form a cluster"),
        )

    def join(self, machine: Machine, by: Service) -> None:
        """Run the line of `kvshim add-node`, and start the service as `join` prints it."""
        service = self.services[machine.name]
        here = f"{by.host}:{by.peer_port}"

        refusal = ""

        def add() -> str:
            nonlocal refusal
            done = by.kvshim("add-node", "--address", here)
            refusal = done.stderr
            return done.stdout if done.returncode == 0 else ""

        line = wait_until(
            add, START_SECONDS_MAX, lambda: Fault("joining", f"by {by.name}: {refusal}")
        )
        flags = (*service.own_flags, *service.peer_flags)
        done = service.kvshim("join", line.split()[2], "--no-start", *flags)
        if done.returncode != 0:
            raise Fault("joining", f"{machine.name} cannot join: {done.stderr}")
        service.unit = shlex.split(done.stderr.strip().splitlines()[-1])[1:]
        service.launch()

    def _targets(self) -> list[str]:
        return [self.services[machine.name].target for machine in self.cluster if machine.runs]

    # -- observation

    def update_members(self) -> bool:
        """Update the model's members and voters from the real cluster. False if no member answers.

        Roles change automatically where nodes join.
        """
        able = [machine for machine in self.cluster if machine.runs and machine.disk is Disk.WHOLE]
        for machine in able:
            target = self.services[machine.name].target
            with suppress(grpc.RpcError):
                found = self.clients.members(target, linearizable=self.cluster.can_write)
                self._take_members(found)
                return True
        return False

    def wait_for_roles(self) -> None:
        """Wait until the cluster has given the joined nodes their votes."""
        if self.cluster.founding is Founding.FLAGS:
            return

        def roles_are_right() -> bool:
            self.update_members()
            members, voters = len(self.cluster.members), len(self.cluster.voters)
            if self.cluster.in_trouble:  # a missing machine gets no vote, and keeps the one it has
                return voters % 2 == 1
            return voters == min(VOTERS, members - 1 + members % 2)

        def fault() -> Fault:
            shown = {machine.name: machine.votes for machine in self.cluster.members}
            return Fault("roles", f"votes stay as they are: {shown}")

        wait_until(roles_are_right, START_SECONDS_MAX, fault)

    def _take_members(self, found: Sequence[pb.Member]) -> None:
        for machine in self.cluster:
            url = self.services[machine.name].peer_url
            member = next(
                (m for m in found if machine.member_id == m.ID or url in m.peerURLs), None
            )
            machine.member_id = member.ID if member else 0
            machine.votes = member is not None and not member.isLearner
        urls = frozenset(self.services[member.name].peer_url for member in self.cluster.members)
        for machine in self.cluster:
            if machine.serves:
                machine.knows = urls

    def watch_majority(self) -> None:
        """Remember since when there is no majority."""
        if self.cluster.can_write:
            self.no_majority_since = None
        elif self.no_majority_since is None:
            self.no_majority_since = time.monotonic()

    def require_no_writes_without_majority(self) -> None:
        """Raise `Fault` if a write was acknowledged without a majority."""
        if self.no_majority_since is None:
            return
        if written := self.record.since(self.no_majority_since):
            raise Fault(
                "forked",
                f"{len(written)} writes were acknowledged while no majority had its data, the first"
                f" by {written[0].target}",
            )

    # -- ending

    def close(self) -> None:
        self.writer.stop()
        self.clients.close()
        for service in self.services.values():
            service.kill()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        failure: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
