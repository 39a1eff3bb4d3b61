"""Options for the duration of the cluster tests.

`pytest tests/system/cluster --cluster-seconds 600` is the long form. `KVSHIM_CLUSTER_SECONDS` does
the same.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.datastore import Kind
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import permitted

SHORT_SECONDS = 8.0
SETUP_SECONDS_MAX = 150.0
QUICK_FILES = {"test_forming.py", "test_history_checker.py"}
"""The cluster tests in `make test`. The others are long."""
FormCluster = Callable[..., Cluster]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cluster-seconds", type=float, help="how long each story's trouble goes on")
    parser.addoption(
        "--cluster-network",
        choices=["namespaces", "proxies"],
        help="what joins members whose network is hurt; namespaces, where they are permitted",
    )


def _seconds(config: pytest.Config) -> float:
    # In `pytest tests`, this file is loaded too late for its option to exist.
    asked = config.getoption("--cluster-seconds", None)
    return float(asked or os.environ.get("KVSHIM_CLUSTER_SECONDS") or SHORT_SECONDS)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            if item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(_seconds(config) + SETUP_SECONDS_MAX))
            if item.path.name not in QUICK_FILES:
                item.add_marker(pytest.mark.long)


@pytest.fixture
def trouble_seconds(pytestconfig: pytest.Config) -> float:
    return _seconds(pytestconfig)


@pytest.fixture(scope="session")
def cuttable_network(pytestconfig: pytest.Config) -> NetworkKind:
    """The best network that can be cut here: namespaces if they are permitted."""
    asked = pytestconfig.getoption("--cluster-network", None) or os.environ.get(
        "KVSHIM_CLUSTER_NETWORK"
    )
    if asked is not None:
        return NetworkKind[asked.upper()]
    return NetworkKind.NAMESPACES if permitted() else NetworkKind.PROXIES


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def form(tmp_path: Path, pytestconfig: pytest.Config, seed: int) -> Iterator[FormCluster]:
    """Makes clusters with a leader, and ends them after the test."""
    formed: list[Cluster] = []
    kind = Kind(pytestconfig.getoption("--datastore"))

    def make(
        count: int = 3,
        *flags: str,
        network: NetworkKind = NetworkKind.LOOPBACK,
        prepare: Callable[[Member], None] = lambda _: None,
    ) -> Cluster:
        directory = tmp_path / f"cluster-{len(formed)}"
        cluster = Cluster(count, directory, *flags, kind=kind, network=network, seed=seed)
        formed.append(cluster)
        for member in cluster.members:
            prepare(member)
        cluster.start()
        return cluster

    yield make
    with ExitStack() as closing:
        for cluster in formed:
            closing.callback(cluster.close)
