"""Everything that a week has: machines, clients, the backups, the inbox, and the model of them.

Nothing here is cleaned up, since it all ends with the week's namespaces.
"""

import sys
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

import grpc

from tests.support import clocks
from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, previous_version
from tests.support.receiver import Receiver
from tests.system.weeks import network
from tests.system.weeks.client import CALL_SECONDS, Client, Connection
from tests.system.weeks.destinations import BackupBucket, BackupShare
from tests.system.weeks.ledger import Ledger
from tests.system.weeks.machine import COPY, LIBRARY, NAMES, Machine
from tests.system.weeks.model import Effect, Model
from tests.system.weeks.patience import Patience, worker_queue_seconds
from tests.system.weeks.setups import Variant, with_implied
from tests.system.weeks.stranger import Stranger
from tests.system.weeks.users import API_SERVER, NO_LOGIN, ROOT, Logins
from tests.system.weeks.verdicts import Broken, Limit, Violation

MEMORY = "memory"
"""The folder of the week's tmpfs, which holds all but the logs."""

NOTIFY_SECONDS = 10
SEND_SECONDS = 2
SCRUB_SECONDS = 10
COMPARE_SECONDS = 15
INTERVALS = (
    f"--backup-send-interval={SEND_SECONDS}s",
    f"--scrub-interval={SCRUB_SECONDS}s",
    f"--corrupt-check-time={COMPARE_SECONDS}s",
    "--replace-after=15s",
)


def say(*words: object) -> None:
    """Add a line to the week's log."""
    print(time.strftime("%T"), *words, file=sys.stderr, flush=True)


