"""Plain histograms are scraped like the metrics library's own, except that bounds are written as in
Go.
"""

import re

import pytest
from prometheus_client import (
    CollectorRegistry,
    GCCollector,
    Histogram,
    PlatformCollector,
    ProcessCollector,
    generate_latest,
)

from kvshim.metrics.exposition import render
from kvshim.metrics.families import Registry
from kvshim.metrics.instruments import BATCH_SIZES, PAUSE_SECONDS
from kvshim.metrics.registry import Metrics
from kvshim.metrics.tally import TallyHistogram


def test_plain_histogram_is_scraped_like_the_librarys():
    values = [0, 0.0005, 0.00051, 0.02, 1, 1.5, 2, 4096, 4096.1, 1e9]
    for buckets in (BATCH_SIZES, PAUSE_SECONDS):
        ours, theirs = Registry(), CollectorRegistry()
        mine = TallyHistogram("some_seconds", "Some text.", buckets, registry=ours)
        library = Histogram("some_seconds", "Some text.", buckets=buckets, registry=theirs)
        assert samples(render(ours.collect())) == samples(page_of(theirs))
        for value in values:
            mine.observe(value)
            library.observe(value)
        assert samples(render(ours.collect())) == samples(page_of(theirs))


def test_process_metrics_are_those_of_the_library():
    theirs = CollectorRegistry()
    for collector in (ProcessCollector, PlatformCollector, GCCollector):
        collector(registry=theirs)
    ours = Metrics()
    page = ours.render().decode()
    for line in generate_latest(theirs).decode().splitlines():
        assert not line.startswith("#") or f"{line}\n" in page
    shown = [sample for family in ours.library.collect() for sample in family.samples]
    for family in theirs.collect():
        for name, labels, value, *_ in family.samples:
            (found,) = (each.value for each in shown if (each.name, each.labels) == (name, labels))
            is_steady = name in ("python_info", "process_start_time_seconds", "process_max_fds")
            assert found == pytest.approx(value, abs=1 if is_steady else 1000 + value / 2), name


def samples(page: bytes) -> list[tuple[bytes, object]]:
    """The lines of a page, with each value as a number."""
    lines = (line.rpartition(b" ") for line in page.splitlines())
    return [(head, last if head.startswith(b"#") else float(last)) for head, _, last in lines]


def page_of(registry: CollectorRegistry) -> bytes:
    """The metrics page without creation times, which a server does not show."""
    lines = generate_latest(registry).splitlines(keepends=True)
    shown = b"".join(line for line in lines if b"_created" not in line)
    return re.sub(rb'le="(\d+)\.0"', rb'le="\1"', shown)
