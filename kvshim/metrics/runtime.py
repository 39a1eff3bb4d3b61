"""Metrics of the process: descriptors, memory, pauses of the garbage collector, event loop lag.

A `Sampler` belongs to the event loop that it samples. Everything else is read at each scrape.
"""

import asyncio
import gc
import math
import os
import resource
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import PAUSE_SECONDS, Callbacks
from kvshim.metrics.tally import TallyFamily, TallyHistogram

SAMPLE_INTERVAL_SECONDS = 1.0
BUSY_INTERVAL_SECONDS = 0.01
BUSY_SHARE = 0.1
"""Sample faster if all threads together used over this share of a core since the last sample."""
PAUSES_KEPT_MAX = 1024
SAMPLES_MISSED_MAX = 100


class RuntimeMetrics:
    """Values of this process, beyond those of prometheus-client's collectors."""

    def __init__(self, registry: Registry) -> None:
        lazy = Callbacks(registry)
        # prometheus-client has these two, but omits them just when no descriptor is left.
        lazy.gauge("process_open_fds", "Number of open file descriptors.").read_from(
            _descriptors_used
        )
        lazy.gauge("process_max_fds", "Maximum number of open file descriptors.").read_from(
            _descriptors_limit
        )
        lazy.gauge("os_fd_used", "Number of open file descriptors.").read_from(_descriptors_used)
        lazy.gauge("os_fd_limit", "Limit on the number of open file descriptors.").read_from(
            _descriptors_limit
        )
        lazy.gauge("process_virtual_memory_max_bytes", "Virtual memory limit in bytes.").read_from(
            _address_space_max
        )
        lazy.counter(
            "process_network_receive_bytes_total",
            "Bytes received in this process's network namespace.",
        ).read_from(lambda: _network_bytes("InOctets"))
        lazy.counter(
            "process_network_transmit_bytes_total",
            "Bytes sent in this process's network namespace.",
        ).read_from(lambda: _network_bytes("OutOctets"))
        self.log_lines_dropped = lazy.counter(
            "kvshim_log_lines_dropped_total",
            "Log lines dropped because an output blocked or failed.",
        )
        self.loop_lag_seconds = TallyHistogram(
            "kvshim_loop_lag_seconds",
            "Event loop lag: how late a timer ran. Sampled more often under load.",
            buckets=PAUSE_SECONDS,
            registry=registry,
        )
        self.gc_pause_seconds = TallyHistogram(
            "kvshim_gc_pause_seconds",
            "Duration of garbage collection pauses.",
            buckets=PAUSE_SECONDS,
            registry=registry,
        )


class ScrapeMetrics:
    """Metrics of the metrics page itself, under the names of Go's client."""

    def __init__(self, registry: Registry) -> None:
        self._under_way = 0
        Callbacks(registry).gauge(
            "promhttp_metric_handler_requests_in_flight", "Number of scrapes in progress."
        ).read_from(lambda: self._under_way)
        family = TallyFamily(
            "promhttp_metric_handler_requests_total",
            "Number of scrapes, by HTTP status code.",
            ["code"],
            registry=registry,
        )
        self._made, self._failed, _ = (family.labels(code) for code in ("200", "500", "503"))

    @contextmanager
    def one(self) -> Iterator[None]:
        """Count one scrape. Any thread: two scrapes that end simultaneously may count as one."""
        self._under_way += 1
        try:
            yield
        except BaseException:
            self._failed.total += 1
            raise
        else:
            self._made.total += 1
        finally:
            self._under_way -= 1


def _network_bytes(name: str) -> float:
    """A counter of the process's network namespace; NaN if the system does not report it."""
    try:
        lines = Path("/proc/self/net/netstat").read_bytes().decode().splitlines()
        names, values = (line.split() for line in lines if line.startswith("IpExt:"))
        return float(values[names.index(name)])
    except OSError, ValueError:
        return math.nan


def _address_space_max() -> float:
    """The limit as an unsigned number, as in Go."""
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    return float((1 << 64) - 1 if limit == resource.RLIM_INFINITY else limit)


def _descriptors_used() -> float:
    """NaN on a system without /proc, and while no descriptor is left to count with."""
    try:
        return float(len(os.listdir("/proc/self/fd")))
    except OSError:
        return math.nan


def _descriptors_limit() -> float:
    return float(resource.getrlimit(resource.RLIMIT_NOFILE)[0])


class Sampler:
    """Samples the event loop's lag, and records the garbage collector's pauses.

    While the process is idle, the timer runs once a second, aligned with the loop's other timers.
    While it is busy, the timer runs a hundred times a second, so that short pauses under load are
    observed and the 99.9th percentile is meaningful.

    The garbage collector may run at any allocation, on any thread. So its
    callback only appends to a deque, and the timer does the counting.
    """

    def __init__(self, metrics: RuntimeMetrics, loop: asyncio.AbstractEventLoop) -> None:
        self._metrics = metrics
        self._loop = loop
        self._began = 0.0
        self._due = 0.0
        self._interval = 0.0
        self._cpu_seconds = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._collection_began = 0.0
        self._pauses: deque[float] = deque(maxlen=PAUSES_KEPT_MAX)

    def start(self) -> None:
        gc.callbacks.append(self._on_collection)
        self._cpu_seconds = time.process_time()
        self._arm(SAMPLE_INTERVAL_SECONDS)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            gc.callbacks.remove(self._on_collection)

    def _arm(self, interval: float) -> None:
        self._interval = interval
        self._began = self._loop.time()
        self._due = self._began + interval - self._began % interval
        self._timer = self._loop.call_at(self._due, self._sample)

    def _sample(self) -> None:
        now, cpu_seconds = self._loop.time(), time.process_time()
        self._observe(max(0.0, now - self._due), self._interval)
        while self._pauses:
            self._metrics.gc_pause_seconds.observe(self._pauses.popleft())
        busy = cpu_seconds - self._cpu_seconds > BUSY_SHARE * (now - self._began)
        self._cpu_seconds = cpu_seconds
        self._arm(BUSY_INTERVAL_SECONDS if busy else SAMPLE_INTERVAL_SECONDS)

    def _observe(self, lag: float, interval: float) -> None:
        """Also record the lag of the timers that should have run meanwhile. Otherwise the longest
        stalls would count the least.
        """
        for _ in range(SAMPLES_MISSED_MAX):
            self._metrics.loop_lag_seconds.observe(lag)
            lag -= interval
            if lag <= 0:
                return

    def _on_collection(self, phase: str, _info: Mapping[str, int]) -> None:
        if phase == "start":
            self._collection_began = time.perf_counter()
        else:
            self._pauses.append(time.perf_counter() - self._collection_began)
