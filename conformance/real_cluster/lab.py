"""What a story works with: nodes, their network, a shared folder, and ledgers."""

import shutil
import signal
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Self

from conformance.real_cluster import host, releases
from conformance.real_cluster.ledger import Ledger, Record
from conformance.real_cluster.network import NUMBERS, Network, address_of
from conformance.real_cluster.node import CONTROL_PLANES, Node

API_SERVERS = tuple(f"{address_of(number)}:6443" for number in CONTROL_PLANES)


class Lab:
    """Leaving it removes everything but the nodes' logs, and those too unless `failed` is set."""

    def __init__(self, base_disk: Path) -> None:
        (host.CACHE / "labs").mkdir(parents=True, exist_ok=True)
        self.folder = Path(tempfile.mkdtemp(prefix="kvshim-lab-", dir=host.CACHE / "labs"))
        self.shared = self.folder / "shared"
        """Mounted at /mnt/shared on all nodes."""
        self.shared.mkdir()
        self.notes: dict = {}
        """For what a step tells later ones. It must be JSON, since checkpoints hold it."""
        self.cleanup = ExitStack()
        self.network = Network()
        self.ledgers: dict[str, Ledger] = {}
        self.failed = False
        self._base_disk = base_disk
        self._nodes: dict[int, Node] = {}
        self._workers = ThreadPoolExecutor(len(NUMBERS))
        self._destroyed = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with _uninterrupted(), ExitStack() as last:  # which runs these from the bottom up
            last.callback(shutil.rmtree, self.folder)
            last.callback(self._keep_logs)
            last.callback(self.network.close)
            last.callback(self._kill_nodes)  # those that a worker was still booting
            last.callback(self._workers.shutdown)
            last.callback(self._kill_nodes)
            last.callback(self.cleanup.close)
            for ledger in self.ledgers.values():
                ledger.stop()

    def __getitem__(self, number: int) -> Node:
        return self._nodes[number]

    @property
    def nodes(self) -> list[Node]:
        return [self._nodes[number] for number in sorted(self._nodes)]

    @property
    def ledger(self) -> Ledger:
        return self.ledgers["cluster"]

    @property
    def current(self) -> releases.Release:
        return releases.current()

    @property
    def previous(self) -> releases.Release:
        return releases.previous()

    def add(self, *numbers: int) -> list[Node]:
        """Boot new machines."""
        nodes = [self.create(number) for number in numbers]
        self.each(nodes, lambda node: host.copy_disk(self._base_disk, node.disk))
        self.each(nodes, Node.boot)
        return nodes

    def create(self, number: int) -> Node:
        """A machine that is off, and has no disk yet."""
        self._nodes[number] = Node(number, self.folder, self.network)
        return self._nodes[number]

    def destroy(self, node: Node) -> None:
        """The machine is lost without warning. A new one may take its name and address."""
        if node.is_on:
            node.cut_power()
        self._destroyed += 1
        node.save_logs(self.folder / "logs" / f"{node.name}-destroyed-{self._destroyed}")
        shutil.rmtree(self._nodes.pop(node.number).folder)

    def each[T](self, nodes: Iterable[Node], action: Callable[[Node], T]) -> list[T]:
        """Do something on several nodes at the same time."""
        return list(self._workers.map(action, nodes))

    def start_ledger(
        self, kubeconfig: str, name: str = "cluster", servers: Sequence[str] = API_SERVERS
    ) -> Ledger:
        assert name not in self.ledgers
        self.ledgers[name] = Ledger(Record(kubeconfig, servers), self.network)
        return self.ledgers[name]

    def _kill_nodes(self) -> None:
        with ExitStack() as all_of_them:
            for node in self.nodes:
                all_of_them.callback(node.kill)

    def _keep_logs(self) -> None:
        if self.failed and (self.nodes or self._destroyed):
            for node in self.nodes:
                node.save_logs(self.folder / "logs" / node.name)
            kept = host.CACHE / "logs" / self.folder.name
            kept.parent.mkdir(exist_ok=True)
            print(f"\nThe nodes' logs are in {(self.folder / 'logs').rename(kept)}")


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """A second Ctrl-C must not cut the clean-up short."""
    numbers = (signal.SIGINT, signal.SIGTERM)
    handlers = [signal.signal(number, lambda *_: None) for number in numbers]
    try:
        yield
    finally:
        for number, handler in zip(numbers, handlers, strict=True):
            signal.signal(number, handler)
