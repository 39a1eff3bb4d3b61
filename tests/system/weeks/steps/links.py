"""Faults of the network between the members."""

from tests.system.weeks.membership import set_peer_flags
from tests.system.weeks.model import EVERYONE, Effect
from tests.system.weeks.network import dropping
from tests.system.weeks.steps.step import FILES, LINK, step


@step(Effect.ISOLATES, LINK, members_min=2, seconds=6, alarms=True)
def partition(site, machine):
    with dropping(f"iifname {machine.link.port}", f"oifname {machine.link.port}"):
        yield


@step(Effect.ISOLATES, hits=EVERYONE, members_min=2, seconds=8, lasts=False)
def switch_off(site, _):
    with dropping("ether type { ip, arp }"):
        yield


@step(Effect.ISOLATES, LINK, members_min=2, seconds=5, alarms=True)
def one_way(site, machine):
    direction = site.random.choice(("iifname", "oifname"))
    with dropping(f"{direction} {machine.link.port} ether type ip"):
        yield


@step(Effect.IMPAIRS, LINK, members_min=2, weight=0.5)
def thin_link(site, machine):
    with machine.link.limited(site.random.choice(("250kbit", "1500kbit"))):
        yield


@step(Effect.IMPAIRS, LINK, members_min=2, seconds=5)
def small_packets(site, machine):
    port = machine.link.port
    with dropping(f"iifname {port} meta length > 300", f"oifname {port} meta length > 300"):
        yield


@step(Effect.WARNS, needs=FILES, members_min=2, lasts=False)
def new_address(site, machine):
    """A detected address follows the machine. The operator changes any other."""
    if site.taken.count("new-address") > 1 and not site.by_flags:
        return  # members that both move while they are apart need --initial-cluster
    if site.by_flags or site.model.had_previous_release:
        machine.stop()
        machine.link.change_address()
        set_peer_flags(site, machine, site.members)
        machine.start()
    else:
        machine.link.change_address()
    yield
