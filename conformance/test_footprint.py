"""The measurements under Kubernetes work, at a small size. No test here judges a figure."""

from pathlib import Path

import pytest

from bench import load, paced
from bench.footprint.stores import running
from bench.goals import shown
from bench.load import LoadError
from bench.measure import cost, day, kubernetes, progress, upkeep, waits
from bench.scale import Scale
from bench.trial import Contender
from tests.support.datastore import Kind

SMALL = Scale(
    settle_seconds=0,
    compact_seconds=3,
    kube_nodes=2,
    kube_pods=15,
    kube_rest_seconds=2,
    kube_idle_seconds=6,
    burst_after_seconds=2,
    progress_nodes=2,
    progress_pods=15,
    read_seconds=1,
    applied_objects=6,
    listed_keys=1000,
    key_lists=100,
    renewals=2000,
    day_objects=500,
    day_cycles=2,
    day_live_seconds=30,
    large_objects=1000,
    quiet_seconds=0.5,
)


@pytest.fixture
def contender(datastore_kind: Kind) -> Contender:
    return Contender(datastore_kind.value, datastore_kind, datastore_kind.binary)


@pytest.mark.timeout(300)
def test_paced_client_loads_three_members_and_checks_responses(
    contender: Contender, tmp_path: Path
) -> None:
    load.build()
    with running(contender, 3, tmp_path) as store:
        figures = paced.serve(store, 2, 1)
        served = store.requests()
        with pytest.raises(LoadError, match=r"guard on revision 0 of \S+ failed"):
            paced.serve(store, 2, 1)

    assert all(value > 0 for value in figures.values())
    assert served["Txn"] > served["events"] > 100


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(900)
def test_control_plane_gives_every_figure(contender: Contender, tmp_path: Path) -> None:
    (three,) = kubernetes.three(SMALL, [contender], tmp_path / "three")
    (burst,) = kubernetes.burst(SMALL, [contender], tmp_path / "burst")
    (one,) = kubernetes.one(SMALL, [contender], tmp_path / "one")

    figures = three.figures | burst.figures | one.figures
    assert list(figures) == [figure.name for figure in shown(["kube3", "burst", "kube1"])]
    assert all(value > 0 for value in figures.values())


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(900)
def test_day_and_upkeep_give_every_figure(contender: Contender, tmp_path: Path) -> None:
    load.build()
    (whole,) = day.day(SMALL, [contender], tmp_path / "day")
    (single,) = upkeep.upkeep(SMALL, [contender], tmp_path / "upkeep")

    figures = whole.figures | single.figures
    assert set(figures) >= {figure.name for figure in shown(["day", "upkeep"])}
    assert figures["day_cpu_minutes"] > 0


@pytest.mark.timeout(300)
def test_keys_only_lists_and_renewals_give_every_figure(
    contender: Contender, tmp_path: Path
) -> None:
    load.build()
    (outcome,) = cost.cpu(SMALL, [contender], tmp_path)

    assert list(outcome.figures) == [figure.name for figure in shown(["cpu"])]
    assert all(value > 0 for value in outcome.figures.values())


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(1800)
def test_reads_and_kubectl_apply_give_every_figure(contender: Contender, tmp_path: Path) -> None:
    (outcome,) = waits.waits(SMALL, [contender], tmp_path)

    assert list(outcome.figures) == [figure.name for figure in shown(["waits"])]
    assert all(value > 0 for value in outcome.figures.values())


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(1800)
def test_price_of_early_progress_gives_every_figure(tmp_path: Path) -> None:
    (outcome,) = progress.progress(
        SMALL, [Contender("kvshim", Kind.KVSHIM, Kind.KVSHIM.binary)], tmp_path
    )

    assert list(outcome.figures) == [figure.name for figure in shown(["progress"])]
    assert all(value > 0 for value in outcome.figures.values())
