"""Faults of the network between the members."""

import re
import shlex
from functools import partial

from tests.system.weeks import judge
from tests.system.weeks.membership import set_peer_flags
from tests.system.weeks.model import EVERYONE, Effect
from tests.system.weeks.network import ALL_BUT_NEIGHBOURS, EVERYTHING, dropping
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import say
from tests.system.weeks.steps.step import FILES, LINK, step
from tests.system.weeks.verdicts import Broken

MOVE_SECONDS = 90
ADVISED_FLAGS = re.compile(r"restart (the|every) node with (?:the flag )?`(--[^`]*ADDRESS[^`]*)`")


@step(Effect.ISOLATES, LINK, members_min=2, seconds=6, alarms=True)
def partition(site, machine):
    with dropping(f"iifname {machine.link.port}", f"oifname {machine.link.port}"):
        yield


@step(Effect.ISOLATES, hits=EVERYONE, members_min=2, seconds=8, lasts=False)
def switch_off(site, _):
    with dropping(EVERYTHING):
        yield


@step(Effect.ISOLATES, LINK, members_min=2, seconds=5, alarms=True)
def one_way(site, machine):
    direction = site.random.choice(("iifname", "oifname"))
    with dropping(f"{direction} {machine.link.port} {ALL_BUT_NEIGHBOURS}"):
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
    """A detected address or a name follows the machine. The operator changes any other."""
    has_names = Variant.DNS in site.variants
    if site.taken.count("new-address") > 1 and not (site.by_flags or has_names):
        return  # members that both move while they are apart need --initial-cluster
    restarts = machine.link.peer_address in machine.peer_flags
    if restarts:
        machine.stop()
    machine.link.change_address()
    machine.link.update_record()
    if restarts:
        set_peer_flags(site, machine, site.members)
        machine.start()
    yield


@step(Effect.BREAKS, hits=EVERYONE, beside=(), lasts=False, seconds=0)
def all_new_addresses(site, _):
    """A new router, while the machines run or are off. The operator sets only advised flags."""
    model = site.model
    if model.harms or model.exceeded or model.joining or model.leaving:
        return
    require_all_connected(site)
    pinned = [each for each in site.members if _has_address_in_flags(each)]
    were_off = site.members if site.random.random() < 0.5 else []
    for machine in were_off:
        machine.crash()
    for machine in site.members:
        machine.link.change_address()
        machine.link.update_record()
    for machine in were_off:
        machine.start()

    def objection():
        for machine in site.members:
            _set_advised_flags(site, machine)
        for machine in pinned:  # a single node keeps serving, but would not start again
            if not _has_address_in_flags(machine):
                return f"{machine.name} keeps its old flags, and says {_advice(machine)}"
        return _apart(site) or _listed_elsewhere(site)

    site.patience.require(Broken.ADVICE, MOVE_SECONDS, objection, 3)
    if site.by_flags and len(site.members) == 1:  # on new data, --initial-cluster must match them
        set_peer_flags(site, site.members[0], site.members)
    yield


def _has_address_in_flags(machine):
    return f"//{machine.link.peer_address}:" in machine.peer_flags


def require_all_connected(site):
    site.patience.require(Broken.NO_WRITES, judge.STATUS_SECONDS, partial(_apart, site), 1)


def _apart(site):
    for machine in site.members:
        error, status = site.write_error(machine.name), machine.status()
        if error or not (status and all(member["reached"] for member in status["members"])):
            return f"{error or 'a member is not reached'}; {machine.name} says {_advice(machine)}"
    return ""


def _listed_elsewhere(site):
    if len(site.members) == 1 or Variant.DNS in site.variants:
        return ""
    listed = str([each["peer_urls"] for each in site.members[0].status().get("members", ())])
    is_right = all(f"//{machine.link.peer_host}:" in listed for machine in site.members)
    return "" if is_right else f"the list has old addresses: {listed}"


def _advice(machine):
    if status := machine.status():
        return "\n".join(judge.problems(status))
    return machine.last_exit.stderr if machine.last_exit else ""


def _set_advised_flags(site, speaker):
    def complete(found):
        return found[1] + site.machines.get(found[2], speaker).link.peer_address

    for which, words in ADVISED_FLAGS.findall(_advice(speaker)):
        flags = shlex.split(re.sub(r"((\w+)=https?://)ADDRESS", complete, words))
        for machine in site.members if which == "every" else [speaker]:
            if not set(flags) <= set(machine.flags):
                say(f"  as {speaker.name} advises, {machine.name} gets", *flags)
                machine.stop()
                machine.set_flags(*flags)
                machine.start()
