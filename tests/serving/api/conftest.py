"""Servers and clients for the API tests.

One server serves the session, and each test has its own key prefix. A test that needs an empty
store, its own compactions or other flags starts a process of its own.
"""

import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient, WatchStream
from tests.support.postgres import find_programs

Launch = Callable[..., EtcdClient]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            # Tests of one file share servers, so parallel workers get complete files.
            item.add_marker(pytest.mark.xdist_group(item.path.name))
    match Kind(config.getoption("--datastore")):
        case Kind.KVSHIM:
            return
        case Kind.FRONT_END:
            marker, reason = "own_members", "front ends have no member API"
        case Kind.ETCD:
            marker, reason = "kvshim_only", "etcd behaves differently"
    for item in items:
        if item.get_closest_marker(marker):
            item.add_marker(pytest.mark.skip(reason=reason))


@pytest.fixture(scope="session")
def kind(pytestconfig: pytest.Config) -> Kind:
    kind = Kind(pytestconfig.getoption("--datastore"))
    if kind is Kind.FRONT_END and find_programs() is None:
        pytest.skip(NO_POSTGRES)
    return kind


@pytest.fixture(scope="session")
def server(kind: Kind, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Datastore]:
    """The shared server, with etcd's default flags."""
    with Datastore(kind, tmp_path_factory.mktemp("shared")) as store:
        yield store


@pytest.fixture(scope="session")
def etcd(server: Datastore) -> Iterator[EtcdClient]:
    """A client of the shared server."""
    client = EtcdClient(server.target)
    yield client
    client.close()


@pytest.fixture
def stream(etcd: EtcdClient) -> Iterator[WatchStream]:
    """A new Watch stream on the shared server."""
    with etcd.watch_stream() as stream:
        yield stream


@pytest.fixture
def _http(pytestconfig: pytest.Config) -> None:
    """For tests that use HTTP on the client port."""
    if pytestconfig.getoption("--transport") == "grpcio":
        pytest.skip("the grpcio transport serves no HTTP")


_numbers = itertools.count(1)


@pytest.fixture
def prefix() -> bytes:
    """A key prefix that no other test of this session uses."""
    return b"t%d/" % next(_numbers)


@pytest.fixture(scope="module")
def launch(kind: Kind, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Launch]:
    """Start a server with these flags. It stops when the module ends."""
    with ExitStack() as stack:

        def start(*flags: str) -> EtcdClient:
            store = stack.enter_context(Datastore(kind, tmp_path_factory.mktemp("own"), flags))
            return stack.enter_context(closing(EtcdClient(store.target)))

        yield start


@pytest.fixture
def fresh(launch: Launch) -> EtcdClient:
    """A client of an empty store: revision 1, no compaction, no lease, no alarm."""
    return launch()
