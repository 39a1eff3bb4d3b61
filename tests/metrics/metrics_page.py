"""The rows of docs/metrics.md, made from the metrics themselves.

`python -m tests.metrics.metrics_page` rewrites them; `test_metrics` fails when they are out of
date. A new metric needs a row that begins with its name, in the section where it belongs.
"""

import re
from pathlib import Path

from kvshim.base.errors import Code
from kvshim.config.model import MetricsLevel
from kvshim.metrics.calls import CallKind, MethodMetrics
from kvshim.metrics.instruments import CallbackFamily
from kvshim.metrics.registry import Metrics

PAGE = Path(__file__).parents[2] / "docs" / "metrics.md"
_ROW = re.compile(r"^\| `(\w+)` \|.*$", re.MULTILINE)


def rendered(page: str) -> str:
    """The page with every row generated again."""
    rows = {}
    for family in full_metrics().library.collect():
        found = dict.fromkeys(label for sample in family.samples for label in sample.labels)
        labels = ", ".join(label for label in found if label != "le")
        cells = (f"`{family.name}`", family.type, labels, family.documentation)
        rows[family.name] = f"| {' | '.join(cells)} |".replace("|  |", "| |")
    return _ROW.sub(lambda row: rows.get(row[1], row[0]), page)


def full_metrics() -> Metrics:
    """Every metric with one value, whatever its labels."""
    metrics = Metrics(MetricsLevel.EXTENSIVE)
    for callback in callbacks(metrics):
        named = tuple("x" for _ in callback.labels)
        callback.read_all_from(lambda named=named: {named: 1})
    metrics.server.identify("3.7.3", 0xCAFE)
    metrics.server.set_cluster_version("3.7")
    metrics.server.show_features({("FastLeaseKeepAlive", "BETA"): True})
    metrics.health.check_passed("readyz", "linearizable_read")
    metrics.apply.command_applied("put", 0.1, True)
    metrics.peers.disconnected.labels("a", "b").total += 1
    metrics.peers.round_trip_seconds.labels("a").observe(0.1)
    metrics.peer_snapshots.send_seconds.labels("a").observe(0.1)
    metrics.peer_snapshots.receive_seconds.labels("a").observe(0.1)
    calls = method(metrics)
    calls.call_started("3.7")
    calls.call_ended(Code.OK, 0.1)
    return metrics


def callbacks(metrics: Metrics) -> list[CallbackFamily]:
    groups = [group for group in vars(metrics).values() if hasattr(group, "__dict__")]
    return [
        item
        for group in groups
        for item in vars(group).values()
        if isinstance(item, CallbackFamily)
    ]


def method(metrics: Metrics) -> MethodMetrics:
    return metrics.calls.method(CallKind.UNARY, "/etcdserverpb.KV/Range")


if __name__ == "__main__":
    PAGE.write_text(rendered(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
