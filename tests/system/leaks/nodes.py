"""Real nodes that have every kind of port between them, and what they hold. Test's thread."""

import json
import os
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from unittest.mock import patch

from kvshim.logs import LogEvent
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, command
from tests.system.leaks import endings
from tests.system.leaks.wire import Http2, Port, expect, post, read_to_end, reset

PROBE = Path(__file__).parent / "probe"

CLIENTS = 16

CONNECTIONS_MAX = 8
"""Of the lonely node."""


class ProbedNode(Node):
    """A node with plain and TLS ports, and a probe inside."""

    def __init__(self, directory: Path, name: str, *flags: str) -> None:
        super().__init__(directory, name)
        self.client_tls, self.metrics_tls, self.peer_tls, self._probe = free_ports(4)
        clients = urls(self.client, self.client_tls)
        self.flags = (
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            f"--listen-metrics-urls={urls(self.metrics, self.metrics_tls)}",
            *flags,
        )

    def start(self, *command: str) -> None:
        path = os.pathsep.join(filter(None, (str(PROBE), os.environ.get("PYTHONPATH"))))
        with patch.dict(os.environ, PYTHONPATH=path, GARBAGE_PROBE=str(self._probe)):
            super().start(*command)

    def wait_until_ready(self) -> None:
        wait_until(lambda: LogEvent.READY in self.log.read_text(), 90, self.log.read_text)

    def probe(self, what: str) -> Counter[str]:
        """`objects` or `cycles`, as the probe's functions count them."""
        return Counter(json.loads(read_to_end(Port(self._probe).send(what.encode()))))

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def memory_mib(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition("RssAnon:")[2].split()[0]) / 1024


def urls(plain: int, tls: int) -> str:
    return f"http://127.0.0.1:{plain},https://127.0.0.1:{tls}"


@dataclass(frozen=True, slots=True)
class Kind:
    """One way to end, on one port. `repeat` takes the number of times."""

    name: str
    repeat: Callable[[int], None]
    at_limit: bool = False
    """Its port takes few connections, so that another kind's burst would have it refused."""

    @property
    def weight(self) -> int:
        """Cheap kinds are repeated more often: a TLS handshake costs as much as ten calls."""
        if "snapshot" in self.name or ("spare" in self.name and ": call" not in self.name):
            return 1
        return 2 if "TLS" in self.name and ": call" not in self.name else 8

    def repeat_under_load(self, count: int) -> None:
        """A spare closes its clients when its voter is silent for seconds. They connect again."""
        try:
            self.repeat(count)
        except EOFError, ConnectionError, ssl.SSLEOFError:
            if "at spare" not in self.name:
                raise
            self.repeat(count)


@dataclass(frozen=True, slots=True)
class Site:
    """A voter, its spare, and a node formed by flags, whose other members are all dead."""

    voter: ProbedNode
    spare: ProbedNode
    lonely: ProbedNode
    tls: ssl.SSLContext
    dials: Counter[str]
    """How often the dead members that still accept connections were dialled."""

    @property
    def nodes(self) -> tuple[ProbedNode, ...]:
        return self.voter, self.spare, self.lonely

    def ports(self) -> dict[str, Port]:
        voter, spare, lonely = self.nodes
        return {
            "client": Port(voter.client),
            "client TLS": Port(voter.client_tls, self.tls),
            "client at spare": Port(spare.client),
            "client TLS at spare": Port(spare.client_tls, self.tls),
            "metrics": Port(voter.metrics),
            "metrics TLS": Port(voter.metrics_tls, self.tls),
            "peer": Port(lonely.peer),
            "peer TLS": Port(voter.peer, tls_client()),
        }

    def kinds(self) -> Iterator[Kind]:
        client = {"HTTP": endings.HTTP, "gateway": endings.GATEWAY, "gRPC": endings.GRPC}
        served = {"client": client, "metrics": {"HTTP": endings.HTTP}, "peer": {"": endings.PEER}}
        for where, port in self.ports().items():
            few = not where.startswith("client")
            layers = {"TCP": endings.TCP, "TLS": endings.TLS if port.tls else {}}
            for layer, table in (layers | served[where.split()[0]]).items():
                for name, ending in table.items():
                    yield Kind(
                        f"{where}: {layer} {name}", partial(_connect, port, ending), at_limit=few
                    )
            if where in ("client", "client TLS at spare"):
                for name, call in endings.CALLS.items():
                    yield Kind(f"{where}: call {name}", partial(_call, port, call))
        for name, call in endings.WITHOUT_LEADER.items():
            yield Kind(
                f"no leader: {name}", partial(_call, Port(self.lonely.client), call), at_limit=True
            )
        for port in (Port(self.lonely.client), Port(self.lonely.client_tls, self.tls)):
            yield Kind("above the limit", partial(self._above_the_limit, port), at_limit=True)

    def end_in_every_way(self, count: int) -> int:
        """Repeat every kind `count` times its weight, many at once. Returns the sum."""
        kinds = sorted(self.kinds(), key=lambda kind: kind.name[::-1])  # mixes the ports
        with ThreadPoolExecutor(CLIENTS) as clients, ThreadPoolExecutor(1) as alone:
            runs = [
                (alone if k.at_limit else clients).submit(k.repeat_under_load, count * k.weight)
                for k in kinds
            ]
        for run in runs:
            run.result()
        return count * sum(kind.weight for kind in kinds)

    def kinds_with_authentication(self) -> Iterator[Kind]:
        """Enable authentication, which the other kinds cannot do with."""
        port = Port(self.voter.client)
        endings.enable_authentication(port)
        for name, call in endings.WITH_AUTHENTICATION.items():
            yield Kind(f"authentication: {name}", partial(_call, port, call))

    def _above_the_limit(self, port: Port, count: int) -> None:
        plain = Port(self.lonely.client)
        with ExitStack() as stack:
            held = [stack.enter_context(plain.tcp()) for _ in range(CONNECTIONS_MAX)]
            read_to_end(plain.send(endings.NOISE))
            for _ in range(count):
                read_to_end(port.send(endings.NOISE))
            for sock in held:  # the next kind needs a slot: wait until the node has freed them
                with suppress(OSError):
                    sock.shutdown(socket.SHUT_WR)
                read_to_end(sock)

    @contextmanager
    def timing_out(self, count: int) -> Iterator[int]:
        """Open silent connections to all ports, and yield their number. Waits for their end."""
        ports = list(self.ports().values()) * count
        silent = [sock for port in ports for sock in endings.fall_silent(port)]
        yield len(silent)
        for sock in silent:
            read_to_end(sock)


