"""Checks that memory, WALs and data files do not grow under a long, steady load with compactions.

The load generator runs on its own thread; the calling thread samples and compacts.
"""

import statistics
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

from bench.trial import Figures, Measurement, Outcome, Trial
from bench.usage import MIB
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient

WATCHERS = 10
FIFTHS = 5
SERIES = {"rss": "rss_mib", "wal": "wal_mib", "file": "file_mib"}
Sample = dict[str, float]


def hour(trial: Trial) -> Outcome:
    """Update at a fixed rate, and compact every minute to the revision of a minute earlier."""
    scale = trial.scale
    with trial.server() as server, ThreadPoolExecutor(1, "load") as pool:
        trial.load(server, scale.objects, "create")
        flags: dict[str, int | float | str] = {
            "watchers": WATCHERS,
            "watch_rate": scale.hour_rate,
            "watch_duration": f"{scale.hour_seconds}s",
            "timeout": f"{scale.hour_seconds + scale.timeout_seconds}s",
        }
        running = pool.submit(trial.load, server, scale.objects, "watch", **flags)
        samples = attend(trial, server, running, lambda: _sizes(trial, server))
        found = running.result()["watch"]
    figures = growth(samples)
    figures["hour_put_p99_ms"] = found["p99_ms"]
    return Outcome(figures, {"samples": samples, "phases": {"watch": found}})


def attend(
    trial: Trial, server: Datastore, running: Future[Any], sizes: Callable[[], Sample]
) -> list[Sample]:
    """Take samples and compact until the load has ended."""
    scale, began, samples = trial.scale, time.monotonic(), list[Sample]()
    with closing(EtcdClient(server.target)) as client:
        compact_to, compact_at = client.revision(), began + scale.compact_seconds
        while not running.done():
            now = time.monotonic()
            samples.append({"seconds": now - began, **sizes()})
            if now >= compact_at:
                if compact_to > 1:
                    client.compact(compact_to)
                compact_to, compact_at = client.revision(), compact_at + scale.compact_seconds
            time.sleep(max(0.0, now + scale.sample_seconds - time.monotonic()))
    return samples


def _sizes(trial: Trial, server: Datastore) -> Sample:
    return {
        "rss_mib": trial.usage(server).rss_mib,
        "wal_mib": _total_mib(server.data_dir, "*.db-wal"),
        "file_mib": _total_mib(server.data_dir, "*.db"),
    }


def _total_mib(directory: Path, pattern: str) -> float:
    return sum(path.stat().st_size for path in directory.glob(pattern)) / MIB


def growth(samples: Sequence[Sample]) -> Figures:
    """For each series, return the median of the last fifth, and its ratio to the second fifth's.

    The first fifth is the warm-up.
    """
    share = max(1, len(samples) // FIFTHS)
    early, late = samples[share : 2 * share] or samples[:1], samples[-share:]
    figures = {}
    for name, series in SERIES.items():
        then = statistics.median(sample[series] for sample in early)
        now = statistics.median(sample[series] for sample in late)
        figures[f"hour_{name}_mib"] = now
        figures[f"hour_{name}_growth"] = now / then if then else 1.0
    return figures


HOUR = Measurement(
    "hour", "a long, even load", hour, rounds=1, rounds_full=1, servers=(Kind.KVSHIM,), usual=False
)
