"""Measures single compactions, a full backup and a large delete. All stores run at once."""

import random
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench.footprint.backups import SECONDS_MAX, full_backup, with_backups
from bench.footprint.meter import Cost, Meter
from bench.load import LoadError
from bench.scale import Scale
from bench.trial import Contender, Measurement, Outcome, SideBySide
from bench.usage import MIB
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.volume import volume

PREFIX = b"/registry/pods/"
OBJECT_BYTES = 2100
BATCH = 100
HOT_OBJECTS = 300

PATIENT = "--election-timeout=15000"
"""Raises the request timeout to 35 s. On shared cores, the large delete exceeds the usual 7 s."""


@dataclass(frozen=True, slots=True)
class Subject:
    """A server with its meter and a client."""

    server: Datastore
    meter: Meter
    client: EtcdClient
    chance: random.Random

    def write(self, numbers: Sequence[int], size: int = OBJECT_BYTES) -> None:
        for first in range(0, len(numbers), BATCH):
            keys = [b"%sns%d/%08d" % (PREFIX, n % 50, n) for n in numbers[first : first + BATCH]]
            puts = [pb.PutRequest(key=k, value=self.chance.randbytes(size // 4) * 4) for k in keys]
            self.client.txn(pb.RequestOp(request_put=put) for put in puts)

    def churn(self, objects: int) -> None:
        """Make one update for every five objects. Four of five go to the same few."""
        hot, cold = range(HOT_OBJECTS), range(HOT_OBJECTS, objects)
        for _ in range(objects // 5 // BATCH):
            self.write(self.chance.sample(hot, 80) + self.chance.sample(cold, 20))

    def compact(self) -> None:
        request = pb.CompactionRequest(revision=self.client.revision(), physical=True)
        self.client.call(
            "etcdserverpb.KV/Compact", request, pb.CompactionResponse, timeout=SECONDS_MAX
        )

    def delete_watched(self, objects: int) -> None:
        request = pb.DeleteRangeRequest(key=PREFIX, range_end=prefix_end(PREFIX))
        with self.client.watch_stream() as stream:
            stream.create(PREFIX, prefix_end(PREFIX), prev_kv=True)
            self.client.call(
                "etcdserverpb.KV/DeleteRange", request, pb.DeleteRangeResponse, timeout=SECONDS_MAX
            )
            if (count := len(stream.next(SECONDS_MAX).events)) != objects:
                raise LoadError(f"{self.server.kind}: {count} events for {objects} deleted keys")


@contextmanager
def _subject(scale: Scale, contender: Contender, home: Path) -> Iterator[Subject]:
    program = [str(contender.program)]
    with (
        volume(home) as disk,
        Datastore(contender.kind, disk.path, contender.flags, program=program) as server,
        closing(EtcdClient(server.target)) as client,
    ):
        meter = Meter(server.pid, disk, scale.quiet_seconds)
        yield Subject(server, meter, client, random.Random(1))


def _routine(subject: Subject, objects: int, backups: Path) -> dict[str, Cost]:
    meter = subject.meter
    subject.write(range(objects))
    subject.compact()
    subject.write(subject.chance.sample(range(objects), objects))
    full_backup(subject.server, backups)
    idle = meter.idle()
    costs = {"whole": meter.settled(subject.compact)}
    subject.churn(objects)
    subject.compact()
    meter.settle()
    costs["updates"] = meter.settled(lambda: subject.churn(objects))
    costs["usual"] = meter.settled(subject.compact)
    full_backup(subject.server, backups)
    subject.write([0])
    meter.settle()
    costs["backup"] = meter.settled(lambda: full_backup(subject.server, backups))
    return {name: cost.above(idle) for name, cost in costs.items()}


def _mass_delete(subject: Subject, scale: Scale) -> dict[str, Cost]:
    meter = subject.meter
    subject.write(range(scale.large_objects), scale.value_bytes)
    idle = meter.idle()
    deleting = meter.settled(lambda: subject.delete_watched(scale.large_objects))
    subject.write([0])  # a compaction keeps the tombstones of its own revision
    return {"delete": deleting.above(idle), "deleted": meter.settled(subject.compact).above(idle)}


def upkeep(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Run the large delete on a second server of each contender, which has no backups."""
    with ThreadPoolExecutor(2 * len(contenders)) as pool, ExitStack() as stack:
        jobs = []
        for contender in contenders:
            home = directory / contender.name
            backed = with_backups(contender, home / "backups")
            usual = stack.enter_context(_subject(scale, backed, home / "usual"))
            patient = replace(contender, flags=[*contender.flags, PATIENT])
            large = stack.enter_context(_subject(scale, patient, home / "large"))
            routine = pool.submit(_routine, usual, scale.day_objects, home / "backups")
            jobs.append((routine, pool.submit(_mass_delete, large, scale), usual.meter))
        return [_outcome(first.result() | second.result(), meter) for first, second, meter in jobs]


def _outcome(costs: dict[str, Cost], meter: Meter) -> Outcome:
    figures = {"upkeep_scratch_mib": costs["backup"].discarded_bytes / MIB}
    for name, cost in costs.items():
        figures[f"upkeep_{name}_mib"] = cost.written_bytes / MIB
        figures[f"upkeep_{name}_cpu_seconds"] = cost.cpu_seconds
        figures[f"upkeep_{name}_rss_mib"] = cost.rss_mib
    return Outcome(figures, {"note": f"Disk writes were counted {meter.disk.method}."})


UPKEEP = Measurement(
    "upkeep",
    "single compactions, a full backup and a large delete",
    SideBySide(upkeep),
    rounds=1,
    rounds_full=2,
)
