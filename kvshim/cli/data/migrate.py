"""`kvshim migrate`: prints the steps that move K3s, k0s or MicroK8s to kvshim, and checks them."""

from __future__ import annotations

import os
import re
import sys
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from kvshim.base.progress import Progress, no_progress
from kvshim.base.text import format_size
from kvshim.cli.admin_options import (
    CommandUsageError,
    data_dir_option,
    data_dir_to_read,
    run_command,
)
from kvshim.cli.distributions import distribution_option, installed_distribution
from kvshim.cli.output import LABELS, Style, say, table
from kvshim.cli.progress import PassingBars
from kvshim.config.backup_url import absolute_destination, check_backup_url

if TYPE_CHECKING:  # the library loads grpc, which help and completion do not need
    from kvshim.migration.distribution import Distribution, MigrationStep
    from kvshim.migration.plan import MigrationPlan

_WIDTH: Final = 80
_MARKS: Final = {"^OK": Style.GREEN, "^FAILED": Style.RED, "^SKIPPED": Style.YELLOW}


def run(arguments: Sequence[str]) -> int:
    if not arguments:
        from kvshim.cli import help as help_

        return help_.run(["migrate"])
    return run_command(_migrate, arguments)


@click.group("migrate")
def _migrate() -> None:
    """Move K3s, k0s or MicroK8s to kvshim. Run these commands as root, on a control plane node."""


@_migrate.command("plan")
@click.option(
    "--backup-to",
    metavar="URL",
    help="Folder or object store for kvshim's backups. Default: /var/backups/kvshim.",
)
@distribution_option
def _plan(backup_to: str | None, distribution: str | None) -> None:
    """Print the commands that move this cluster to kvshim, and the way back. Changes nothing.

    Reads the distribution's configuration, and tries the import in a temporary directory while the
    cluster runs.
    """
    from kvshim.migration.plan import LOCAL_BACKUPS, make_plan

    backup_to = absolute_destination(os.path.expanduser(backup_to or LOCAL_BACKUPS))
    try:
        check_backup_url(backup_to)
    except ValueError as error:
        raise CommandUsageError(f"invalid --backup-to: {error}") from None
    found = installed_distribution(distribution)
    with _progress() as bars:
        plan = make_plan(found, backup_to, bars)
    styles = {**LABELS, r"^B?\d+\.|^The (move|way back)$|^After the move$": Style.BOLD}
    say(*_facts(found, plan), *_instructions(found, plan), styles=styles)


@_migrate.command("check")
@data_dir_option
@distribution_option
def _check(data_dir: Path, distribution: str | None) -> int:
    """Check that the move to kvshim is complete. Run this on every control plane node.

    Creates and deletes a ConfigMap in kube-system, compares kvshim with the old store, and checks
    access and backups. Exits with 1 if a check fails.
    """
    from kvshim.migration.check import check_migration
    from kvshim.migration.check_line import CheckMark

    found, marks = installed_distribution(distribution), Counter[CheckMark]()
    with _progress() as bars:
        for name, line in check_migration(found, data_dir_to_read(data_dir), bars):
            marks[line.mark] += 1
            say(*_wrapped(line.text, f"{line.mark:<8} {name:<10} "), styles=_MARKS)
            if line.commands:
                say(*_commands(line.commands))
    if marks[CheckMark.FAILED]:
        say("", "Fix what failed, and run this command again.")
        return 1
    if marks[CheckMark.SKIPPED]:
        say("", "No check failed, but the skipped ones prove nothing.")
    else:
        say("", "The move is complete on this machine.")
    return 0


def _progress() -> AbstractContextManager[Progress]:
    return closing(PassingBars()) if sys.stderr.isatty() else nullcontext(no_progress)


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
        yield from _wrapped(backup, "- ")
    yield ""
    for warning in plan.warnings:
        yield from _wrapped(f"{warning.removesuffix('.')}.", "Warning: ")
    for note in procedure.notes:
        yield from _wrapped(note, "Note: ")


def _instructions(found: Distribution, plan: MigrationPlan) -> Iterator[str]:
    servers = len(plan.trial.hosts)
    yield from ("", "The move", "")
    yield from _wrapped(
        "Nothing was changed. Save this plan: it cannot be printed again once you have begun. Run"
        " one step at a time, as root in bash, and stop if a command fails."
    )
    if servers > 1:
        yield ""
        yield from _wrapped(
            "First install kvshim on the other servers, and run `kvshim migrate plan` there to"
            ' check them. Where its commands for "every server" differ from these, use them on that'
            " server. Finish each step on all servers before the next. Workers need no change."
        )
    yield ""
    yield from _numbered(plan.steps, "", servers)
    yield from ("The way back", "")
    yield from _wrapped(
        "This needs the files *.before-kvshim, and the same servers as now."
        " It works after any step, and returns to the data of step 1. Once the API server has run"
        " on kvshim, it loses all later changes, and you must then reboot all nodes, because"
        f" revisions go back. To keep the changes, and once a server was added, removed or"
        f" replaced, follow {found.page} instead."
    )
    yield ""
    yield from _numbered(plan.way_back, "B", servers)
    if plan.procedure.afterwards:
        yield from ("After the move", "", f"These commands change; {found.page} has the steps.")
        for text in plan.procedure.afterwards:
            yield from _wrapped(text, "- ")


def _numbered(steps: Sequence[MigrationStep], letter: str, servers: int) -> Iterator[str]:
    for number, step in enumerate(steps, 1):
        text = f"on {step.where.name.lower()} server, {step.text}" if servers > 1 else step.text
        yield from _wrapped(text[0].upper() + text[1:], f"{letter}{number}. ")
        yield from _commands(step.commands)


def _commands(commands: Sequence[str]) -> list[str]:
    """Several commands are a subshell, so that a pasted block stops at its first failure."""
    lines = [line for command in commands for line in command.split("\n")]
    if len(commands) > 1:
        lines = ["( set -eo pipefail", *(f"  {line}" for line in lines), ")"]
    return ["", *(f"      {line}" for line in lines), ""]


def _wrapped(text: str, label: str = "") -> list[str]:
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
