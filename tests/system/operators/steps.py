"""The steps of an operator on a machine, intended or mistaken.

Each step says when it makes sense, changes the real machine, and updates the model. `checks`
verifies the consequences. Called from the test's thread.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import grpc

from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.operators.machines import SERVICE_SECONDS_MAX, START_SECONDS_MAX, Fault, Site
from tests.system.operators.model import Cluster, Disk, Founding, Machine
from tests.system.operators.service import EVERYTHING, EXISTING, PARTS, initial_cluster

LACKING_MAX = 2
"""Number of disks that may be damaged at a time: enough to lose a majority."""


@dataclass(frozen=True, slots=True)
class Step:
    """`may` says whether the step makes sense now, `mends` whether it helps to end trouble."""

    name: str
    may: Callable[[Cluster, Machine], bool]
    do: Callable[[Site, Machine], None]
    weight: float = 1.0
    mends: bool = False


# -- processes


def _start(site: Site, machine: Machine) -> None:
    """Start the machine. A frozen one continues where it was."""
    service = site.services[machine.name]
    if service.paused:
        service.resume()
    else:
        service.launch()
    machine.runs = True


def _kill(site: Site, machine: Machine) -> None:
    """Kill the process. A stopped one stays as it is."""
    service = site.services[machine.name]
    if service.process is not None:
        service.kill()
        machine.runs = machine.clean = False


def _stop(site: Site, machine: Machine) -> None:
    site.services[machine.name].stop()
    machine.runs, machine.clean = False, True


def _freeze(site: Site, machine: Machine) -> None:
    """Freeze the machine: its connections stay open, and nothing is sent."""
    site.services[machine.name].pause()
    machine.runs = False


def _may_start(cluster: Cluster, machine: Machine) -> bool:
    # A new machine that did not join would begin a cluster of its own, as documented.
    is_new = machine.disk is Disk.EMPTY and cluster.founding is Founding.JOIN
    return not machine.runs and not is_new


# -- disks


def _lose(part: str) -> Step:
    def lose(site: Site, machine: Machine) -> None:
        _kill(site, machine)
        if site.services[machine.name].lose(part):
            machine.disk, machine.lacks = Disk.LACKING, part

    def may(cluster: Cluster, machine: Machine) -> bool:
        lacking = sum(bool(other.lacks) for other in cluster)
        return _is_member(cluster, machine) and lacking < LACKING_MAX

    return Step(f"lose-{part}", may, lose, weight=1.0 if part == EVERYTHING else 0.4)


def _put_back(site: Site, machine: Machine) -> None:
    _kill(site, machine)
    site.services[machine.name].put_back(machine.lacks)
    machine.disk = Disk.WHOLE if machine.member_id else Disk.RETIRED
    machine.lacks, machine.knows_removal = "", False
    _start(site, machine)


# -- members


def _remove(site: Site, machine: Machine) -> None:
    """Remove the member from another machine. A removal that loses the majority must be refused."""
    by = next(member for member in site.cluster.available if member is not machine)
    _remove_by(site, machine, by)


def _leave(site: Site, machine: Machine) -> None:
    """Remove the member from its own machine."""
    _remove_by(site, machine, machine)


def _remove_by(site: Site, machine: Machine, by: Machine) -> None:
    allowed = site.cluster.survives_removal(machine)
    _change(allowed, f"removing {machine.name}", lambda: _ask_to_remove(site, machine, by))
    if allowed:
        _mark_removed(site, machine)


def _ask_to_remove(site: Site, machine: Machine, by: Machine) -> str:
    """Ask for the removal. Returns the reason of a refusal, or ""."""
    service = site.services[by.name]
    if site.cluster.founding is Founding.JOIN:
        done = service.kvshim("remove-node", f"{machine.member_id:x}")
        return done.stderr if done.returncode else ""
    return _refusal(lambda: site.clients.remove(service.target, machine.member_id))


def _mark_removed(site: Site, machine: Machine) -> None:
    """Update the model of a removed member: if it runs, it learns of the removal and ends."""
    service = site.services[machine.name]
    machine.member_id, machine.votes, machine.held = 0, False, frozenset()
    if machine.disk is Disk.WHOLE:
        machine.disk, machine.knows_removal = Disk.RETIRED, False
    if machine.runs and machine.disk is Disk.RETIRED:
        wait_until(
            lambda: not service.running,
            SERVICE_SECONDS_MAX,
            lambda: Fault("removed", f"{machine.name} runs on, removed: {service.tail()}"),
        )
        assert service.process is not None
        if service.process.returncode:
            raise Fault("removed", f"{machine.name} was removed, and failed: {service.tail()}")
        machine.runs, machine.clean, machine.knows_removal = False, True, True


def _admit(site: Site, machine: Machine) -> None:
    """Add a machine with an empty disk, after removing its old member."""
    _kill(site, machine)
    if machine.member_id:
        by = site.cluster.available[0]
        _change(True, f"removing {machine.name}", lambda: _ask_to_remove(site, machine, by))
        machine.member_id, machine.votes = 0, False
    service = site.services[machine.name]
    service.empty()
    machine.held, machine.lacks = frozenset(), ""
    if site.cluster.founding is Founding.JOIN:
        site.join(machine, site.services[site.cluster.available[0].name])
    elif not _add(site, machine):
        machine.disk = Disk.EMPTY
        return
    machine.disk, machine.runs = Disk.WHOLE, True
    site.wait_for_roles()


def _add(site: Site, machine: Machine) -> bool:
    """Run `etcdctl member add`, and edit the unit. False if that is rightly refused."""
    allowed = site.cluster.survives_voter()
    service = site.services[machine.name]
    site.update_members()
    members = [site.services[member.name] for member in site.cluster.members]

    def add() -> str:
        target = site.services[site.cluster.available[0].name].target
        return _refusal(lambda: site.clients.add(target, service.peer_url))

    _change(allowed, f"adding {machine.name}", add)
    if allowed:
        service.set_flags(initial_cluster([*members, service]), EXISTING)
        service.launch()
    return allowed


def _change(allowed: bool, what: str, ask: Callable[[], str]) -> None:
    """Change the members. `ask` returns the reason of a refusal, or ""."""
    refusals = []

    def done() -> bool:
        refusals.append(ask())
        return not refusals[-1]

    if allowed:
        # Connections count only after some seconds, as in etcd.
        what_went_wrong = f"{what} is refused although the others are a majority: "
        wait_until(done, START_SECONDS_MAX, lambda: Fault("refused", what_went_wrong + refusals[0]))
    elif done():
        raise Fault("majority lost", f"{what} was allowed, and leaves no majority alive")


def _refusal(call: Callable[[], object]) -> str:
    try:
        call()
    except grpc.RpcError as error:
        return str(error.details())
    return ""


# -- a lost majority, and addresses


def _may_recover(cluster: Cluster, machine: Machine) -> bool:
    most = max((len(each.held) for each in cluster if each.disk is Disk.WHOLE), default=0)
    return (
        not cluster.can_come_back
        and machine.disk is Disk.WHOLE
        and machine.member_id != 0
        and len(machine.held) == most
    )


def _recover(site: Site, machine: Machine) -> None:
    """Recover from this machine, and empty the others' disks, as the command asks."""
    for other in site.cluster:
        _kill(site, other)
        if other is not machine and other.disk is not Disk.EMPTY:
            site.services[other.name].empty()
            other.disk, other.lacks, other.held = Disk.EMPTY, "", frozenset()
            other.member_id, other.votes = 0, False
    done = site.services[machine.name].kvshim("recover", "--from-this-node", "--yes")
    if done.returncode:
        raise Fault("recover", f"on {machine.name}: {done.stderr}")
    for service in site.services.values():
        if service.unit:
            service.set_flags(EXISTING)
    site.record.keep_only(machine.held)
    machine.votes = True
    _start(site, machine)


