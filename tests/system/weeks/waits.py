"""Nodes that must wait because their backups prove their data outdated."""

from kvshim.logs import LogEvent
from tests.support.terminal import command_in
from tests.system.weeks.machine import Machine
from tests.system.weeks.model import BACKUPS, Condition, Effect, Witness
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import Site, say
from tests.system.weeks.steps.step import DESTINATION
from tests.system.weeks.verdicts import Broken, Undecided, Violation

SECONDS_MAX = 60
STARVED_SECONDS_MAX = 1
"""A node gives its destination 5 s, however little CPU it gets."""


def can_read_backups(site: Site, machine: Machine, own_step: str = "") -> bool:
    """Does a node that starts now look at the backups, and certainly get an answer?"""
    model = site.model

    def hinders(condition: Condition) -> bool:
        if condition.step.startswith("dns-"):
            return True
        if condition.machine != machine.name:
            return False
        if condition.step == "wrong-clock":
            return Variant.BUCKET in site.variants  # an S3 server refuses its requests
        return condition.effect not in (Effect.NONE, Effect.WARNS) and condition.step != own_step

    is_reachable = site.has_backups and not model.is_held(DESTINATION)
    is_current = machine.program == site.program
    return is_reachable and is_current and not any(map(hinders, model.conditions))


def require_wait(site: Site, machine: Machine, on: str) -> None:
    """For a node that was just started `on` outdated data. It must give no answer."""
    etcd, starved = site.connect(machine), site.patience.workers.starved_seconds

    def objection() -> str:
        if machine is site.copy:
            machine.supervise()
        if machine.is_waiting:
            return ""
        if not etcd.answers():
            return f"{machine.name} does not say that it waits on {on}: {machine.last_exit}"
        text = f"{machine.name} serves on {on}"
        was_starved = site.patience.workers.starved_seconds - starved > STARVED_SECONDS_MAX
        if was_starved and LogEvent.ROLLBACK_UNCHECKED in machine.output:
            raise Undecided(f"{Broken.NOT_REFUSED}: {text}")
        raise Violation(Broken.NOT_REFUSED, text, machine.name)

    site.patience.require(Broken.NOT_REFUSED, SECONDS_MAX, objection, 0.1)


def is_backed_up(witness: Witness | None) -> bool:
    return witness is not None and BACKUPS in witness.holders


def serve_anyway(machine: Machine) -> None:
    """Paste the command that ends the wait."""
    command = command_in(machine.run("kvshim status").stderr, "serve-anyway")
    say(f"  on {machine.name}:", command)
    if refusal := machine.run(command).refusal:
        raise Violation(Broken.ADVICE, f"`{command}` fails on {machine.name}: {refusal}")
