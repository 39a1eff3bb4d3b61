"""Projects a day of one member: disk writes, CPU and memory, by cause. All stores run at once.

What requests cost depends on their pace, since every server commits on a timer, and may leave some
writes to its next compaction. So one whole cycle is measured in real time. The hour before it is
sent at full speed and not counted. bench/README.md describes the method.
"""

import subprocess
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path

from bench import load
from bench.footprint.backups import backup_command, full_backup, with_backups
from bench.footprint.meter import Cost, Meter
from bench.footprint.stores import running
from bench.load import LOADGEN, LoadError
from bench.scale import Scale
from bench.trial import Contender, Figures, Measurement, Outcome, SideBySide
from kvshim.backup.sending.housekeeping import SURVEY_SECONDS
from tests.support.datastore import Datastore, Kind
from tests.support.volume import volume

DAY_SECONDS = 86_400
CYCLE_SECONDS = 300
"""kube-apiserver compacts this often."""
WARM_UP_SECONDS = 40
TIMES_A_DAY = {
    "compaction": DAY_SECONDS / CYCLE_SECONDS,
    "backup": 24,
    "retention": DAY_SECONDS / SURVEY_SECONDS - 24,  # a full backup includes one
}

Costs = Mapping[str, Cost]


@dataclass(slots=True)
class Site:
    """A server with its disk and its client. The stages are in the order in which they run."""

    scale: Scale
    server: Datastore
    meter: Meter
    client: subprocess.Popen[str]
    backups: Path | None
    costs: dict[str, Cost] = field(default_factory=dict)

    def age(self) -> None:
        """Fill the store, back it up, and hurry through an hour until its last cycle."""
        self._step("fill", self.scale.day_objects)
        self._step("events", self.scale.day_cycles * CYCLE_SECONDS)
        if self.backups:
            full_backup(self.server, self.backups)
        for _ in range(self.scale.day_cycles - 2):
            self._step("skip", CYCLE_SECONDS)
            self._step("compact")
        self._step("skip", CYCLE_SECONDS - WARM_UP_SECONDS)

    def warm_up(self) -> None:
        """End the previous cycle as the measured one will end, so that both leave as much."""
        self.costs["idle"] = self.meter.idle()
        self._step("live", WARM_UP_SECONDS)
        self._step("expire", self.scale.day_live_seconds)
        self._step("compact")
        self.meter.settle()

    def cycle(self) -> None:
        seconds = self.scale.day_live_seconds
        self.costs["requests"] = self.meter.during(lambda: self._step("live", seconds))
        compaction = self.meter.settled(lambda: self._step("compact"))
        self.costs["compaction"] = compaction.above(self.costs["idle"])
        self._step("expired")

    def back_up(self) -> None:
        folder, server, idle = self.backups, self.server, self.costs["idle"]
        if folder is None:
            return
        self.costs["backup"] = self.meter.settled(lambda: full_backup(server, folder)).above(idle)
        if server.kind is Kind.KVSHIM:
            pruning = self.meter.during(lambda: backup_command(server, "prune"))
            self.costs["retention"] = pruning.above(idle)

    def _step(self, name: str, number: int = 0) -> None:
        assert self.client.stdout is not None
        print(name, number, file=self.client.stdin, flush=True)
        if not self.client.stdout.readline():
            reason = (self.server.directory / "client.log").read_text().strip().rpartition("\n")[2]
            raise LoadError(f"{self.server.kind}: {reason}")


@contextmanager
def _site(scale: Scale, contender: Contender, home: Path, backups: Path | None) -> Iterator[Site]:
    if backups:
        contender = with_backups(contender, backups)
    with volume(home / "disk") as disk, running(contender, 1, home, disk.path) as store:
        (server,) = store.members
        command = [LOADGEN, "day", f"--endpoints={store.client_urls}", *load.tls_flags(store.tls)]
        meter, pipe = Meter(server.pid, disk, scale.quiet_seconds), subprocess.PIPE
        with (
            (server.directory / "client.log").open("w") as log,
            subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, text=True) as client,
        ):
            try:
                yield Site(scale, server, meter, client, backups)
            finally:
                client.kill()


def day(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Measure each contender. kvshim runs twice, since its backups also cost between full ones."""
    with ThreadPoolExecutor(2 * len(contenders)) as pool, ExitStack() as stack:
        groups = []
        for contender in contenders:
            home = directory / contender.name
            group = []
            if contender.kind is Kind.KVSHIM:
                group.append(_site(scale, contender, home / "plain", None))
            group.append(_site(scale, contender, home / "backed", home / "backups"))
            groups.append([stack.enter_context(site) for site in group])
        for stage in (Site.age, Site.warm_up, Site.cycle, Site.back_up):
            list(pool.map(stage, [site for group in groups for site in group]))
    return [
        Outcome(
            projected(group[0].costs, group[-1].costs),
            {
                "costs": [{name: asdict(c) for name, c in site.costs.items()} for site in group],
                "note": f"Disk writes were counted {group[0].meter.disk.method}.",
            },
        )
        for group in groups
    ]


def projected(plain: Costs, backed: Costs) -> Figures:
    """Compute a day from the costs without backups and with them. Backups get the difference."""
    figures = {}
    for unit, amount, size in (("gb", "written_bytes", 1e9), ("cpu_minutes", "cpu_seconds", 60)):
        causes = {name: total / size for name, total in _a_day(plain, amount).items()}
        without = causes["requests"] + causes["compaction"]
        figures[f"day_requests_{unit}"] = causes["requests"]
        figures[f"day_compaction_{unit}"] = causes["compaction"]
        figures[f"day_plain_{unit}"] = without
        figures[f"day_{unit}"] = sum(_a_day(backed, amount).values()) / size
        figures[f"day_backup_{unit}"] = figures[f"day_{unit}"] - without
    figures["day_scratch_gb"] = backed["backup"].discarded_bytes * TIMES_A_DAY["backup"] / 1e9
    for cause in ("requests", "compaction", "backup"):
        figures[f"day_{cause}_rss_mib"] = backed[cause].rss_mib
        figures[f"day_{cause}_anonymous_mib"] = backed[cause].anonymous_mib
    return figures


def _a_day(costs: Costs, amount: str) -> dict[str, float]:
    times = {"requests": DAY_SECONDS / costs["requests"].seconds, **TIMES_A_DAY}
    return {name: getattr(costs[name], amount) * times[name] for name in times if name in costs}


DAY = Measurement(
    "day",
    "a day of one member, with compactions and backups",
    SideBySide(day, with_tuned=True),
    rounds=1,
)
