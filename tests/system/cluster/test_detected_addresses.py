"""Machines whose address changes, as by DHCP, each in a network namespace."""

import re
import shlex

import pytest

from kvshim.logs import LogEvent
from tests.support.previous_versions import RELEASES, Previous
from tests.support.terminal import placed_commands
from tests.system.cluster import dhcp
from tests.system.cluster.dhcp import SECONDS_MAX, Machine, MakeMachine, advice_in, form, wait_whole
from tests.system.cluster.joined_nodes import wait_on_nodes
from tests.system.cluster.namespaces import ip
from tests.system.cluster.versions import previous  # noqa: F401 - a fixture

machine = dhcp.machine
NIGHTLY = pytest.mark.nightly(part="clusters")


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
def test_machine_with_only_ipv6_prints_that_address_in_its_join_command(machine: MakeMachine):
    voter = machine(1)
    voter.lose_address()
    for line in ("address add fd09::1/64 nodad dev eth0", "route add default via fd09::254"):
        ip("-n", voter.space, *line.split())
    voter.start()
    voter.wait(lambda status: status["can_write"])
    assert shlex.split(voter.command("add-node"))[2].startswith("[fd09::1]:2380#")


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
    for member in reversed(members):
        member.stop()
        member.version = None

    voter.lease(11)
    for member in members:
        member.start()
    check_serves_and_warns(voter)

    follow_advice(voter)
    wait_whole(*members)


@NIGHTLY
def test_previous_release_runs_at_a_detected_address_and_keeps_the_record(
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
