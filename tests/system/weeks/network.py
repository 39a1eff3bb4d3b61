"""Two switches in the week's network namespace, and a namespace for each machine.

Faults hit only the members' switch. Clients and notifications use the other, so each member can
always be asked, as by the API server on its own machine. Under `ipv6` the members' switch and the
default route have no IPv4. A process has one network, so its state is the module's.
"""

import itertools
import os
import subprocess
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.names import NameServer
from tests.system.weeks.setups import Variant

CLIENTS = "10.66.0"
OWN_HOST = f"{CLIENTS}.254"
DOMAIN = "week.test"
SERVICES = f"services.{DOMAIN}"
EVERYTHING = "ether type { ip, ip6, arp }"
ALL_BUT_NEIGHBOURS = "meta l4proto { tcp, udp }"

name_servers: list[NameServer] = []
_records = {SERVICES: OWN_HOST}
_variants: set[Variant] = set()
_tables = itertools.count()


def run(*command: str | Path, lines: str = "") -> None:
    subprocess.run(command, input=lines, text=True, check=True)


def make_switches(memory: Path, variants: Collection[Variant]) -> None:
    _variants.update(variants)
    lines = "link set lo up\n"
    for switch, host in (("peers", _peer_address(254)), ("clients", OWN_HOST)):
        lines += f"link add {switch} up type bridge mcast_snooping 0\n{_adding(host, switch)}"
        # Otherwise a bridge takes the lowest address of its ports, which changes with a new one.
        lines += f"link set {switch} address 02:00:00:00:00:01\n"
    run("ip", "-batch", "-", lines=lines)
    if Variant.DNS in variants:
        _start_name_servers(memory)


def _peer_address(number: int) -> str:
    return f"fd65::{number}" if Variant.IPV6 in _variants else f"10.65.0.{number}"


def _adding(host: str, device: str) -> str:
    return f"address add {host}/{'64 nodad' if ':' in host else 24} dev {device}\n"


def _start_name_servers(memory: Path) -> None:
    """libc asks them with its default timeouts."""
    assert os.getpid() <= 10, "the files in /etc are replaced only in a week's own namespaces"
    for host in (f"{CLIENTS}.252", f"{CLIENTS}.253"):
        run("ip", "-batch", "-", lines=_adding(host, "clients"))
        name_servers.append(NameServer(host, _records))
    for name, text in (
        ("resolv.conf", "".join(f"nameserver {each.host}\n" for each in name_servers)),
        ("nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
    ):
        (memory / name).write_text(text)
        run("mount", "--bind", memory / name, f"/etc/{name}")


def service_host() -> str:
    """The host by which nodes reach a service that listens at `OWN_HOST`."""
    return SERVICES if Variant.DNS in _variants else OWN_HOST


@contextmanager
def silent(*servers: NameServer) -> Iterator[None]:
    for server in servers:
        server.is_silent = True
    yield
    for server in servers:
        server.is_silent = False


@contextmanager
def dropping(*matches: str) -> Iterator[None]:
    """Drop the packets between members that fit one of these matches of nftables."""
    table = f"table bridge fault{next(_tables)}"
    rules = "".join(f"{match} drop; " for match in matches)
    run("nft", f"{table} {{ chain c {{ type filter hook forward priority 0; {rules}}}; }}")
    yield
    run("nft", f"delete {table}")


class Link:
    """A machine's namespace. `enter` is the prefix of a command that runs in it."""

    def __init__(self, file: Path, number: int) -> None:
        self.enter = ("nsenter", f"--net={file}")
        self.port = f"peers{number}"
        self.client_host = f"{CLIENTS}.{number}"
        self._name = f"{file.parent.name}.{DOMAIN}"
        self._number = number
        file.touch()
        run("unshare", f"--net={file}", "true")
        outside, inside = "", "link set lo up\n"
        for switch, device in (("peers", "eth0"), ("clients", "eth1")):
            outside += f"link add {switch}{number} up master {switch} type veth"
            outside += f" peer name {device} netns {file}\n"
            inside += f"link set {device} gso_max_segs 1 up\n"
        run("ip", "-batch", "-", lines=outside)
        self._configure(f"{inside}address add {self.client_host}/24 dev eth1")
        self.update_record()

    @property
    def peer_address(self) -> str:
        """As in a URL."""
        address = _peer_address(self._number)
        return f"[{address}]" if ":" in address else address

    @property
    def peer_host(self) -> str:
        return self._name if Variant.DNS in _variants else self.peer_address

    def change_address(self) -> None:
        self._number += 10
        self._configure("address flush dev eth0 scope global")

    def update_record(self) -> None:
        _records[self._name] = _peer_address(self._number)

    @contextmanager
    def limited(self, rate: str) -> Iterator[None]:
        ends = (((), self.port), (self.enter, "eth0"))
        for enter, device in ends:
            line = f"qdisc add dev {device} root tbf rate {rate} burst 4k limit 48k"
            run(*enter, "tc", *line.split())
        yield
        for enter, device in ends:
            run(*enter, "tc", "qdisc", "delete", "dev", device, "root")

    def _configure(self, first: str) -> None:
        address = _adding(_peer_address(self._number), "eth0")
        address += f"route replace default via {_peer_address(254)}\n"
        run(*self.enter, "ip", "-batch", "-", lines=f"{first}\n{address}")
