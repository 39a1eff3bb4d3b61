"""Reads what each machine says, and takes the steps in order until something was done."""

from collections.abc import Iterable, Mapping
from typing import Any

from tests.support.messages import says, wording
from tests.system.weeks.advice import reading
from tests.system.weeks.advice.conditions import Situation
from tests.system.weeks.advice.hands import Diverted, Hands
from tests.system.weeks.machine import Machine
from tests.system.weeks.site import Site
from tests.system.weeks.verdicts import Broken, Violation

OUTPUTS_MAX = 6
"""Commands whose advice leads to another command, before that counts as a circle."""


def follow(site: Site, machines: Iterable[Machine]) -> bool:
    """Follow the first advice that applies, that of harmed machines first. Was there any?"""
    machines = sorted(machines, key=lambda machine: machine.name not in site.model.harms)
    pieces = [(machine, lines) for machine in machines for lines in _advice_of(machine)]
    pieces = [piece for at, piece in enumerate(pieces) if piece not in pieces[:at]]
    return any(follow_lines(site, *piece) for piece in pieces) or any(
        follow_lines(site, *piece, is_last_resort=True) for piece in pieces
    )


def follow_lines(
    site: Site, speaker: Machine, lines: list[str], *, is_last_resort: bool = False
) -> bool:
    """Follow one piece of advice, and what its commands print. Was anything done?"""
    outputs = iter(range(OUTPUTS_MAX))

    def walk(here: Machine, lines: list[str]) -> None:
        if next(outputs, None) is None:
            raise Violation(Broken.ADVICE, f"it goes in a circle: {lines}")
        try:
            for procedure in reading.procedures(lines):
                _take(procedure, Situation(site, here, is_last_resort, lines), hands)
        except Diverted as diverted:
            walk(diverted.machine, diverted.lines)

    hands = Hands(site, speaker, walk)
    walk(speaker, lines)
    hands.finish()
    return hands.has_acted


def retry_notifications(site: Site, status: Mapping[str, Any]) -> None:
    """Sending times out on a busy machine, and the next retry may be minutes away."""
    failing = {cause["member_id"] for cause in status["causes"] if cause["code"] == "notify-failed"}
    for machine in site.members:
        if f"{site.ids.get(machine.name, 0):x}" in failing:
            machine.run("kvshim notify test")


def _take(procedure: reading.Procedure, situation: Situation, hands: Hands) -> None:
    """Once something was done, the operator looks again before any further decision."""
    conditions, machines = procedure.conditions, [situation.speaker]
    if conditions == [reading.EACH]:
        machines = hands.new.outside
    elif conditions and (hands.has_acted or not all(map(situation.holds, conditions))):
        return
    for machine in machines:
        for step in procedure.steps:
            hands.take(step, machine)


def _advice_of(machine: Machine) -> list[list[str]]:
    if status := machine.status():
        return [reading.in_cause(each) for each in status["causes"] if each["severity"] != "info"]
    waiting = machine.run("kvshim status").stderr if machine.running else ""
    if says(waiting, wording("admin_socket.no_node")):  # it is still starting
        waiting = ""
    refusal = machine.last_exit.stderr if machine.last_exit else ""
    return [reading.in_error(waiting), reading.in_error(refusal)]
