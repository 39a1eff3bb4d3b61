"""A node with a filled store on a cold machine. Filled stores are cached. Blocking."""

import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.cold import card
from bench.cold.workload import JOB_SECONDS_MAX, Workload
from bench.ha_join import ETCD_SNAPSHOT
from bench.load import LoadError
from tests.support.cold_machine import ColdMachine, cold_machine
from tests.support.datastore import BUILD_DIR, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports
from tests.support.previous_versions import RELEASES, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.member import Member

STEERED_NODE = Path(__file__).with_name("steered_node.py")
LOG_ENTRIES = 7000
"""More than a log keeps."""


@dataclass(frozen=True, slots=True)
class ColdProgram:
    """etcd, or the Python that has a version of kvshim."""

    kind: Kind
    python: str = ""
    environment: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def named(cls, name: str) -> ColdProgram:
        """`etcd`, a release, or the path of `kvshim` in a virtual environment."""
        if name == Kind.ETCD:
            return cls(Kind.ETCD)
        if name in RELEASES:
            release = previous_version(BUILD_DIR, RELEASES[name])
            return cls(Kind.KVSHIM, release.program[0], release.environment)
        python = Path(name).resolve().with_name("python")
        if not python.exists():
            raise LoadError(f"{name} is not etcd, a release, or kvshim in a virtual environment")
        return cls(Kind.KVSHIM, str(python))


@dataclass(frozen=True, slots=True)
class ColdCase:
    """What is measured, and under which limits."""

    program: ColdProgram
    store_mib: int
    memory_mib: int = 200
    changes_seconds: float | None = None
    """Makes full backups hourly, with only the writes of this time between them."""
    is_throttled: bool = False
    quiet_seconds: float = 3.0
    """A node has finished what it put off once its disk has been idle for this long."""
    stores: Path = BUILD_DIR / "cold"


class ColdSite:
    """The machines of one measurement. Their limits apply only during `measure`."""

    def __init__(self, case: ColdCase, stack: ExitStack) -> None:
        self.case, self.stack = case, stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cold-")))
        self.machines: list[ColdMachine] = []
        self.node = self.add_node("a")
        self.etcd = stack.enter_context(closing(EtcdClient(self.node.target)))

    def add_node(self, name: str) -> Member:
        """A node on a machine of its own, not yet started."""
        machine = self.stack.enter_context(cold_machine(self.folder / name))
        self.machines.append(machine)
        program, (client, peer, metrics) = self.case.program, free_ports(3)
        node = Member(program.kind, name, machine.path, client, peer, peer, metrics)
        node.launcher, node.environment = machine.launcher, program.environment
        if program.kind is Kind.ETCD:
            node.flags = ETCD_SNAPSHOT
        else:
            node.program = [program.python, "-P", str(STEERED_NODE), str(self.folder)]
        self.stack.callback(node.kill)
        return node

    def start(self, *flags: str) -> Workload:
        """Start the first node, unless it runs."""
        node = self.node
        if not node.running:
            node.flags = [*node.flags, *flags]
            node.start(f"{node.name}={node.peer_url}")
        node.wait_started(lambda: node.page("/readyz")[0] == 200, JOB_SECONDS_MAX, every=0.1)
        return Workload(self.etcd, self.case.store_mib)

    def measure(self, job: Callable[[], object]) -> card.JobCost:
        """Run a job under the limits, beginning with an empty page cache."""
        self.settle()
        for machine in self.machines:
            machine.drop_cache()
            machine.limit_memory(self.case.memory_mib)
            if self.case.is_throttled:
                machine.throttle(card.IOPS, card.BYTES_PER_SECOND)
        cost = card.cost_of(job, self.machines)
        self.node.require_running()
        for machine in self.machines:
            machine.limit_memory(None)
            machine.throttle()
        return cost

    def settle(self) -> None:
        """Wait for the commits and checkpoints that the node has put off."""

        def is_quiet() -> bool:
            before = self.machines[0].counts()
            time.sleep(self.case.quiet_seconds)
            done = self.machines[0].counts() - before
            return done.read_bytes + done.written_bytes + done.requested_bytes < 1 << 20

        wait_until(is_quiet, JOB_SECONDS_MAX, self.node.tail)

    def wait(self, is_done: Callable[[], object], every: float = 0.5) -> None:
        """Wait for a job of the node, or fail when the node exits."""
        self.node.wait_started(is_done, JOB_SECONDS_MAX, every=every)

    def metric(self, name: str) -> float:
        """A metric without labels; 0 if this version lacks it."""
        lines = self.node.page("/metrics")[1].splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


@contextmanager
def cold_site(case: ColdCase) -> Iterator[ColdSite]:
    """A stopped node with a copy of the filled store. All versions of kvshim get the same one."""
    store = case.stores / f"{case.program.kind}-{case.store_mib}"
    if not store.exists():
        _fill(case, store)
    with ExitStack() as stack:
        site = ColdSite(case, stack)
        shutil.copytree(store, site.node.data_dir)
        site.machines[0].drop_cache()  # these pages would not count against the machine's limit
        yield site


def _fill(case: ColdCase, store: Path) -> None:
    store.parent.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        site = ColdSite(case, stack)
        load = site.start()
        load.create()
        load.age()
        load.renew_leases(LOG_ENTRIES)
        load.compact(site.etcd.revision())
        site.settle()
        site.node.stop()
        staging = stack.enter_context(tempfile.TemporaryDirectory(dir=store.parent))
        shutil.copytree(site.node.data_dir, Path(staging, "data"))
        Path(staging, "data").rename(store)
