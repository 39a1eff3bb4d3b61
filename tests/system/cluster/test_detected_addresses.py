"""Machines whose address changes, as by DHCP, each in a network namespace (ADR 0054)."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient
from kvshim.logs import LogEvent
from tests.support.advice import placed_commands
from tests.support.previous_versions import RELEASES, Previous
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.system.cluster.joined_nodes import wait_on_nodes
from tests.system.cluster.namespaces import ip, permitted
from tests.system.cluster.versions import previous  # noqa: F401 - a fixture

NIGHTLY = pytest.mark.nightly(part="clusters")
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


def check_serves_and_warns(voter: Machine) -> None:
    voter.wait(lambda status: status["can_write"] and advice_in(status))
    assert LogEvent.PEER_ADDRESS_GONE in voter.log.read_text()


def follow_advice(voter: Machine) -> None:
    (flags,) = re.findall("`(.*?)`", advice_in(voter.status()))
    voter.stop()
    voter.flags += flags.replace("ADDRESS", voter.host).split()
    voter.start()


def test_detected_addresses_are_detected_again_at_a_start_and_while_running(
    machine: MakeMachine,
) -> None:
    form(voter := machine(1), standby := machine(2))

    voter.stop()
    voter.lease(11)
    voter.start()
    wait_whole(voter, standby)

    standby.lease(12)
    wait_whole(voter, standby)


@pytest.mark.parametrize("role", ["standby", pytest.param("voter", marks=NIGHTLY)])
def test_address_of_a_fallback_uplink_is_given_up(machine: MakeMachine, role: str) -> None:
    form(voter := machine(1), standby := machine(2))
    moved = voter if role == "voter" else standby
    for line in (
        "link add wwan up type veth peer name modem",
        "link set modem up",
        "address add 10.64.0.9/24 dev wwan",
        "route add default via 10.64.0.1 metric 700",
    ):
        ip("-n", moved.space, *line.split())
    moved.lose_address()
    wait_on_nodes(lambda: "10.64.0.9" in moved.log.read_text(), moved.tail, SECONDS_MAX)

    moved.lease(77)

    wait_whole(voter, standby)


@NIGHTLY
@pytest.mark.parametrize("number", [1, 11], ids=["same", "new"])
def test_sole_voter_serves_until_its_address_comes(machine: MakeMachine, number: int) -> None:
    form(voter := machine(1), standby := machine(2))
    voter.stop()
    voter.lose_address()

    voter.start()
    check_serves_and_warns(voter)

    voter.lease(number)
    wait_whole(voter, standby)


@NIGHTLY
def test_two_of_three_voters_get_each_others_addresses(machine: MakeMachine) -> None:
    form(one := machine(1), two := machine(2), three := machine(3))
    one.wait(lambda status: status["quorum"]["failures_tolerated"] == 1)

    two.kill()
    two.lose_address()
    one.lease(2)
    two.lease(1)
    two.start()

    wait_whole(one, two, three)


def test_advice_reunites_members_that_have_all_got_new_addresses(machine: MakeMachine) -> None:
    form(*(members := [machine(1), machine(2), machine(3)]))
    asked = members[1]
    asked.wait(lambda status: status["quorum"]["failures_tolerated"] == 1)
    for member in members:
        member.lose_address()
    for number, member in enumerate(members, 51):
        member.lease(number)

    asked.wait(lambda status: "--initial-cluster" in str(status["causes"]))
    cause = asked.status()["causes"][0]
    assert asked.host in cause["text"]
    flag, _ = placed_commands(cause["advice"])[0]
    for member in members:
        flag = flag.replace(
            f"{member.name}=https://ADDRESS", f"{member.name}=https://{member.host}"
        )
    for member in members:
        member.stop()
        member.flags += shlex.split(flag)
        member.start()

    wait_whole(*members)


@NIGHTLY
def test_spare_and_its_voter_move_in_turn(machine: MakeMachine) -> None:
    voter, spare = machine(1), machine(2)
    voter.flags += ["--voters=1", "--standbys=0"]
    form(voter, spare)
    for moved, number in ((spare, 12), (voter, 11), (spare, 2)):
        moved.lease(number)
        wait_whole(voter, spare)


@NIGHTLY
def test_member_without_its_store_repairs_itself_at_a_new_address(machine: MakeMachine) -> None:
    form(voter := machine(1), standby := machine(2))
    standby.wait(lambda status: status["applied_index"] > 1)
    standby.stop()
    for store in standby.data.glob("kv-*.db"):
        store.write_bytes(bytes(8192))

    standby.lease(12)
    standby.start()

    wait_whole(voter, standby)


@NIGHTLY
def test_address_stays_a_detected_one_after_a_recovery(machine: MakeMachine) -> None:
    form(voter := machine(1), standby := machine(2))
    standby.wait(lambda status: status["applied_index"] > 1)
    standby.stop()
    voter.kill()
    standby.command("recover", "--from-this-node", "--yes")

    standby.lease(12)
    standby.start()

    wait_whole(standby)


@NIGHTLY
def test_configured_address_is_kept_and_the_advice_changes_it(machine: MakeMachine) -> None:
    voter, standby = machine(1), machine(2)
    voter.start()
    standby.join(voter, f"--address={voter.host}")
    wait_whole(voter, standby)
    voter.stop()

    voter.lease(11)
    voter.start()
    check_serves_and_warns(voter)
    assert voter.host not in str(voter.status()["members"])

    follow_advice(voter)
    wait_whole(voter, standby)


@NIGHTLY
@pytest.mark.parametrize("previous", [RELEASES["0.4.0"]], indirect=True)
@pytest.mark.parametrize("origin", ["first", "joined"])
def test_address_of_0_4_0_is_kept(machine: MakeMachine, previous: Previous, origin: str) -> None:  # noqa: F811
    members = [machine(1), machine(2)]
    for member in members:
        member.version = previous
    form(*members)
    if origin == "joined":
        retired = members.pop(0)
        retired.command("remove-node", retired.name)
    voter = members[0]
    wait_whole(*members)
    voter.stop()

    voter.version = None
    voter.lease(11)
    voter.start()
    check_serves_and_warns(voter)

    follow_advice(voter)
    wait_whole(*members)


@NIGHTLY
@pytest.mark.parametrize("previous", [RELEASES["0.3.0"], RELEASES["0.4.0"]], indirect=True)
def test_earlier_version_runs_at_a_detected_address_and_keeps_the_record(
    machine: MakeMachine,
    previous: Previous,  # noqa: F811
) -> None:
    form(voter := machine(1), standby := machine(2))
    for member in (standby, voter):
        member.stop()
        member.version = previous
        member.start()
    wait_whole(voter, standby)

    standby.stop()
    standby.version = None
    standby.lease(12)
    standby.start()

    wait_whole(voter, standby)