class Site:
    def __init__(
        self, logs: Path, program: Sequence[str], flags: Sequence[str], variants: Iterable[Variant]
    ) -> None:
        self.logs, self.memory, self.program = logs, logs / MEMORY, program
        self.model, self.ledger = Model(), Ledger()
        self.patience = Patience(workers=Patience(worker_queue_seconds))
        self.random = Random(0)
        self.variants = with_implied(tuple(variants))
        self.is_auto = Variant.AUTO in self.variants
        self.by_flags = self.is_auto or Variant.FLAGS in self.variants
        self.has_backups = Variant.NO_BACKUPS not in self.variants
        self.has_outside_copy = self.has_backups
        """Would the data outlive the disks of all members?"""
        self.machines: dict[str, Machine] = {}
        self.clients: dict[str, Client] = {}
        self.ids: dict[str, int] = {}
        self.leader = ""
        self.distrusted: set[int] = set()
        self.emptied: set[str] = set()
        """The members that have begun another cluster on an empty disk."""
        self.storeless: set[str] = set()
        """Those of whose store nothing can be read."""
        self.copy: Machine | None = None
        self.limits: set[Limit] = set()
        self.taken: list[str] = []
        self.may_exit_until: dict[str, float] = {}
        self.chores: list[Callable[[], str]] = []
        """For the operator, once the cluster writes. Each returns why it failed, or ""."""
        self.old_key = b""
        """Written before the first step."""
        self.listed_index = 0
        """The log index of the member list in the model."""
        sources = (clocks.SOURCE, Path(__file__).with_name("slow_syncs.c"))
        network.run("gcc", "-shared", "-fPIC", *sources, "-o", self.memory / LIBRARY)
        network.make_switches(self.memory, self.variants)
        self.destination = self._make_destination()
        hosts = (f"{network.CLIENTS}.{number}" for number, _ in enumerate(NAMES + COPY, 1))
        self.logins = Logins(self.memory / "pki", hosts) if Variant.USERS in self.variants else None
        self._has_strangers = False
        self.inbox = Receiver(self.memory, network.OWN_HOST).__enter__()
        self.inbox.body = b"OK"
        self._flags = (
            *self.inbox.flags(f"{NOTIFY_SECONDS}s"),
            *(self.destination.flags if self.destination else ()),
            *INTERVALS,
            *(["--backend-batch-interval=5m"] if Variant.RARE_COMMITS in self.variants else ()),
            *flags,
        )

    def _make_destination(self) -> BackupShare | BackupBucket | None:
        if Variant.BUCKET in self.variants:
            return BackupBucket(self.memory, self.logs, network.service_host())
        return BackupShare(self.memory) if self.has_backups else None

    def new_machine(self, name: str) -> Machine:
        """One with only the flags for its clients, which is not supervised."""
        machine = Machine(name, self.memory, self.logs, self.program)
        if self.logins:
            self.logins.protect(machine)
        if self._has_strangers:
            self._send_stranger(machine)
        return machine

    def connect(self, machine: Machine) -> Connection:
        if not self.logins:
            return Connection(machine.target)
        root = Connection(machine.target, self.logins.credentials(ROOT))
        return Connection(machine.target, self.logins.credentials(API_SERVER), root)

    def send_strangers(self) -> None:
        """From now on every machine must refuse a trusted certificate that names no user."""
        self._has_strangers = True
        for machine in self.machines.values():
            self._send_stranger(machine)

    def _send_stranger(self, machine: Machine) -> None:
        etcd = Connection(machine.target, self.logins.credentials(NO_LOGIN))
        Stranger(machine.name, etcd, self.ledger).start()

    def add_machine(self, name: str) -> Machine:
        machine = self.new_machine(name)
        machine.set_flags(*self._flags)
        machine.is_auto = self.is_auto
        self.machines[name] = machine
        self.clients[name] = Client(name, self.connect(machine), self.ledger, self.distrusts)
        return machine

    def install_previous_release(self, machine: Machine) -> None:
        release = previous_version(self.memory, RELEASES[PREVIOUS_RELEASE])
        variables = (f"{name}={value}" for name, value in release.environment.items())
        machine.program = ("env", *variables, *release.program)

    def named(self, names: Iterable[str]) -> list[Machine]:
        return [self.machines[name] for name in sorted(names)]

    @property
    def members(self) -> list[Machine]:
        return self.named(self.model.members)

    @property
    def awake(self) -> list[Machine]:
        """The members that may answer, the healthy ones first."""
        names = self.model.members - self.model.under(Effect.STOPS)
        names -= self.emptied if self.model.members - self.emptied else set()
        running = [machine for machine in self.named(names) if machine.running]
        return sorted(running, key=lambda machine: machine.name not in self.model.healthy)

    def exceed(self, limit: Limit) -> None:
        if limit not in self.model.exceeded:
            say("beyond the limit", limit)
        self.model.exceeded.add(limit)
        self.limits.add(limit)

    def supervise(self) -> None:
        """Restart services, and judge their exits and waits. On a thread of its own."""
        for machine in list(self.machines.values()):
            self._judge_waits(machine)
            if ended := machine.supervise():
                say(text := f"{machine.name} exits with {ended.code}: {ended.stderr}")
                is_explained = ended.code == 0 or ended.stderr
                is_disk_broken = machine.name in self.model.under(Effect.BREAKS)
                if not (self._may_exit(machine) and (is_explained or is_disk_broken)):
                    self.ledger.violations.append(Violation(Broken.EXIT, text))

    def _judge_waits(self, machine: Machine) -> None:
        for line in machine.new_lines().splitlines():
            if line.startswith("kvshim: ") and says(line, wording("outdated.waiting")):
                say(text := f"{machine.name} says: {line}")
                if not self.model.may_wait(machine.name):
                    self.ledger.violations.append(Violation(Broken.WAIT, text, machine.name))

    def _may_exit(self, machine: Machine) -> bool:
        is_late = self.patience.fair_seconds < self.may_exit_until.get(machine.name, 0)
        return is_late or self.model.may_exit(machine.name)

    def is_id_of(self, name: str, member_id: int | None) -> bool:
        return member_id == self.ids.get(name)

    def distrusts(self, name: str, member_id: int) -> bool:
        """May an answer of this machine, with this id, come from a store with unnoticed damage?"""
        return member_id in self.distrusted

    def observe(self) -> None:
        """Take the roles from the member that has applied the most. Raises what clients found."""
        if self.ledger.violations:
            raise self.ledger.violations[0]
        self.model.stuck = {machine.name for machine in self.members if machine.is_stuck}
        if self.model.stuck:
            self.exceed(Limit.HUNG_PROCESS)
        self._observe_roles()

    def _observe_roles(self) -> None:
        for machine in self.awake:
            with suppress(grpc.RpcError):
                self._take_roles(self.clients[machine.name])

    def _take_roles(self, client: Client) -> None:
        status = client.etcd.status()
        if status.raftAppliedIndex < self.listed_index:
            return
        hosts = {f"{m.link.peer_host}:2380": m.name for m in self.machines.values()}
        listed = {
            member.name or hosts.get(member.peerURLs[0].partition("//")[2], ""): member
            for member in client.etcd.members(linearizable=False).members
        }
        voters = {name for name, member in listed.items() if not member.isLearner}
        self.ids = {name: member.ID for name, member in listed.items()}
        leader = next((name for name in listed if self.ids[name] == status.leader), self.leader)
        if (voters, leader) != (self.model.voters, self.leader):
            say("  voters", *sorted(voters), "led by", leader)
        self.model.voters, self.leader, self.listed_index = voters, leader, status.raftAppliedIndex

    def write_error(self, name: str, seconds: float = CALL_SECONDS) -> str:
        """Why a write through this member fails; "" if it succeeds."""
        try:
            self.clients[name].create(seconds=seconds)
        except grpc.RpcError as error:
            return f"{name} does not write: {error.details()}"
        return ""

    def write_anywhere(self) -> bytes | None:
        for machine in self.awake:
            with suppress(grpc.RpcError):
                return self.clients[machine.name].create()
        return None

    def revision_of(self, name: str) -> int:
        """Up to which a member itself has all writes; 0 if that is unknown."""
        with suppress(grpc.RpcError):
            header = self.clients[name].etcd.range(b"any", serializable=True).header
            if header.member_id == self.ids.get(name) and not self.ledger.allows_loss:
                return header.revision
        return 0

    def has(self, name: str, key: bytes, *, serializable: bool) -> bool | None:
        """Whether a member itself has a key; None if it does not answer, or a spare forwards."""
        with suppress(grpc.RpcError):
            response = self.clients[name].etcd.range(key, serializable=serializable)
            member_id = response.header.member_id
            if self.is_id_of(name, member_id) and not self.distrusts(name, member_id):
                return bool(response.kvs)
        return None
