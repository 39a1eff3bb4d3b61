"""As under VirtualBox, each machine's default route is on a NAT card with the same address."""

import shlex

import pytest

from tests.support.terminal import command_in
from tests.system.cluster import dhcp
from tests.system.cluster.dhcp import SECONDS_MAX, Machine, MakeMachine, wait_whole
from tests.system.cluster.namespaces import ip

machine = dhcp.machine


def with_nat_card(made: Machine) -> Machine:
    for line in (
        "link add nat up type bridge",
        "address add 10.0.2.15/24 dev nat",
        "route replace default via 10.0.2.2 onlink dev nat",
    ):
        ip("-n", made.space, *line.split())
    return made


def test_join_that_was_sent_to_its_own_address_names_the_way_to_another(machine: MakeMachine):
    first, second = with_nat_card(machine(1)), with_nat_card(machine(2))
    first.start()
    first.wait(lambda status: status["can_write"])
    second.start(*shlex.split(first.command("add-node"))[1:])
    assert second.wait_exit(SECONDS_MAX) == 1

    advised = command_in(second.log.read_text(), "add-node").replace("HOST", first.host)
    second.join(first, *shlex.split(advised)[2:])
    wait_whole(first, second)


@pytest.mark.parametrize("given", ["", "http://10.0.2.15:2379"])
def test_nodes_of_setup_advertise_their_peer_host_to_clients(machine: MakeMachine, given: str):
    first, second = with_nat_card(machine(1)), with_nat_card(machine(2))
    flags = ["--setup-for=k3s", "--listen-client-urls=http://0.0.0.0:2379"]
    first.flags += [*flags, *[f"--advertise-client-urls={given}"] * bool(given)]
    first.start()
    second.join(first, f"--address={first.host}")
    wait_whole(first, second)
    second.stop()
    second.flags += flags
    second.start()

    wanted = {given or f"http://{first.host}:2379", f"http://{second.host}:2379"}
    first.wait(lambda status: {u for m in status["members"] for u in m["client_urls"]} == wanted)
