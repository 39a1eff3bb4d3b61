"""The text of a migration's plan, and its file."""

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.text import format_size, table
from kvshim.machine.services import systemd

if TYPE_CHECKING:  # the library loads grpc, which help and completion do not need
    from kvshim.machine.kubernetes.steps import Distribution, MigrationProcedure, MigrationStep
    from kvshim.machine.migration.plan import MigrationPlan

_WIDTH: Final = 80


def plan_lines(found: Distribution, plan: MigrationPlan) -> list[str]:
    way_back = way_back_lines(found, plan.procedure, plan.way_back, len(plan.trial.hosts))
    return [*_facts(found, plan), *_the_move(plan), *way_back]


def save_plan(found: Distribution, lines: Iterable[str]) -> None:
    """It cannot be printed again once the move has begun. Raises `KvshimError`."""
    with os_errors_as(KvshimError, f"cannot write {found.plan_file}"):
        systemd.write(found.plan_file, "".join(f"{line}\n" for line in lines))


def _facts(found: Distribution, plan: MigrationPlan) -> Iterator[str]:
    trial, procedure = plan.trial, plan.procedure
    size = format_size(trial.size_bytes)
    yield from table(
        [
            ("Found:", f"{found.name} on {procedure.store}"),
            *(("" if n else "Settings:", str(path)) for n, path in enumerate(found.files)),
            ("Store:", str(procedure.source)),
            ("Prefix:", found.prefix or "/"),
            ("Servers:", ", ".join(trial.hosts) if len(trial.hosts) > 1 else "only this one"),
            ("Trial import:", f"{trial.keys} keys, {size}, at revision {trial.revision}"),
            ("kube-system:", f"UID {trial.uid or '(encrypted)'}"),
        ]
    )
    yield from ("", "These backups stop with the move, and kvshim's replace them:")
    for backup in procedure.stopped_backups:
        yield from wrapped(backup, "- ")
    yield ""
    for warning in plan.warnings:
        yield from wrapped(f"{warning.removesuffix('.')}.", "Warning: ")
    for note in procedure.notes:
        yield from wrapped(note, "Note: ")


def _the_move(plan: MigrationPlan) -> Iterator[str]:
    servers = len(plan.trial.hosts)
    yield from ("", "The move", "")
    yield from wrapped(
        "Nothing was changed. Run one step at a time, as root in bash, and stop if a command fails."
    )
    if servers > 1:
        yield ""
        yield from wrapped(
            "First install kvshim on the other servers, and run `kvshim migrate plan` there to"
            ' check them. Where its commands for "every server" differ from these, use them on that'
            " server. Finish each step on all servers before the next. Workers need no change."
        )
    yield ""
    yield from _numbered(plan.steps, "", servers)


def way_back_lines(
    found: Distribution, procedure: MigrationProcedure, steps: Sequence[MigrationStep], servers: int
) -> Iterator[str]:
    """The end of a plan, which `kvshim setup` saves too."""
    yield from ("The way back", "")
    yield from wrapped(
        "This needs the files *.before-kvshim, and the same servers as now. It works after any"
        " step, and returns to the data from before the move. Once the API server has run on"
        " kvshim, it loses all later changes, and you must then reboot all nodes, because revisions"
        " go back. To keep the changes, and once a server was added, removed or replaced, follow"
        f" {found.page} instead."
    )
    yield from ("", "Run one step at a time, as root in bash.", "")
    yield from _numbered(steps, "B", servers)
    if procedure.afterwards:
        yield from ("After the move", "", f"These commands change; {found.page} has the steps.")
        for text in procedure.afterwards:
            yield from wrapped(text, "- ")


def _numbered(steps: Sequence[MigrationStep], letter: str, servers: int) -> Iterator[str]:
    for number, step in enumerate(steps, 1):
        text = f"on {step.where.name.lower()} server, {step.text}" if servers > 1 else step.text
        yield from wrapped(text[0].upper() + text[1:], f"{letter}{number}. ")
        yield from command_block(step.commands)


def command_block(commands: Sequence[str]) -> list[str]:
    """Several commands are a subshell, so that a pasted block stops at its first failure."""
    lines = [line for command in commands for line in command.split("\n")]
    if len(commands) > 1:
        lines = ["( set -eo pipefail", *(f"  {line}" for line in lines), ")"]
    return ["", *(f"      {line}" for line in lines), ""]


def wrapped(text: str, label: str = "") -> list[str]:
    """Paths, and commands in backticks, stay on one line."""
    lines = textwrap.wrap(
        re.sub(r"`.*?`", lambda found: found[0].replace(" ", "\0"), text),
        _WIDTH,
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\0", " ") for line in lines]
