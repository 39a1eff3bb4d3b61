"""Reads printed advice, and runs its commands as an operator does: on a terminal, answering yes."""

import contextlib
import os
import re
import subprocess
from dataclasses import dataclass

from kvshim.base.advice import STEP_PREFIX
from tests.support.messages import without_progress
from tests.support.program import KVSHIM


@dataclass(frozen=True)
class PrintedStep:
    """One line of advice. `command` is empty for a step in words."""

    line: str
    command: str
    loses: bool

    @classmethod
    def of(cls, line):
        found = re.search(r": `(.*)`$", line)
        command = found[1] if found else ""
        assert "--yes" not in command.split(), line
        return cls(line, command, " (this loses " in line)


def lines_in(output):
    """The lines of the steps in a command's output, if it has any."""
    return re.findall(rf"(?m)^{STEP_PREFIX}(?:\d+\. )?(.*)$", output)


def steps_in(advice):
    """The steps in a command's output, or in a cause of `status -o json`. There must be some."""
    if isinstance(advice, str):
        lines = lines_in(advice)
    else:
        lines = advice.get("steps") or [advice["advice"]]
    assert any(lines), f"no advice in: {advice}"
    return [PrintedStep.of(line) for line in lines]


def command_in(advice, *words):
    """The first advised command that has all of `words`."""
    commands = [step.command for step in steps_in(advice) if step.command]
    found = [command for command in commands if set(words) <= set(command.split())]
    assert found, f"no command with {words} in: {advice}"
    return found[0]


def commands_in(advice: str) -> list[str]:
    """The commands of steps, and those in a sentence. None may skip its question."""
    commands = re.findall(r"(?:run|:) `([^`]+)`", advice)
    assert not any("--yes" in command.split() for command in commands), advice
    return commands


def placed_commands(advice: str) -> list[tuple[str, str]]:
    """Each command with its member, or with "". Up to 0.5.0, the member followed the command."""
    found = re.findall(r"(?:\bon (\w+), [^`;\n]*)?`([^`]+)`(?: on (\w+)\b(?! voter))?", advice)
    return [(command, before or after) for before, command, after in found]


def restore_in(advice: str) -> list[str]:
    """The first advised restore: its dry run, which must be the step before it, and itself."""
    commands = commands_in(advice)
    at = next(n for n, command in enumerate(commands) if command.endswith(" --replace"))
    dry_run, restore = commands[at - 1 : at + 1]
    assert dry_run == f"{restore} --dry-run", advice
    return [dry_run, restore]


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
    done.stderr = without_progress(done.stderr)
    assert not check or done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done


def paste_all(*commands: str) -> str:
    """The output of commands that must succeed, on a terminal and in another working directory."""
    assert commands, "the advice has no command"
    return "".join(paste(command, cwd="/").stdout for command in commands)
