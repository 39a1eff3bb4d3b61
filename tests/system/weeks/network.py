"""Two switches in the week's network namespace, and a namespace for each machine.

Faults hit only the members' switch. Clients and notifications use the other, so each member can
always be asked, as by the API server on its own machine.
"""

from __future__ import annotations

import itertools
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PEERS, CLIENTS = "10.65.0", "10.66.0"
OWN_HOST = f"{CLIENTS}.254"

_tables = itertools.count()


def run(*command: str | Path, lines: str = "") -> None:
    subprocess.run(command, input=lines, text=True, check=True)


def make_switches() -> None:
    lines = "link set lo up\n"
    for switch, subnet in (("peers", PEERS), ("clients", CLIENTS)):
        lines += f"link add {switch} up type bridge\naddress add {subnet}.254/24 dev {switch}\n"
        # Otherwise a bridge takes the lowest address of its ports, which changes with a new one.
        lines += f"link set {switch} address 02:00:00:00:00:01\n"
    run("ip", "-batch", "-", lines=lines)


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
        self.peer_host, self.client_host = f"{PEERS}.{number}", f"{CLIENTS}.{number}"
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

    def change_address(self) -> None:
        self._number += 10
        self.peer_host = f"{PEERS}.{self._number}"
        self._configure("address flush dev eth0")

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
        address = f"address add {self.peer_host}/24 dev eth0\nroute add default via {PEERS}.254\n"
        run(*self.enter, "ip", "-batch", "-", lines=f"{first}\n{address}")
