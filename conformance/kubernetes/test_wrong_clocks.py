"""An API server over TLS, on three members that boot in 1970."""

from contextlib import ExitStack
from pathlib import Path

from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.client import ApiError
from conformance.kubernetes.objects import namespace_object
from kvshim.logs import LogEvent
from tests.support.clocks import TO_1970, ClockedNode, needs_gcc
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import TlsNode, wait_on_nodes

NAMESPACES = "/api/v1/namespaces"
RECONNECT_SECONDS_MAX = 180
"""gRPC waits up to two minutes between attempts."""


class ClockedTlsNode(ClockedNode, TlsNode):
    """A node with --client-tls and a clock of its own."""


@needs_gcc
def test_apiserver_resumes_without_a_restart_once_the_clocks_are_right(tmp_path: Path) -> None:
    first, *others = nodes = [ClockedTlsNode(tmp_path, name) for name in ("one", "two", "three")]
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.kill)
        first.start()
        wait_on_nodes(first.status, first.tail)
        for node in others:
            node.join(first.join_line())
            wait_on_nodes(node.status, node.tail)
        wait_on_nodes(lambda: first.roles()["voter"] == 3, first.tail)
        _, said = first.make_client_certificate(tmp_path / "kvshim")
        flags = [line.strip() for line in said.splitlines() if line.startswith("  --etcd-")]
        apiserver = ApiServer(Endpoints(""), tmp_path, flags)
        stack.callback(apiserver.kill)
        apiserver.start()
        with apiserver.client() as client:
            client.create(NAMESPACES, namespace_object("before"))

        for node in nodes:
            node.kill()
            node.log.unlink()
        for node in nodes:
            node.shift_clock(TO_1970)
            node.start()
        # The members have a quorum, but the client's certificate is not valid yet.
        wait_on_nodes(lambda: first.codes() == ["clock-wrong"] * 3, first.tail)
        wait_on_nodes(lambda: LogEvent.CONNECTION_REJECTED in first.log.read_text(), first.tail)
        for node in nodes:
            node.shift_clock(0)

        def reads() -> object:
            with apiserver.client() as client:
                return client.get(f"{NAMESPACES}/before")

        apiserver.wait_ready(RECONNECT_SECONDS_MAX)
        wait_until(reads, RECONNECT_SECONDS_MAX, apiserver.tail, ignoring=(OSError, ApiError))
        with apiserver.client() as client:
            client.create(NAMESPACES, namespace_object("after"))
