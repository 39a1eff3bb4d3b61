"""Reads printed advice, and runs its commands as an operator does: on a terminal, answering yes."""

import contextlib
import os
import re
import subprocess
from dataclasses import dataclass

from kvshim.base.advice import STEP_PREFIX
from tests.support.program import KVSHIM


@dataclass(frozen=True)
class PrintedStep:
    """One line of advice. `command` is empty for a step in words."""

    line: str
    command: str
    loses: bool


def steps_in(advice):
    """The steps in a command's output, or in a cause of `status -o json`. There must be some."""
    if isinstance(advice, str):
        lines = re.findall(rf"(?m)^{STEP_PREFIX}(?:\d+\. )?(.*)$", advice)
    else:
        lines = advice.get("steps") or [advice["advice"]]
    assert any(lines), f"no advice in: {advice}"
    steps = []
    for line in lines:
        command = re.search(r": `(.*)`$", line)
        steps.append(PrintedStep(line, command[1] if command else "", " (this loses " in line))
        assert "--yes" not in steps[-1].command.split(), line
    return steps


def command_in(advice, *words):
    """The first advised command that has all of `words`."""
    commands = [step.command for step in steps_in(advice) if step.command]
    found = [command for command in commands if set(words) <= set(command.split())]
    assert found, f"no command with {words} in: {advice}"
    return found[0]


@contextlib.contextmanager
def terminal(answer="yes"):
    """A file to use as stdin, on which the operator has typed `answer`."""
    keyboard, device = os.openpty()
    with os.fdopen(keyboard, "wb", buffering=0) as keys, os.fdopen(device) as stdin:
        keys.write(f"{answer}\n".encode())
        yield stdin


def paste(command, *, answer="yes", check=True, prefix=(), env=None, cwd=None, timeout=120):
    """Run a printed command in a shell. `prefix` enters another machine; `env` adds variables."""
    assert command, "the step has no command"
    path = f"{KVSHIM.parent}{os.pathsep}{os.environ['PATH']}"
    with terminal(answer) as stdin:
        done = subprocess.run(
            [*prefix, "bash", "-o", "pipefail", "-c", command],
            stdin=stdin,
            capture_output=True,
            text=True,
            env={**os.environ, "PATH": path, **(env or {})},
            cwd=cwd,
            timeout=timeout,
            check=False,
        )
    assert not check or done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done
