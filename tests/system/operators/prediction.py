"""Takes `kvshim status` as a prediction, and a notification as instructions, and tests both.

Each violation is a `Fault`. Called from the test's thread.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from tests.support.messages import says
from tests.support.receiver import Received
from tests.support.terminal import commands_in, placed_commands, restore_in
from tests.support.waiting import wait_until
from tests.system.operators.bad_days import BadDay
from tests.system.operators.fleet import SETTLE_SECONDS_MAX, Fault, Fleet
from tests.system.operators.service import Service

CURES = ("kvshim recover", "kvshim restore", "kvshim add-node")


@dataclass(frozen=True, slots=True)
class Outcome:
    seconds: float
    """From the harm until status says OK."""
    message: Received
    typed: Sequence[str]


def live_through(day: BadDay, fleet: Fleet) -> Outcome:
    fleet.wait_backed_up()
    harmed = day.harm(fleet)
    began, message = time.monotonic(), None
    if not day.heals:
        message = _wait_for_advice(fleet, harmed)
        _follow(fleet, message.body, harmed[0])
    status = wait_until(
        lambda: _boldest_status(fleet),
        SETTLE_SECONDS_MAX,
        lambda: Fault("unhealed", fleet.describe()),
        every=0.5,
    )
    seconds = time.monotonic() - began
    check_prediction(fleet, status, harmed)
    fleet.wait_healthy(fleet.nodes)
    for node in fleet.nodes:
        fleet.require_everything(node)
    return Outcome(seconds, message or _wait_for_report(fleet, day.event), fleet.typed)


def _boldest_status(fleet: Fleet) -> dict[str, Any] | None:
    """Of those that say OK, the one by which most voters may fail."""
    found = [each for each in map(fleet.status, fleet.running) if each.get("healthy")]
    return max(found, key=lambda each: each["quorum"]["failures_tolerated"], default=None)


def check_prediction(fleet: Fleet, status: dict[str, Any], harmed: Sequence[Service]) -> None:
    """Kill healthy voters, so that the cluster depends on the harmed ones."""
    members, may_fail = status["members"], status["quorum"]["failures_tolerated"]
    voters = [fleet.node(each["name"]) for each in members if each["role"] == "voter"]
    victims = sorted(voters, key=harmed.__contains__)[:may_fail]
    for node in victims:
        node.kill()
    for node in fleet.running:
        fleet.require_everything(node)
    for node in victims:
        node.launch()


def _wait_for_advice(fleet: Fleet, harmed: Sequence[Service]) -> Received:
    def advice() -> Received | None:
        if status := _boldest_status(fleet):
            check_prediction(fleet, status, harmed)
        # The last message of a machine that has burnt may arrive late.
        signatures = [f"\nFrom {node.name} on " for node in fleet.nodes]
        current = (m for m in fleet.inbox.of("problem") if says(m.body, *signatures))
        return next((m for m in current if cures_in(m.body)), None)

    fleet.inbox.messages.clear()  # of machines that were switched off to harm them
    return wait_until(
        advice, SETTLE_SECONDS_MAX, lambda: Fault("no advice", fleet.describe()), every=0.5
    )


def _wait_for_report(fleet: Fleet, event: str) -> Received:
    return wait_until(
        lambda: fleet.inbox.repairs() if event == "repaired" else fleet.inbox.of(event),
        SETTLE_SECONDS_MAX,
        lambda: Fault("no message", fleet.describe()),
    )[0]


def cures_in(advice: str) -> list[tuple[str, str]]:
    """The commands that bring data back, each with its member."""
    advised = [line for line in commands_in(advice) if line.startswith(CURES)]
    return [(line, where) for line, where in placed_commands(advice) if line in advised]


def _follow(fleet: Fleet, advice: str, harmed: Service) -> None:
    """Run the first command. Without systemd, the operator stops and starts the node."""
    line, where = cures_in(advice)[0]
    if line.startswith("kvshim add-node"):
        harmed.terminate()
        fleet.join(harmed, fleet.run(fleet.node(where) if where else fleet.running[0], line))
    else:
        node = fleet.node(where) if where else harmed
        node.terminate()
        if "--replace" in line:
            dry_run, line = restore_in(advice)
            fleet.run(node, dry_run)
        output = fleet.run(node, line)
        if "Advice:" in output:  # the command has only compared
            _follow(fleet, output.partition("Advice:")[2], node)
        else:
            node.launch()
