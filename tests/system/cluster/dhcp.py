"""Machines that detect their addresses, each in a network namespace."""

import os
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from tests.support.previous_versions import Previous
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.system.cluster.joined_nodes import wait_on_nodes
from tests.system.cluster.namespaces import ip, permitted

SECONDS_MAX = 60


class Machine(Server):
    """A node with default flags, on a machine with one network interface."""

    def __init__(self, directory: Path, name: str, space: str) -> None:
        super().__init__(directory / f"{name}.log")
        self.name, self.space, self.host = name, space, ""
        self.data = directory / name
        self.flags = [f"--name={name}", f"--data-dir={self.data}"]
        self.version: Previous | None = None

    def lose_address(self) -> None:
        ip("-n", self.space, "address", "flush", "dev", "eth0")

    def lease(self, number: int) -> None:
        self.lose_address()
        self.host = f"10.9.0.{number}"
        ip("-n", self.space, "address", "add", f"{self.host}/24", "dev", "eth0")
        ip("-n", self.space, "route", "replace", "default", "via", "10.9.0.254")

    def start(self, *arguments: str) -> None:
        program = self.version.program if self.version else [KVSHIM]
        environment = self.version.environment if self.version else {}
        self.spawn(
            ["ip", "netns", "exec", self.space, *program, *arguments, *self.flags], environment
        )

    def stop(self) -> None:
        self.stop_cleanly(SECONDS_MAX)

    def command(self, *arguments: str) -> str:
        """Run a command on this machine: some connect to the other members."""
        line = ["ip", "netns", "exec", self.space, KVSHIM, *arguments, f"--data-dir={self.data}"]
        return subprocess.check_output(line, text=True, timeout=SECONDS_MAX)

    def join(self, voter: Machine, *options: str) -> None:
        """Join, and from now on start with the flags that `kvshim join` prints."""
        voter.wait(lambda status: status["can_write"])
        line = voter.command("add-node", *options)
        self.start(*shlex.split(line)[1:], "--no-start")
        assert self.wait_exit(SECONDS_MAX) == 0, self.tail()
        self.flags = shlex.split(self.log.read_text().splitlines()[-1])[1:]
        self.start()

    def wait(self, look: Callable[[dict[str, Any]], object]) -> None:
        wait_on_nodes(lambda: look(self.status()), self.tail, SECONDS_MAX)

    def status(self) -> dict[str, Any]:
        self.require_running()
        return dict(AdminClient(self.data / SOCKET_NAME).call_json("status", {}))


MakeMachine = Callable[[int], Machine]


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[MakeMachine]:
    """Makes machines on one bridge, which is connected to nothing else."""
    if not permitted():
        pytest.skip("needs network namespaces")
    with ExitStack() as stack:

        def add_space(name: str) -> str:
            space = f"kvshim-{os.getpid()}-dhcp-{name}"
            ip("netns", "add", space)
            stack.callback(ip, "netns", "delete", space)
            return space

        def make(number: int) -> Machine:
            name = f"n{number}"
            made = Machine(tmp_path, name, add_space(name))
            stack.callback(made.kill)
            other_end = ("peer", "name", "eth0", "netns", made.space)
            ip("-n", switch, "link", "add", name, "type", "veth", *other_end)
            ip("-n", switch, "link", "set", name, "master", "br0", "up")
            for device in ("lo", "eth0"):
                ip("-n", made.space, "link", "set", device, "up")
            made.lease(number)
            return made

        switch = add_space("switch")
        ip("-n", switch, "link", "add", "br0", "up", "type", "bridge")
        yield make


def wait_whole(*machines: Machine) -> None:
    """Wait until all can write, are reached, and are listed at their present addresses."""
    wanted = {each.name: [f"https://{each.host}:2380"] for each in machines}

    def is_whole(status: dict[str, Any]) -> bool:
        reached = {m["name"]: m["peer_urls"] for m in status["members"] if m["reached"]}
        return status["can_write"] and reached == wanted and not advice_in(status)

    for each in machines:
        each.wait(is_whole)


def advice_in(status: dict[str, Any]) -> str:
    return "".join(cause["advice"] for cause in status["causes"] if cause["code"] == "address-gone")


def form(voter: Machine, *others: Machine) -> None:
    voter.start()
    for other in others:
        other.join(voter)
    wait_whole(voter, *others)
