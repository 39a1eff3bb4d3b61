"""The options with which `kvshim restore` chooses a state."""

import functools
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path

import click

from kvshim.backup.restore.restore_plan import RestorePoint
from kvshim.base.errors import CommandUsageError
from kvshim.cli.backup_options import check_pin, cluster_option, key_file_option
from kvshim.cli.time_option import parse_time
from kvshim.machine.restore.restore_choice import Choice


def choice_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options that choose the state; `command` receives them as `choice`."""

    @click.option(
        "--at",
        metavar="TIME",
        help="Point in time to restore, such as 2026-12-22T10:42:00Z, 10:42+01:00 or '10m ago'.",
    )
    @click.option(
        "--occurrence",
        type=click.IntRange(min=1),
        metavar="N",
        help="If a clock showed the time of --at more than once: 1 for the first, and so on.",
    )
    @click.option(
        "--revision", type=click.IntRange(min=1), help="Revision to restore, instead of a time."
    )
    @click.option(
        "--pin", metavar="NAME", help="Restore the backup that was pinned under this name."
    )
    @cluster_option
    @click.option(
        "--allow-missing",
        is_flag=True,
        help="Restore what is left if the backups are incomplete: an older state, or damaged data."
        " Also accept a kv-*.db without the writes that are only in its log, or without its"
        " damaged rows.",
    )
    @key_file_option
    @functools.wraps(command)
    def with_choice(
        *,
        at: str | None,
        occurrence: int | None,
        revision: int | None,
        pin: str | None,
        cluster: str,
        allow_missing: bool,
        key_files: Sequence[Path],
        **others: object,
    ) -> int:
        if sum(each is not None for each in (at, revision, pin)) > 1:
            raise CommandUsageError("pass only one of --at, --revision and --pin")
        if occurrence is not None and at is None:
            raise CommandUsageError("--occurrence needs --at")
        time_ms = None if at is None else _time_ms(at)
        point = RestorePoint(time_ms, revision, cluster, check_pin(pin), allow_missing, occurrence)
        return command(choice=Choice(point, key_files), **others)

    return with_choice


def _time_ms(text: str) -> int:
    try:
        return int(parse_time(text, datetime.now(UTC)).timestamp() * 1000)
    except ValueError as reason:
        raise CommandUsageError(f"--at: {reason}") from None
