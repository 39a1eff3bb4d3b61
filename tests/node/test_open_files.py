"""The node raises its limit of open files, and reserves some for itself."""

import asyncio
import errno
import os
import resource
import socket
from contextlib import ExitStack, closing
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.node.open_files import LoopFailures
from tests.node.limited_nodes import limited, page, takes_a_put
from tests.serving.api.tls import TlsClient, TlsDatastore
from tests.serving.api.users import add_root, auth
from tests.support.authority import Authority
from tests.support.datastore import Kind
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

FILES = 128


def test_soft_limit_of_open_files_is_raised(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    store = limited(tmp_path, f"{FILES}:{hard}")
    try:
        (line,) = (x for x in page(store, "/metrics").splitlines() if x.startswith("os_fd_limit "))
        assert float(line.split()[1]) == hard
    finally:
        store.stop()


def test_open_files_are_reserved_for_the_node(tmp_path: Path) -> None:
    store = limited(tmp_path, f"{FILES}:{FILES}")
    try:
        with ExitStack() as clients:
            for _ in range(2 * FILES):
                client = clients.enter_context(
                    socket.create_connection(("127.0.0.1", store.client_port))
                )
                client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0")
            assert '"health":"true"' in page(store, "/health")
        wait_until(lambda: takes_a_put(store))
        assert "Traceback" not in store.log.read_text()
    finally:
        store.stop()


async def test_connections_that_cannot_be_accepted_log_one_line_a_minute() -> None:
    told: list[tuple[str, dict[str, object]]] = []

    class Log:
        def error(self, event: str, **fields: object) -> None:
            told.append((event, fields))

    loop = asyncio.get_running_loop()
    loop.set_exception_handler(LoopFailures(Log()))  # type: ignore[arg-type]
    for _ in range(100):
        error = OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        loop.call_exception_handler({"message": "socket.accept()", "exception": error})
    assert told == [(LogEvent.ACCEPT_FAILED, {"reason": "Too many open files"})]


def test_certificate_names_its_user_again_once_descriptors_are_free(tmp_path):
    """Reading a certificate takes a pipe. The name is read at a connection's first need of it."""
    (port,) = free_ports(1)
    store = TlsDatastore(
        Kind.KVSHIM, tmp_path / "server", authority=Authority(tmp_path), secure_port=port
    )
    with (
        store,
        closing(EtcdClient(store.target)) as plain,
        closing(TlsClient(store, "root")) as root,
    ):
        add_root(plain)
        root.put(b"a", b"1")
        auth(plain, "Enable")
        limits = resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE, (0, limits[1]))
        with pytest.raises(grpc.RpcError):
            root.put(b"a", b"2")
        resource.prlimit(store.process.pid, resource.RLIMIT_NOFILE, limits)
        root.put(b"a", b"3")