def _connect(port: Port, ending: Callable[[Port], object], count: int) -> None:
    for _ in range(count):
        ending(port)
    # The node accepts in order, so it has seen them all when it has answered one more.
    read_to_end(port.send(endings.NOISE))


def _call(port: Port, call: endings.Call, count: int) -> None:
    connection = Http2(port)
    with connection.sock:
        for _ in range(count):
            call(connection)
        endings.CALLS["no such method"](connection)  # the node has seen them all


def tls_client(files: Path | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if files is not None:
        context.load_cert_chain(files / "client.crt", files / "client.key")
    return context


@contextmanager
def running_site(directory: Path) -> Iterator[Site]:
    voter = ProbedNode(
        directory, "voter", "--client-tls", "--voters=1", "--standbys=0", "--bcrypt-cost=4"
    )
    spare = ProbedNode(directory, "spare", "--client-tls")
    lonely = ProbedNode(directory, "lonely", "--auto-tls", "--peer-auto-tls", "--max-learners=9")
    peers = urls(lonely.peer, lonely.peer_tls)
    lonely.flags += (f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}")
    lonely.flags += ("--strict-reconfig-check=false",)
    lonely.flags += (f"--max-client-connections={CONNECTIONS_MAX}",)
    with ExitStack() as stack:
        for node in (voter, spare, lonely):
            stack.callback(node.kill)
        voter.start()
        lonely.start()
        voter.wait_until_ready()
        spare.join(voter.join_line())
        endings.prepare(Port(voter.client))
        command("certs", "client", f"--into={directory}/client", f"--data-dir={voter.data}")
        lonely.wait_until_ready()
        dials: Counter[str] = Counter()
        members = [{"peerURLs": [url], "isLearner": True} for url in _dead_members(stack, dials)]
        members.append({"peerURLs": [f"http://127.0.0.1:{free_ports(1)[0]}"]})  # takes the quorum
        for member in members:
            request = post("/v3/cluster/member/add", json.dumps(member))
            expect(Port(lonely.client).send(request), b" 200 ").close()
        wait_until(lambda: LogEvent.QUORUM_LOST in lonely.log.read_text(), 40, lonely.log.read_text)
        spare.wait_until_ready()
        wait_until(lambda: LogEvent.CLIENT_CA_KNOWN in spare.log.read_text(), 90, spare.tail)
        yield Site(voter, spare, lonely, tls_client(directory / "client"), dials)


def _dead_members(stack: ExitStack, dials: Counter[str]) -> Iterator[str]:
    """URLs at which a connection is reset, closed, answered wrongly, or never answered."""

    def answer_wrongly(sock: socket.socket) -> None:
        sock.sendall(endings.NOISE)
        read_to_end(sock)

    ways = {"reset": reset, "closed": socket.socket.close, "noise": answer_wrongly}
    for scheme in ("http", "https"):
        for name, end in (ways | {"silent": read_to_end}).items():
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)  # ends `accept`
            arguments = (listener, end, dials, f"{scheme} {name}")
            threading.Thread(target=_accept, args=arguments, daemon=True).start()
            yield f"{scheme}://127.0.0.1:{listener.getsockname()[1]}"


def _accept(
    listener: socket.socket, end: Callable[[socket.socket], object], dials: Counter[str], name: str
) -> None:
    with suppress(OSError):
        while True:
            with listener.accept()[0] as sock, suppress(OSError):
                sock.recv(1 << 16)
                end(sock)
            dials[name] += 1
