"""`kvshim migrate`: prints the steps that move K3s, k0s or MicroK8s to kvshim, and checks them."""

import os
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from kvshim.base.advice import printed
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.admin_options import data_dir_option, data_dir_to_read, run_command
from kvshim.cli.distribution_option import distribution_option, installed_distribution
from kvshim.cli.output import LABELS, Style, say
from kvshim.cli.progress import passing_bars
from kvshim.config.backup_url import absolute_destination, check_backup_url
from kvshim.machine.migration.plan_text import command_block, plan_lines, save_plan, wrapped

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
    help="Folder or object store for kvshim's backups. By default, one of the steps asks.",
)
@distribution_option
def _plan(backup_to: str | None, distribution: str | None) -> None:
    """Print the commands that move this cluster to kvshim, and the way back.

    Reads the distribution's configuration, and tries the import in a temporary directory while the
    cluster runs. It only saves the plan, in /etc/kvshim/migration-plan.txt. One K3s server on
    SQLite, or one MicroK8s node, needs no plan: run `kvshim setup`.
    """
    from kvshim.machine.migration.plan import make_plan

    backup_to = absolute_destination(os.path.expanduser(backup_to)) if backup_to else ""
    try:
        if backup_to:
            check_backup_url(backup_to)
    except ValueError as error:
        raise CommandUsageError(f"invalid --backup-to: {error}") from None
    found = installed_distribution(distribution)
    try:
        with passing_bars() as bars:
            plan = make_plan(found, backup_to, bars)
    except KvshimError as error:
        error.with_advice([*error.steps, *found.saved_plan_steps])
        raise
    save_plan(found, lines := plan_lines(found, plan))
    styles = {**LABELS, r"^B?\d+\.|^The (move|way back)$|^After the move$": Style.BOLD}
    say(*lines, styles=styles)
    say(f"This plan is saved in {found.plan_file}.", file=sys.stderr)


@_migrate.command("check")
@data_dir_option
@distribution_option
def _check(data_dir: Path, distribution: str | None) -> int:
    """Check that the move to kvshim is complete. Run this on every control plane node.

    Creates and deletes a ConfigMap in kube-system, compares kvshim with the old store, and checks
    access and backups. Exits with 1 if a check fails.
    """
    from kvshim.machine.kubernetes.check_line import CheckMark
    from kvshim.machine.migration.check import check_migration

    found, marks = installed_distribution(distribution), Counter[CheckMark]()
    with passing_bars() as bars:
        for name, line in check_migration(found, data_dir_to_read(data_dir), bars):
            marks[line.mark] += 1
            say(*wrapped(line.text, f"{line.mark:<8} {name:<10} "), styles=_MARKS)
            if line.commands:
                say(*command_block(line.commands))
    if marks[CheckMark.FAILED]:
        say("", "Fix what failed, and run this command again.", *printed(found.saved_plan_steps))
        return 1
    if marks[CheckMark.SKIPPED]:
        say("", "No check failed, but the skipped ones prove nothing.")
    else:
        say("", "The move is complete on this machine.")
    return 0
