"""Front ends as processes, on a PostgreSQL that each test has for itself."""

import itertools
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.databases import NO_POSTGRES
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.postgres import Postgres, find_programs

WITHOUT_PROCESSES = {"test_cache", "test_cache_cleanup", "test_moved_log", "test_set_aside"}


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents and item.path.stem not in WITHOUT_PROCESSES:
            item.add_marker(pytest.mark.long)


class FrontEnd(Datastore):
    """One front end's process, with a client."""

    @property
    def client(self) -> EtcdClient:
        """A new one, which has no failed connection to recover from."""
        return EtcdClient(self.target)

    @property
    def id(self) -> int:
        found: int = self.client.status().header.member_id
        return found


Start = Callable[..., FrontEnd]


@pytest.fixture
def postgres() -> Iterator[Postgres]:
    if find_programs() is None:
        pytest.skip(NO_POSTGRES)
    server = Postgres.from_template()
    yield server
    server.destroy()


@pytest.fixture
def start(postgres: Postgres, tmp_path: Path) -> Iterator[Start]:
    """Start a front end, by default on the test's database."""
    stack = ExitStack()
    numbers = itertools.count(1)

    def start_one(*flags: str, database: str = "") -> FrontEnd:
        name = f"front-{next(numbers)}"
        url = database or postgres.url()
        one = FrontEnd(Kind.FRONT_END, tmp_path / name, flags, name=name, database=url)
        stack.callback(one.close)
        one.start()
        return one

    with stack:
        yield start_one


def is_written(end: FrontEnd, key: bytes, value: bytes) -> bool:
    """Write until it succeeds: requests on their way to a dead writer may get no answer."""
    request = pb.PutRequest(key=key, value=value)
    try:
        end.client.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=0.5)
    except grpc.RpcError:
        return False
    return True
