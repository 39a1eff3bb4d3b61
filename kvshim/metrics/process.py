"""Puts a node's instruments into prometheus-client's registry, beside its collectors.

The library takes 3 MiB, so the first scrape loads it. That can fail, as during a shortage of
descriptors or an upgrade, and must leave nothing behind. Any thread but the event loop.
"""

import importlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvshim.base.lazy import LazyModule
from kvshim.metrics.families import Family, Registry, Sample

if TYPE_CHECKING:
    import prometheus_client
else:
    prometheus_client = LazyModule("prometheus_client")


class LibraryNotLoaded(Exception):
    """prometheus-client cannot be loaded now. The message is one line, without paths."""


@dataclass(eq=False, slots=True)
class _InstrumentCollector:
    instruments: Registry

    def collect(self) -> Iterator[prometheus_client.Metric]:
        for family in self.instruments.collect():
            metric = prometheus_client.Metric(family.name, family.documentation, family.type)
            for name, labels, value in family.samples:
                metric.add_sample(name, dict(labels), value)
            yield metric


class LibraryRegistry:
    """All that a scrape shows: the node's instruments, and the metrics of its process."""

    def __init__(self, instruments: Registry) -> None:
        self._instruments = instruments
        self._registry: prometheus_client.CollectorRegistry | None = None
        self._has_failed = False

    def collect(self) -> list[Family]:
        """An instrument replaces the library's metric of its name. Raises `LibraryNotLoaded`."""
        registry = self._registry or self._load()
        return [*{family.name: family for family in map(_family, registry.collect())}.values()]

    def _load(self) -> prometheus_client.CollectorRegistry:
        try:
            if self._has_failed:
                importlib.invalidate_caches()  # Python remembers a folder that it could not read
            registry = prometheus_client.CollectorRegistry()
        except Exception as error:  # a half-written module can raise anything
            self._has_failed = True
            cause = type(error).__name__
            raise LibraryNotLoaded(f"prometheus-client cannot be loaded ({cause})") from error
        process = prometheus_client.ProcessCollector(registry=registry)
        prometheus_client.PlatformCollector(registry=registry)
        prometheus_client.GCCollector(registry=registry)
        registry.register(_InstrumentCollector(self._instruments))
        # This collector reads the boot time once, and stays empty if it could not. One that works
        # is kept: the boot time moves when the clock is set, which would look like a restart.
        if list(process.collect()):
            self._registry = registry
        return registry


def _family(metric: prometheus_client.Metric) -> Family:
    """The library names its counters without `_total`; the page names them like their samples."""
    samples = [Sample(each.name, each.labels, each.value) for each in metric.samples]
    name = samples[0].name if samples and metric.type == "counter" else metric.name
    return Family(name, metric.documentation, metric.type, samples)
