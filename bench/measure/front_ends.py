"""Compares two front ends with two kine instances, on identically configured PostgreSQL servers.

Both get the same load: writes go to the first instance, gets and watches to either. The same trial
also measures the writes of a single front end and of a single Raft member, on the same disk.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from bench import load, usage
from bench.load import ROOT, Phase, together_per_second
from bench.measure.three import cluster_of_three
from bench.trial import Figures, Measurement, Outcome, Trial
from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Datastore, Kind
from tests.support.postgres import Postgres, find_programs

WRITES = ("create", "update")

CONNECTIONS = "500"
"""kine opens one connection per request in flight, and PostgreSQL allows only 100 by default."""


@dataclass(frozen=True, slots=True)
class Site:
    """A PostgreSQL server that syncs every commit, and the instances that use it."""

    postgres: Postgres
    instances: Sequence[Datastore]

    @property
    def first(self) -> Datastore:
        """The instance that started first, which for kvshim is the writer."""
        return self.instances[0]

    def behind_cpu_seconds(self) -> float:
        """Return the CPU time of the first instance and PostgreSQL, which all front ends share."""
        return usage.cpu_seconds(self.first.pid) + usage.cpu_seconds(self.postgres.pid)


@contextmanager
def site(trial: Trial, *names: str) -> Iterator[Site]:
    """Run a site. Its files are next to the trial's, where the user postgres can access them."""
    assert find_programs() is not None, NO_POSTGRES
    with ExitStack() as stack:
        postgres = Postgres.create(
            ROOT / "build", fsync="on", shared_buffers="128MB", max_connections=CONNECTIONS
        )
        stack.callback(postgres.destroy)
        url = postgres.url("kvshim")
        postgres.sql("create database kvshim")
        instances = [
            stack.enter_context(
                Datastore(trial.kind, trial.directory / name, trial.flags, database=url)
            )
            for name in names
        ]
        yield Site(postgres, instances)


def front_ends(trial: Trial) -> Outcome:
    """Measure writes, gets at the other instance with 64 in flight, and watches at both."""
    objects, passes = trial.scale.objects, trial.scale.get_passes
    with site(trial, "first", "second") as on:
        other = on.instances[1]
        phases = trial.load(on.first, objects, *WRITES)
        before = on.behind_cpu_seconds()
        phases |= trial.load(other, objects, "get", get_passes=passes)
        behind_seconds = on.behind_cpu_seconds() - before
        near = trial.load(on.first, objects, "watch")["watch"]
        far = trial.load(on.first, objects, "watch", watch_endpoints=other.client_url)["watch"]
    figures = {
        "front_create_per_second": phases["create"]["per_second"],
        "front_writes_per_second": together_per_second(phases, *WRITES),
        "front_near_watch_p99_ms": near["event_p99_ms"],
        "front_far_watch_p99_ms": far["event_p99_ms"],
        "front_get_per_second": phases["get"]["per_second"],
        "front_get_behind_percent": 100 * behind_seconds / phases["get"]["server_cpu_seconds"],
    }
    details: dict[str, Phase] = {**phases, "near": near, "far": far}
    if trial.kind is Kind.KVSHIM:
        figures |= _beside_member(trial, details)
        figures |= _beside_three(trial, figures, details)
    return Outcome(figures, {"phases": details})


def _beside_member(trial: Trial, details: dict[str, Phase]) -> Figures:
    """Compare a single front end with a single Raft member, each with the cores to itself."""
    with site(trial, "alone") as on:
        front = trial.load(on.first, trial.scale.objects, *WRITES)
    with trial.server() as server:
        member = trial.load(server, trial.scale.objects, *WRITES)
    details |= {f"alone_{name}": phase for name, phase in front.items()}
    details |= {f"member_{name}": phase for name, phase in member.items()}
    share = together_per_second(front, *WRITES) / together_per_second(member, *WRITES)
    return {"front_writes_share": share}


def _beside_three(trial: Trial, found: Figures, details: dict[str, Phase]) -> Figures:
    """Compare the two front ends with three Raft members, all on the same cores."""
    with cluster_of_three(trial) as cluster:
        leader = cluster.start()
        urls = ",".join(member.client_url for member in cluster.members)
        phases = load.run(WRITES, {"n": trial.scale.objects}, urls, leader.pid)
    details |= {f"three_{name}": phase for name, phase in phases.items()}
    return {
        "front_writes_beside_three": found["front_writes_per_second"]
        / together_per_second(phases, *WRITES)
    }


FRONT = Measurement(
    "front",
    "two front ends on PostgreSQL beside two kine",
    front_ends,
    servers=(Kind.KINE, Kind.KVSHIM),
    usual=False,
    beside=Kind.KINE,
)
