"""Runs the commands in kvshim's advice as an operator would: pasted into a shell."""

import re

from tests.support import terminal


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


def paste(*commands: str) -> str:
    """The output of commands that must succeed, on a terminal and in another working directory."""
    assert commands, "the advice has no command"
    return "".join(terminal.paste(command, cwd="/").stdout for command in commands)
