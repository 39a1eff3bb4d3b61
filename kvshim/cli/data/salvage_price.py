"""Finds out and prints what rebuilding a damaged store costs, for `recover` and `restore`."""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from kvshim.advice.damage_steps import MAKE_SPACE
from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, printed
from kvshim.base.errors import StorageError
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.recovery.directory.damaged_store import DamagedStore
from kvshim.recovery.directory.recovery_plan import RecoveryPlan
from kvshim.recovery.offline.member_sources import member_sources
from kvshim.recovery.offline.offline_member import OfflineMember, RecoverError
from kvshim.recovery.offline.recovery import make_room
from kvshim.recovery.offline.salvage_draft import LOST_NAME, SalvageDraft, loss_line, salvage_draft
from kvshim.store.backend.datadir import DataDir
from kvshim.store.salvage.report import LossKind, NoRoom, Report
from raft.paths import exists


@contextmanager
def salvaged_member(
    directory: DataDir, found: OfflineMember, damaged: DamagedStore, backups: Path
) -> Iterator[SalvageDraft]:
    """The draft comes before the question, since only the replay of the log shows the price."""
    say(f"Found: {damaged.finding}.")
    with _advising_on_space(StorageError):
        make_room(directory, found, backups)
    with _advising_on_space(NoRoom), ExitStack() as drafts:
        with member_sources(directory.path, found) as donors:
            source = replace(damaged.source, donors=donors)
            draft = drafts.enter_context(salvage_draft(source, directory.path, progress_bar))
        yield draft


@contextmanager
def _advising_on_space(lack: type[StorageError]) -> Iterator[None]:
    """Add the ways out of a full disk to errors of this kind."""
    try:
        yield
    except lack as error:
        raise RecoverError(error.finding).with_advice(MAKE_SPACE) from error


def name_losses(plan: RecoveryPlan) -> None:
    """Say where the list is, if the recovery was a salvage."""
    if exists(losses := Path(plan.backup) / LOST_NAME):
        say(f"The new store passes the check. The list of losses is in {losses}.")


def say_estimate(report: Report) -> None:
    """Print the first losses that a survey has found."""
    lines = [loss_line(loss) for loss in report.losses]
    if more := sum(report.counts.values()) - len(lines):
        lines.append(f"and {more} more, which the command lists before it asks")
    say_price(report, lines)


def say_price(report: Report, losses: Iterable[str]) -> None:
    """Print the losses unwrapped, and then their sum, since a long list scrolls away."""
    if report.losses:
        say("What the damage costs:")
    for line in losses:
        say(f"  {line}")
    lost, uncertain = (report.counts.get(kind, 0) for kind in (LossKind.KEY, LossKind.UNCERTAIN))
    total = f"unknown ({lost} named)" if uncertain else lost
    say(
        f"Keys kept: {report.keys_kept}. Keys lost: {total}. Uncertain keys or ranges: {uncertain}."
    )
    if uncertain:
        say("An uncertain key may be missing or outdated, or may be back after its deletion.")
    for warning in report.warnings:
        say(f"Warning: {warning}.")
    if report.losses and report.silent_donors:
        say(f"Warning: no answer from {', '.join(report.silent_donors)}, which may have this data.")
    if report.needs_root:
        say("Authentication stays on. The user root gets a new password, which is printed once.")


def say_access(draft: SalvageDraft, here: Machine) -> None:
    """Say how to log in. Call it before the draft is installed, or a crash locks everyone out."""
    if draft.root_password:
        say(f"The new password of the user root, which is not saved: {draft.root_password}")
    if draft.report.counts.get(LossKind.AUTH):
        disable = Step(
            "turn it off after the start",
            here.etcdctl("--user", "root", "auth", "disable"),
            here,
            condition="if authentication was off before",
            needs=Needs.RUNNING_NODE,
        )
        say("Authentication is on, because the damage hides whether it was.", *printed([disable]))
