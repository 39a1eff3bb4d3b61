"""The faults of one member of a pair, and their repair. Test's thread."""

import random
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import fields
from enum import StrEnum

from tests.system.cluster.joined_nodes import JoiningMember
from tests.system.cluster.member import Member
from tests.system.pair.pair import Pair
from tests.system.real_cuts.boot import reboot
from tests.system.real_cuts.disk import LoopDisk, Writeback
from tests.system.real_cuts.machines import Machine

FILE_SYSTEM = "ext4"


class Fault(StrEnum):
    KILL = "kill"
    POWER_CUT = "power cut"
    PAUSE = "pause"
    PARTITION = "partition"
    ONE_WAY = "one-way partition"
    """The member receives, but nothing that it sends arrives."""


class JoiningMachine(Machine, JoiningMember):
    def command(self, initial_cluster: str = "", state: str = "") -> list[str]:
        self.peer_flags = ()
        return Machine.command(self, initial_cluster, state)


def strike(pair: Pair, fault: Fault, member: Member, choices: random.Random) -> None:
    match fault:
        case Fault.KILL:
            member.kill()
        case Fault.POWER_CUT:
            cut_power(pair, choices, member)
        case Fault.PAUSE:
            member.pause()
        case Fault.PARTITION:
            pair.isolate(member)
        case Fault.ONE_WAY:
            pair.cut((member.name, pair.other(member).name))


def cut_power(pair: Pair, choices: random.Random, *machines: Machine) -> None:
    """Unlike after a kill, no connection is closed. Needs `on_loop_disks`."""
    for machine in machines:
        machine.disk.write_back(choices.choice(list(Writeback)), choices)
    pair.isolate(machines[0])
    for machine in machines:
        machine.signal_kill()
    for machine in machines:
        machine.disk.cut()
    for machine in machines:
        machine.kill()
        machine.disk.power_on()
        reboot(machine.boot_file)


def repair(pair: Pair) -> None:
    """End all faults. No command is run but the members' usual ones."""
    if pair.links is not None:
        pair.heal()
    for member in pair.members:
        member.require_running()
        if member.paused:
            member.resume()
    pair.start_all()


@contextmanager
def on_loop_disks(pair: Pair) -> Iterator[None]:
    """Give the members of a pair that has not started disks whose power can be cut."""
    with ExitStack() as stack:
        for at, member in enumerate(pair.members):
            kind = JoiningMachine if isinstance(member, JoiningMember) else Machine
            machine = kind(*(getattr(member, field.name) for field in fields(member)))
            machine.disk = stack.enter_context(closing(LoopDisk(member.directory, FILE_SYSTEM)))
            stack.callback(machine.kill)
            pair.members[at] = machine
        yield
