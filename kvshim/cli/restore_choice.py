"""Which state `kvshim restore` takes from the backups: the options, the plan and the report."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import click

from kvshim.backup.changes import Moment
from kvshim.backup.restore_plan import RebuiltStore, RestorePlan, RestorePoint, plan_restore
from kvshim.backup.restore_selection import format_moment, gap_after
from kvshim.cli.admin_options import CommandUsageError
from kvshim.cli.backup_place import key_file_option, open_backups, parse_cluster_id, secret_in
from kvshim.cli.output import say
from kvshim.cli.time_option import format_age, parse_time

_MS: Final = 1000
_ALIVE_MS: Final = 15_000
"""A cluster that sent changes so recently may still run."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The state that the command line asks for."""

    point: RestorePoint
    key_file: Path | None

    @property
    def selects(self) -> bool:
        """Whether an option was given that makes no sense for a snapshot."""
        return self.point != RestorePoint()

    async def plan(self, source: str) -> RestorePlan:
        """Find the files to restore in the destination `source`. Raises `KvshimError`."""
        secret = secret_in(self.key_file)
        return await plan_restore(await open_backups(source), self.point, secret)


def choice_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options that choose the state; `command` receives them as `choice`."""

    @click.option(
        "--at", metavar="TIME", help="A moment: 2026-12-22T10:42:00Z, 10:42+01:00, '10m ago'."
    )
    @click.option("--revision", type=click.IntRange(min=1), help="Instead of a time.")
    @click.option("--cluster", metavar="ID", help="Whose backup, if there are several.")
    @key_file_option
    @functools.wraps(command)
    def with_choice(
        *,
        at: str | None,
        revision: int | None,
        cluster: str | None,
        key_file: Path | None,
        **others: object,
    ) -> int:
        if at is not None and revision is not None:
            raise CommandUsageError("say either --at or --revision")
        point = RestorePoint(
            None if at is None else _time_ms(at),
            revision,
            None if cluster is None else parse_cluster_id(cluster),
        )
        return command(choice=Choice(point, key_file), **others)

    return with_choice


async def describe(source: str, choice: Choice) -> None:
    """Print the plan, for --dry-run."""
    plan = await choice.plan(source)
    say("This would be restored; nothing was changed:")
    for line in _plan_lines(plan, choice.point):
        say(line)


def say_restored(plan: RestorePlan, choice: Choice, rebuilt: RebuiltStore) -> None:
    """Print what was restored, and what is missing."""
    say(
        f"Restored: the cluster {plan.cluster.cluster_id:x} as of {_when(rebuilt.time_ms)}, entry"
        f" {rebuilt.replayed.at.index}, revision {rebuilt.revision}."
    )
    for line in _missing_lines(plan, choice.point, rebuilt.time_ms, rebuilt.problems):
        say(line)


def warn_if_alive(plan: RestorePlan) -> None:
    """Advise stopping the old cluster if it may still run. Not for a rehearsal."""
    if time.time() * _MS - plan.newest_ms < _ALIVE_MS:
        say("The old cluster has just sent something: stop it, or clients may write to both.")


def _plan_lines(plan: RestorePlan, wanted: RestorePoint) -> Iterator[str]:
    copy, whose = plan.copy, f"the cluster {plan.cluster.cluster_id:x}"
    if wanted.revision is None:
        yield f"  {whose} as of {_when(plan.time_ms)}, entry {copy.index + plan.changes}"
    else:
        yield f"  {whose} at revision {wanted.revision}"
    proved = "proved" if copy.proved else "not proved"
    yield (
        f"  from the copy of {_when(copy.name.time_ms)}: revision {plan.manifest.revision},"
        f" {plan.manifest.size >> 20} MiB, {proved}"
    )
    most = "up to " if wanted.revision is not None else ""
    yield f"  and {most}{plan.changes} entries behind it"
    if wanted.revision is None:
        yield from _missing_lines(plan, wanted, plan.time_ms, ())


def _missing_lines(
    plan: RestorePlan, wanted: RestorePoint, time_ms: int, problems: Sequence[str]
) -> Iterator[str]:
    """Lines about changes that the restored state lacks."""
    for problem in problems:
        yield f"Damaged: {problem}."
    if wanted.revision is not None:
        return
    if wanted.time_ms is not None:
        restored = Moment(plan.time_ms, plan.index or 0)
        gap = gap_after(plan.cluster.timelines, plan.timeline, restored, wanted.time_ms)
        if gap:
            yield f"Missing: {gap}."
        elif not problems:
            yield "Missing: nothing that was acknowledged before that moment."
    elif (seconds := (plan.cluster.newest_ms - time_ms) / _MS) >= 1:
        yield f"Missing: the last {seconds:.0f} seconds of what was sent."
    else:
        yield "Missing: nothing that was sent."


def _when(time_ms: int) -> str:
    return f"{format_moment(time_ms)} ({format_age(time_ms, datetime.now(UTC))})"


def _time_ms(text: str) -> int:
    try:
        return int(parse_time(text, datetime.now(UTC)).timestamp() * _MS)
    except ValueError as reason:
        raise CommandUsageError(f"--at: {reason}") from None
