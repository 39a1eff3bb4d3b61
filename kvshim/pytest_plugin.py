"""The pytest fixtures `etcd` and `etcd_server`. pytest loads this module by its entry point.

Every pytest run in an environment with kvshim loads this module. So it imports nothing of kvshim
until a test uses a server, and it is outside `kvshim.testing`.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from kvshim.testing import Server


@pytest.fixture(scope="session")
def etcd_server() -> Iterator[Server]:
    """An etcd for the whole session. Each worker of pytest-xdist has its own."""
    from kvshim.testing import server

    with server() as etcd:
        yield etcd


@pytest.fixture
def etcd(etcd_server: Server) -> Iterator[Server]:
    """An etcd with an empty store: `endpoint`, `host`, `port`, `stop()`, `start()`."""
    etcd_server.clear()
    yield etcd_server
    etcd_server.check()