def _move(site: Site, machine: Machine) -> None:
    """Give the machine a new address.

    Its own unit gets the present addresses of all members. The others' units stay as they are.
    """
    service = site.services[machine.name]
    if machine.runs:
        _stop(site, machine)
    _kill(site, machine)
    service.peer_port = service.announced_port = free_ports(1)[0]
    members = [site.services[member.name] for member in site.cluster.members]
    service.set_flags(*service.peer_flags, initial_cluster(members))
    _start(site, machine)


def _may_remove(cluster: Cluster, machine: Machine) -> bool:
    others = [member for member in cluster.available if member is not machine]
    return machine.member_id != 0 and cluster.can_write and bool(others)


def _is_member(_: Cluster, machine: Machine) -> bool:
    return machine.member_id != 0 and machine.disk is Disk.WHOLE


STEPS = {
    step.name: step
    for step in (
        Step("start", _may_start, _start, weight=2.0, mends=True),
        Step("kill", lambda _, machine: machine.runs, _kill, weight=2.0),
        Step("stop", lambda _, machine: machine.runs, _stop),
        Step("freeze", lambda _, machine: machine.runs, _freeze),
        *map(_lose, PARTS),
        Step("put-back", lambda _, machine: bool(machine.lacks), _put_back, 0.7, mends=True),
        Step("remove", _may_remove, _remove, weight=1.5),
        Step(
            "leave", lambda cluster, m: _may_remove(cluster, m) and m.available, _leave, weight=0.5
        ),
        Step(
            "admit",
            lambda cluster, machine: cluster.can_write and machine.disk is not Disk.WHOLE,
            _admit,
            mends=True,
        ),
        Step("recover", _may_recover, _recover, mends=True),
        Step("move", _is_member, _move),
    )
}
