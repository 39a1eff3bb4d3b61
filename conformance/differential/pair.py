"""Two servers with the same start: etcd as the reference, and the one under test."""

import shutil
from dataclasses import dataclass
from pathlib import Path

from conformance.differential.client import Client
from conformance.differential.compare import Difference, first_difference
from conformance.differential.run import Run, Transcript
from conformance.differential.steps import Sequence
from tests.support.datastore import Datastore, Kind, start_together
from tests.support.memory import directory_in_memory

PEER_URL = "http://127.0.0.1:2380"
REQUEST_BYTES_MAX = 100_000
RUNS_MAX = 3
ALIKE = (
    f"--initial-advertise-peer-urls={PEER_URL}",
    f"--initial-cluster=story={PEER_URL}",
    "--advertise-client-urls=http://127.0.0.1:2379",
    "--bcrypt-cost=4",
    f"--max-request-bytes={REQUEST_BYTES_MAX}",
    "--log-level=error",
)
"""Ids are derived from names and URLs, so equal ones give equal ids."""


@dataclass(frozen=True, slots=True)
class Result:
    """The transcripts of one sequence on both servers."""

    difference: Difference | None
    requests: int


class Pair:
    """Both servers, empty before and after `run`. Their data is in memory: durability is not
    compared,
    and 200,000 fsyncs would take most of the time."""

    def __init__(self, trial: Kind, batch_interval: str = "1s") -> None:
        self._batch_interval = batch_interval
        self._kinds = (Kind.ETCD, trial)
        self._directory = Path()
        self._stores: list[Datastore] = []
        self._clients: list[Client] = []

    def __enter__(self) -> Pair:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        self._directory = directory_in_memory("differential-")
        self._stores = [
            Datastore(
                kind, self._directory / f"{number}-{kind.value}", _flags(kind, self._batch_interval)
            )
            for number, kind in enumerate(self._kinds)
        ]
        start_together(self._stores)
        self._clients = [Client(store) for store in self._stores]

    def stop(self) -> None:
        for client in self._clients:
            client.close()
        for store in self._stores:
            store.kill()
        shutil.rmtree(self._directory, ignore_errors=True)

    def restart(self) -> None:
        """Replace both servers by new, empty ones."""
        self.stop()
        self.start()

    def run(self, steps: Sequence) -> Result:
        """Run the sequence on both, one after the other; on new servers again if etcd was late.

        A client may give up just as its key is made. Then etcd may not wait for the transaction's
        answer yet, and chooses at random between that and the cancellation. The key may stay until
        its lease ends.
        """
        for _ in range(RUNS_MAX):
            expected, answered = (self._run(client, steps) for client in self._clients)
            if not expected.stayed:
                break
            self.restart()
        return Result(first_difference(expected, answered), expected.requests)

    def _run(self, client: Client, steps: Sequence) -> Transcript:
        return Run(client).run(steps)


def _flags(kind: Kind, batch_interval: str) -> tuple[str, ...]:
    match kind:
        case Kind.ETCD:
            return (*ALIKE, "--unsafe-no-fsync")
        case Kind.KVSHIM:
            return (*ALIKE, f"--backend-batch-interval={batch_interval}")
        case Kind.KINE:
            return ()
