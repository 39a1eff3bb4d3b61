"""Prometheus' data model: families of samples, and the registry that collects them at a scrape."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple, Protocol


class Sample(NamedTuple):
    """One line of the page."""

    name: str
    labels: Mapping[str, str]
    value: float


class Family(NamedTuple):
    """One metric. `type` is counter, gauge or histogram. Without samples, it is not shown."""

    name: str
    documentation: str
    type: str
    samples: list[Sample]


class Collector(Protocol):
    """The source of one metric."""

    def collect(self) -> Family:
        """Called at each scrape, on any thread."""
        ...


class Registry:
    """All metrics of a node, by name. They are registered before the first scrape."""

    def __init__(self) -> None:
        self.collectors: dict[str, Collector] = {}

    def register(self, name: str, collector: Collector) -> None:
        """Raises `ValueError` if the name is taken."""
        if name in self.collectors:
            raise ValueError(f"Duplicated metric: {name}")
        self.collectors[name] = collector

    def collect(self) -> Iterator[Family]:
        """The current values of all metrics."""
        return (collector.collect() for collector in self.collectors.values())

    def get_sample_value(self, name: str, labels: Mapping[str, str] | None = None) -> float | None:
        """The current value of one series; None if it is not shown."""
        samples = (sample for family in self.collect() for sample in family.samples)
        return next((s.value for s in samples if (s.name, s.labels) == (name, labels or {})), None)
