"""Advice for the operator, which is data until it is printed. Pure.

This module knows no runner: `kvshim.advice` makes the steps that depend on one.

docs/design/advice.md has the reasons.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from itertools import groupby
from typing import Final, Protocol

ERROR_PREFIX: Final = "kvshim: "
STEP_PREFIX: Final = "  -> "
"""On a terminal, each line of advice begins with this."""
_PRINTED_STEP: Final = re.compile(r" *-> (?:\d+\. )?(.*)")
_WARNS: Final = re.compile(r"\b(?:do not|keep)\b")


class Procedure(Enum):
    """What each runner does in its own way. `kvshim.advice.runners` has the table."""

    STOP = auto()
    """Stop the node, and keep it from being restarted."""
    KEEP_STOPPED = auto()
    """The same for a node that is known not to run."""
    START = auto()
    """Start the node with its usual settings."""
    START_ALONE = auto()
    """Start the node on restored data, which lists no other member."""
    MOVE_DATA_ASIDE = auto()
    """Give a stopped node an empty directory, and keep the old files if there is a place."""
    RAISE_QUOTA = auto()
    """Give all members a larger quota."""


class Needs(Enum):
    """What a command needs of its machine's node. In a container, that decides where it runs."""

    NOTHING = auto()
    """It runs in the operator's own shell, as `kubectl` and `systemctl` do."""
    RUNNING_NODE = auto()
    STOPPED_NODE = auto()


class Location(Protocol):
    """Where a step is taken. `kvshim.advice.machine.Machine` implements this."""

    def introduce(self, text: str) -> str:
        """The text of a step, which names the machine unless the advice is read there."""

    def way_to_run(self, needs: Needs) -> tuple[str, str]:
        """A clause that says where a command runs, and what stands in front of the command."""


@dataclass(frozen=True, slots=True)
class Step:
    """One thing to do. Its texts begin in lower case, and have no full stop."""

    text: str
    """An imperative, such as "compare the data"."""
    command: str = ""
    """Quoted for a shell. Unless it needs nothing, it is one program with its arguments."""
    machine: Location | None = None
    condition: str = ""
    """Such as "if b is permanently lost". Adjacent steps with one condition are a procedure."""
    loses: str = ""
    """What the step loses, such as "the last 3 log entries"; empty if it is harmless."""
    needs: Needs = Needs.NOTHING
    is_rare: bool = field(default=False, compare=False)
    """Its procedure is for a rare case, so `kvshim status` may leave it out."""


type Advice = str | Sequence[Step]
"""A string is one harmless step."""


def steps_of(advice: Advice) -> tuple[Step, ...]:
    """The steps of any advice."""
    if isinstance(advice, str):
        return (Step(advice),) if advice else ()
    return tuple(advice)


def under(condition: str, steps: Iterable[Step]) -> list[Step]:
    """The steps, to be taken only if `condition` holds as well as their own."""
    return [
        replace(step, condition=", and ".join(filter(None, (condition, step.condition))))
        for step in steps
    ]


def after_plain_steps(steps: Sequence[Step], more: Sequence[Step]) -> list[Step]:
    """The steps, with `more` before the first one that has a condition."""
    at = next((at for at, step in enumerate(steps) if step.condition), len(steps))
    return [*steps[:at], *more, *steps[at:]]


def rarely(steps: Iterable[Step]) -> list[Step]:
    """The steps, marked as being for a rare case."""
    return [replace(step, is_rare=True) for step in steps]


def usual_count(steps: Sequence[Step]) -> int:
    """How many steps remain without the rare procedures at the end. The first always remains.

    A procedure is left out only whole, if it begins with "if", and if it warns of nothing.
    """
    count = len(steps)
    for condition, group in groupby(reversed(steps), lambda step: step.condition):
        procedure = list(group)
        is_rare = condition.startswith("if ") and all(step.is_rare for step in procedure)
        if not is_rare or len(procedure) == count or _WARNS.search(one_line(procedure)):
            break
        count -= len(procedure)
    return count


def lines(steps: Sequence[Step]) -> list[str]:
    """A line for each step. Only the first step of a procedure states its condition."""
    result, previous = [], ""
    for step in steps:
        if not step.condition:
            opening = ""
        elif step.condition == previous:
            opening = "then "
        else:
            opening = f"{step.condition}, "
        result.append(opening + _instruction(step))
        previous = step.condition
    return result


def one_line(steps: Sequence[Step]) -> str:
    """All steps, for a log or a monitoring check."""
    return "; ".join(lines(steps))


def numbered(texts: Sequence[str]) -> list[str]:
    """The lines with numbers, unless there is only one."""
    if len(texts) == 1:
        return list(texts)
    return [f"{number}. {text}" for number, text in enumerate(texts, 1)]


def printed(steps: Sequence[Step]) -> list[str]:
    """The lines that follow a finding on a terminal."""
    return [STEP_PREFIX + line for line in numbered(lines(steps))]


class AdvisedText(str):
    """A warning with steps, among plain ones. As a string it is one line, for JSON and the UI."""

    finding: str
    steps: Sequence[Step]


def with_steps(finding: str, steps: Sequence[Step]) -> str:
    """A warning that ends with a full stop if its finding does."""
    if not steps:
        return finding
    stop = "." if finding.endswith(".") else ""
    text = AdvisedText(f"{finding.removesuffix('.')}; {one_line(steps)}{stop}")
    text.finding, text.steps = finding, steps
    return text


def finding_and_steps(text: str) -> tuple[str, Sequence[Step]]:
    """The parts of any warning."""
    return (text.finding, text.steps) if isinstance(text, AdvisedText) else (text, ())


def labelled(template: str, texts: Iterable[str]) -> list[str]:
    """For a terminal: each finding in a template such as "Note: {}", and then its steps."""
    result = []
    for finding, steps in map(finding_and_steps, texts):
        result += [template.format(finding), *printed(steps)]
    return result


def last_error(output: Sequence[str]) -> tuple[str, list[Step]]:
    """The finding and the steps that a program printed last; empty if it printed no error."""
    finding, steps = "", list[Step]()
    for line in output:
        if line.startswith(ERROR_PREFIX):
            finding, steps = line.removeprefix(ERROR_PREFIX), []
        elif finding and (step := _PRINTED_STEP.fullmatch(line)):
            steps.append(Step(step[1]))
    return finding, steps


def _instruction(step: Step) -> str:
    text = step.machine.introduce(step.text) if step.machine else step.text
    if step.loses:
        text += f" (this loses {step.loses})"
    if not step.command:
        return text
    where, wrapper = step.machine.way_to_run(step.needs) if step.machine else ("", "")
    return f"{text}{where}: `{wrapper}{step.command}`"
