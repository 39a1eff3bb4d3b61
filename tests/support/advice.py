"""Runs the commands in kvshim's advice as an operator would: pasted into a shell."""

import re

from tests.support import terminal


def commands_in(advice: str) -> list[str]:
    """The commands of steps, and those in a sentence. None may skip its question."""
    commands = re.findall(r"(?:run|:) `([^`]+)`", advice)
    assert not any("--yes" in command.split() for command in commands), advice
    return commands


def paste(*commands: str) -> str:
    """The output of commands that must succeed, on a terminal and in another working directory."""
    assert commands, "the advice has no command"
    return "".join(terminal.paste(command, cwd="/").stdout for command in commands)
