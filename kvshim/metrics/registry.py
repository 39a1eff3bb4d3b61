"""All metrics of one node, and the page that Prometheus reads.

A node creates one `Metrics` at its start and hands it to the components that count.
`docs/metrics.md` lists every name, and a test keeps both equal.
"""

from kvshim.config.model import MetricsLevel
from kvshim.metrics.calls import CallMetrics
from kvshim.metrics.exposition import render
from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import CallbackFamily
from kvshim.metrics.peers import PeerMetrics, PeerSnapshotMetrics
from kvshim.metrics.process import LibraryNotLoaded, LibraryRegistry
from kvshim.metrics.runtime import RuntimeMetrics, ScrapeMetrics
from kvshim.metrics.server import ApplyMetrics, HealthMetrics, ServerMetrics
from kvshim.metrics.storage import (
    BackupMetrics,
    CompactionMetrics,
    DiskMetrics,
    LeaseMetrics,
    MvccMetrics,
    WatchMetrics,
)

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


class Metrics:
    """All metrics, by group. Any thread may increment them."""

    def __init__(self, level: MetricsLevel = MetricsLevel.BASIC) -> None:
        self.registry = Registry()
        self.library = LibraryRegistry(self.registry)
        self.server = ServerMetrics(self.registry)
        self.apply = ApplyMetrics(self.registry)
        self.disk = DiskMetrics(self.registry)
        self.backup = BackupMetrics(self.registry)
        self.mvcc = MvccMetrics(self.registry)
        self.compaction = CompactionMetrics(self.registry)
        self.watch = WatchMetrics(self.registry)
        self.lease = LeaseMetrics(self.registry)
        self.calls = CallMetrics(self.registry, level)
        self.peers = PeerMetrics(self.registry)
        self.peer_snapshots = PeerSnapshotMetrics(self.registry)
        self.health = HealthMetrics(self.registry)
        self.runtime = RuntimeMetrics(self.registry)
        self.scrapes = ScrapeMetrics(self.registry)

    def render(self) -> bytes:
        """The page in Prometheus' text format. Takes milliseconds, too long for the event loop."""
        with self.scrapes.one():
            try:
                return render(self.library.collect())
            except LibraryNotLoaded as error:
                comment = f"# Some process and Python metrics are missing: {error}\n"
                return comment.encode() + render(self.registry.collect())

    def unwired(self) -> list[str]:
        """Return the names of metrics that have no source. A fully built node has none."""
        groups = [group for group in vars(self).values() if hasattr(group, "__dict__")]
        members = [member for group in groups for member in vars(group).values()]
        return [m.name for m in members if isinstance(m, CallbackFamily) and not m.is_wired]
