"""Does what `kvshim migrate` prints, as an operator who pastes each block."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import dropwhile, takewhile
from pathlib import Path
from typing import Self

from conformance.distributions.machines import Machine
from tests.support.datastore import BUILD_DIR
from tests.support.messages import wording
from tests.support.previous_versions import RELEASES, previous_version

SAVED = "/etc/kvshim/migration-plan.txt"
WITHOUT_SETUP = "0.7.0"
"""The last release whose plans did not run `kvshim setup`."""

STEP = re.compile(r"^(B?)\d+\. ((?:.+\n)+)\n((?: {6}.*\n)+)", re.MULTILINE)
RESULT = re.compile(r"^(OK|FAILED|SKIPPED) +(\w+(?: store)?)", re.MULTILINE)
ADVICE = re.compile(r"\n\n((?: {6}.*\n)+)")


@dataclass
class PrintedPlan:
    machines: Sequence[Machine]
    pasted: str = ""
    """What the operator types at a prompt."""
    flags: str = ""
    release: str = ""
    """An earlier one that prints the plan. This version still runs its steps."""
    text: str = ""

    @classmethod
    def saved(cls, machines: Sequence[Machine]) -> Self:
        return cls(machines, text=machines[0].run(f"cat {SAVED}"))

    def __post_init__(self) -> None:
        if self.text:
            return
        command = f"kvshim migrate plan {self.flags}"
        if self.release:
            link = f"ln -s {sources_of(self.release)} /run/lab/release"
            command = f"{link}; {command}; rm /run/lab/release"
        self.text = self.machines[0].run(command)
        print(self.text)

    def move(self, since: str = "", until: str = "") -> str:
        """From the step that has the words `since`, and before the one that has `until`."""
        steps = self._steps("")

        def position(words: str) -> int:
            return [words in text for text, _ in steps].index(True)

        return self._run(steps[position(since) : position(until) if until else None])

    def go_back(self) -> None:
        self._run(self._steps("B"))

    def _steps(self, letter: str) -> list[tuple[str, str]]:
        found = (each for each in STEP.findall(self.text) if each[0] == letter)
        return [(" ".join(text.lower().split()), commands) for _, text, commands in found]

    def _run(self, steps: Sequence[tuple[str, str]]) -> str:
        """Returns the output of the last step."""
        assert steps
        first, *others = self.machines
        for text, commands in steps:
            if "add-node" in commands:
                outputs = [other.run(first.run(commands)) for other in others]
            else:
                chosen = self.machines if text.split()[1] == "every" else [first]
                outputs = [machine.run(f"set +e\n{commands}", self.pasted) for machine in chosen]
            print(text, *outputs, sep="\n")
        return "".join(outputs)


def sources_of(release: str) -> Path:
    """Where the machines find them."""
    previous_version(BUILD_DIR, RELEASES[release])
    return Path("/run/lab/repository/build/releases", RELEASES[release])


def not_ok(output: str) -> dict[str, str]:
    """The marks of the checks that did not pass, by name."""
    assert RESULT.search(output), output
    return {name: mark for mark, name in RESULT.findall(output) if mark != "OK"}


def check(machine: Machine, *failing: str) -> str:
    """Run the check, of which exactly these parts must fail."""
    output = machine.run("kvshim migrate check", code=int(bool(failing)))
    print(output)
    assert [name for name, mark in not_ok(output).items() if mark == "FAILED"] == [*failing]
    return output


def take_advice(machine: Machine, output: str) -> None:
    for commands in ADVICE.findall(output):
        machine.run(commands)


def procedure(output: str, condition: str, repeated: str = "") -> list[str]:
    """The commands of the advice that begins with these words, up to the next condition."""
    steps = re.findall(r"(?m)^ *-> (?:\d+\. )?(.*)", output)
    first, *later = dropwhile(lambda step: not step.startswith(condition), steps)
    commands = []
    for step in [first, *takewhile(lambda step: step.startswith("then "), later)]:
        if command := re.search(r": `(.*)`$", step):
            commands.append(command[1])
        elif wording("setup.repeat") in step:
            commands.append(" ".join([repeated, *re.findall(r"--[\w=/-]+", step)]))
    return commands
