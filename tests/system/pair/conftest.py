"""Fixtures for real pairs. A test here is `long`, unless it is marked `nightly`."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import permitted
from tests.system.pair.pair import Pair, shared_folder

TEST_SECONDS_MAX = 300.0
FormPair = Callable[..., Pair]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.timeout(TEST_SECONDS_MAX))
            if not item.get_closest_marker("nightly"):
                item.add_marker(pytest.mark.long)


@pytest.fixture(scope="session")
def cuttable_network() -> NetworkKind:
    """Proxies do not suffice: after some seconds, members dial each other's own ports."""
    if not permitted():
        pytest.skip("needs network namespaces")
    return NetworkKind.NAMESPACES


@pytest.fixture
def share() -> Iterator[Path]:
    with shared_folder() as folder:
        yield folder


@pytest.fixture
def form_pair(tmp_path: Path, share: Path, seed: int) -> Iterator[FormPair]:
    """Starts a pair whose tie-breaker is still off. Afterwards, a traceback in a log fails."""
    with ExitStack() as stack:

        def form(
            *flags: str,
            kind: type[Pair] = Pair,
            destination: Path | str = share,
            network: NetworkKind = NetworkKind.LOOPBACK,
            count: int = 2,
            prepare: Callable[[Member], None] = lambda _: None,
        ) -> Pair:
            pair = kind(tmp_path, destination, *flags, network=network, seed=seed, count=count)
            stack.enter_context(pair)
            for member in pair.members:
                prepare(member)
            pair.start()
            return pair

        yield form


@pytest.fixture
def pair(form_pair: FormPair) -> Pair:
    """Formed by flags, on `share`, and ready."""
    formed = form_pair()
    formed.turn_on()
    return formed
