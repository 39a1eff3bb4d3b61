"""Measures memory, CPU and disk writes under a real control plane. All stores run at once.

bench/README.md describes the method.
"""

import math
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from bench.footprint.control_plane import ControlPlane, control_plane
from bench.footprint.stores import Reading, Store, running
from bench.load import LoadError
from bench.measure.day import DAY_SECONDS
from bench.scale import Scale
from bench.trial import Contender, Measurement, Outcome, SideBySide
from conformance.kubernetes import controllers
from tests.support.datastore import Kind
from tests.support.volume import WRITEBACK_SECONDS, Volume, volume


@dataclass(frozen=True, slots=True)
class Span:
    """A store's usage at the start and the end of a phase, and what it was asked in between."""

    first: Reading
    last: Reading
    requests: Counter[str]

    @property
    def seconds(self) -> float:
        return self.last.at - self.first.at

    @property
    def cpu_percent(self) -> float:
        return self.last.cpu_percent_since(self.first)

    def details(self) -> dict[str, Any]:
        """What is saved beside the figures."""
        rates = {name: count / self.seconds for name, count in self.requests.items()}
        return {"first": asdict(self.first), "last": asdict(self.last), "per_second": rates}


class Stopwatch:
    """Measures a phase. The metrics are fetched outside it, since serving them takes CPU."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._requests = store.requests()
        self._first = store.read()

    def stop(self) -> Span:
        last = self._store.read()
        return Span(self._first, last, self._store.requests() - self._requests)


def three(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Make the pods on one cluster after the other, and then measure all at rest together."""
    controllers.programs()
    with ExitStack() as stack:
        planes = []
        for contender in contenders:
            home = directory / contender.name
            store = stack.enter_context(running(contender, 3, home))
            planes.append(stack.enter_context(control_plane(store, home, scale.kube_nodes)))
        for plane in planes:
            plane.wait_ready()
        time.sleep(scale.settle_seconds)
        loads = [_make_pods(plane, scale) for plane in planes]
        time.sleep(scale.kube_rest_seconds / 2)
        watches = [Stopwatch(plane.store) for plane in planes]
        time.sleep(scale.kube_rest_seconds)
        rests = [watch.stop() for watch in watches]
        for plane in planes:
            plane.require_running_pods(scale.kube_pods)
    return list(map(_outcome_of_three, loads, rests, strict=False))


def _make_pods(plane: ControlPlane, scale: Scale) -> Span:
    watch = Stopwatch(plane.store)
    plane.make_pods(scale.kube_pods, scale.kube_pod_rate)
    return watch.stop()


def _outcome_of_three(load: Span, rest: Span) -> Outcome:
    figures = {
        "kube3_rss_peak_mib": rest.last.largest.rss_peak_mib,
        "kube3_anonymous_mib": load.last.largest.anonymous_mib,
        "kube3_later_rss_mib": rest.last.largest.rss_mib,
        "kube3_later_anonymous_mib": rest.last.largest.anonymous_mib,
        "kube3_load_cpu_seconds": load.last.cpu_seconds_since(load.first),
        "kube3_load_seconds": load.seconds,
        "kube3_rest_cpu_percent": rest.cpu_percent,
    }
    return Outcome(figures, {"load": load.details(), "rest": rest.details()})


def burst(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Request all pods at once. That saturates a small machine, so one cluster runs at a time."""
    controllers.programs()
    return [_burst(scale, contender, directory / contender.name) for contender in contenders]


def _burst(scale: Scale, contender: Contender, home: Path) -> Outcome:
    with (
        running(contender, 3, home) as store,
        control_plane(store, home, scale.kube_nodes) as plane,
    ):
        plane.wait_ready()
        load = _make_pods(plane, replace(scale, kube_pod_rate=math.inf))
        watch = Stopwatch(store)
        time.sleep(scale.burst_after_seconds)
        after = watch.stop()
        plane.require_running_pods(scale.kube_pods)
    figures = {
        "burst_cpu_seconds": load.last.cpu_seconds_since(load.first),
        "burst_seconds": load.seconds,
        "burst_after_cpu_percent": after.cpu_percent,
        "burst_rss_peak_mib": after.last.largest.rss_peak_mib,
        "burst_anonymous_mib": load.last.largest.anonymous_mib,
    }
    return Outcome(figures, {"load": load.details(), "after": after.details()})


def one(scale: Scale, contenders: Sequence[Contender], directory: Path) -> list[Outcome]:
    """Measure single members, first without clients and then under an idle control plane."""
    controllers.programs()
    with ExitStack() as stack:
        disks, stores = [], []
        for contender in contenders:
            home = directory / contender.name
            disks.append(stack.enter_context(volume(home / "disk")))
            stores.append(stack.enter_context(running(contender, 1, home, disks[-1].path)))
        time.sleep(scale.settle_seconds)
        alone = [store.read() for store in stores]
        planes = []
        for store in stores:
            home = directory / store.contender.name
            planes.append(stack.enter_context(control_plane(store, home, 1, scale.compact_seconds)))
        started = time.monotonic()
        for plane in planes:
            plane.wait_ready()
        # At its first interval the API server only notes the revision, and compacts nothing.
        time.sleep(max(0.0, started + scale.compact_seconds - time.monotonic()))
        spans, written = _watch_idle(stores, disks, scale.kube_idle_seconds)
        for plane in planes:
            plane.require_running_pods(0)
    return list(map(_outcome_of_one, alone, spans, written, disks, strict=False))


def _watch_idle(
    stores: Sequence[Store], disks: Sequence[Volume], seconds: float
) -> tuple[list[Span], list[list[int]]]:
    """Return each store's usage, and its counts of written bytes at every writeback."""

    def count() -> list[int]:
        pairs = zip(disks, stores, strict=True)
        return [disk.written_bytes(store.members[0].pid) for disk, store in pairs]

    counts = [count()]
    watches = [Stopwatch(store) for store in stores]
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        time.sleep(min(left, WRITEBACK_SECONDS))
        counts.append(count())
    return [watch.stop() for watch in watches], [list(each) for each in zip(*counts, strict=True)]


def _outcome_of_one(alone: Reading, idle: Span, written: Sequence[int], disk: Volume) -> Outcome:
    if written[-1] == written[0]:
        raise LoadError(f"no write to the disk was counted {disk.method}")
    gigabytes_a_day = (written[-1] - written[0]) / idle.seconds * DAY_SECONDS / 1e9
    figures = {
        "kube1_rss_mib": idle.last.largest.rss_mib,
        "kube1_anonymous_mib": idle.last.largest.anonymous_mib,
        "kube1_cpu_percent": idle.cpu_percent,
        "kube1_disk_gb": gigabytes_a_day,
        "kube1_disk_gb_beside_kine": gigabytes_a_day,
        "kube1_alone_rss_mib": alone.largest.rss_mib,
        "kube1_alone_anonymous_mib": alone.largest.anonymous_mib,
    }
    note = f"Disk writes were counted {disk.method}."
    return Outcome(figures, {"idle": idle.details(), "written_bytes": written, "note": note})


KUBE3 = Measurement(
    "kube3", "three members under Kubernetes", SideBySide(three), rounds=1, rounds_full=1
)
BURST = Measurement("burst", "three members, all pods at once", SideBySide(burst), rounds=1)
KUBE1 = Measurement(
    "kube1",
    "one member under an idle Kubernetes",
    SideBySide(one, with_pure=True, with_tuned=True),
    rounds=1,
    rounds_full=1,
    servers=(Kind.ETCD, Kind.KVSHIM, Kind.KINE),
)
