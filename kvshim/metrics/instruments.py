"""Metrics that are read at each scrape, and etcd's bucket layouts.

A `Callback` costs nothing between scrapes: the lower packages keep plain integers and know nothing
of metrics. Its function runs on the thread that renders the page. It must be cheap, must not block,
and must be safe on any thread.
"""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum

from kvshim.metrics.families import Family, Registry, Sample


def exponential(start: float, factor: float, count: int) -> tuple[float, ...]:
    """Upper bounds of `count` buckets; each is `factor` times the previous one."""
    return tuple(start * factor**step for step in range(count))


DISK_SECONDS = exponential(0.001, 2, 14)
"""1 ms to 8.192 s: etcd's layout for everything that waits for a disk."""

APPLY_SECONDS = exponential(0.0001, 2, 20)
"""0.1 ms to 52.4 s: etcd's layout for work in memory."""

BATCH_SIZES = exponential(1, 2, 13)
PAUSE_SECONDS = tuple(sorted((*exponential(0.0005, 2, 14), 0.02)))
"""0.5 ms to 4.096 s, and the goal, 20 ms: pauses of the event loop and the garbage collector."""


class CallbackKind(Enum):
    GAUGE = "gauge"
    COUNTER = "counter"


Values = Mapping[tuple[str, ...], float]
"""Numbers by the values of their labels."""


class CallbackFamily:
    """Numbers with labels, read at each scrape. Without a function, the metric is not shown."""

    def __init__(
        self,
        registry: Registry,
        kind: CallbackKind,
        name: str,
        documentation: str,
        labels: Sequence[str] = (),
    ) -> None:
        self.name = name
        self._kind = kind
        self._documentation = documentation
        self.labels = tuple(labels)
        self._values: Callable[[], Values] | None = None
        registry.register(name, self)

    @property
    def is_wired(self) -> bool:
        return self._values is not None

    def read_all_from(self, function: Callable[[], Values]) -> None:
        """Read the values from `function`. A later call replaces it."""
        self._values = function

    def show(self, values: Values) -> None:
        """Show these values from now on."""
        self._values = lambda: values

    def collect(self) -> Family:
        values = {} if self._values is None else self._values()
        samples = [
            Sample(self.name, dict(zip(self.labels, named, strict=True)), value)
            for named, value in values.items()
        ]
        return Family(self.name, self._documentation, self._kind.value, samples)


class Callback(CallbackFamily):
    """One number without labels, read at each scrape."""

    def read_from(self, function: Callable[[], float]) -> None:
        """Read the value from `function`. A later call replaces it."""
        self.read_all_from(lambda: {(): function()})


class Callbacks:
    """Creates the callbacks of one group on one registry."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry

    def gauge(self, name: str, documentation: str) -> Callback:
        return Callback(self._registry, CallbackKind.GAUGE, name, documentation)

    def counter(self, name: str, documentation: str) -> Callback:
        return Callback(self._registry, CallbackKind.COUNTER, name, documentation)

    def gauges(self, name: str, documentation: str, labels: Sequence[str]) -> CallbackFamily:
        """A gauge with labels."""
        return CallbackFamily(self._registry, CallbackKind.GAUGE, name, documentation, labels)

    def counters(self, name: str, documentation: str, labels: Sequence[str]) -> CallbackFamily:
        """A counter with labels."""
        return CallbackFamily(self._registry, CallbackKind.COUNTER, name, documentation, labels)
