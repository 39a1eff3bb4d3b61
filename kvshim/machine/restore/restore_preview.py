"""Builds the store of a restore in a temporary folder, to show what the node would lose."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final

from kvshim.backup.restore.rebuild import NoSpaceToReplay
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.progress import SuccessiveBars
from kvshim.inspection.replacement_loss import ReplacementLoss, replacement_loss
from kvshim.inspection.replacement_text import brief_lines, full_lines
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.machine.dialog import Dialog
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap
from kvshim.machine.restore.restore_choice import say_damage, say_moment, say_plan
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.members import members_of
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.paged_reader import PagedReader

_INSTEAD: Final = ", or set TMPDIR"


type _Wording = Callable[[ReplacementLoss], Iterable[str]]


def preview_backups(dialog: Dialog, plan: RestorePlan, data_dir: Path) -> None:
    """Raises `KvshimError` if the backups cannot be restored."""
    say_plan(dialog, plan)
    _compare(dialog, plan, data_dir, full_lines)


def preview_briefly(dialog: Dialog, plan: RestorePlan, data_dir: Path) -> K3sBootstrap:
    """`preview_backups` for a guided restore. The result is empty if there is no space."""
    say_moment(dialog, plan)
    return _compare(dialog, plan, data_dir, brief_lines)


def recorded(dialog: Dialog, plan: RestorePlan) -> tuple[Sequence[Member], K3sBootstrap]:
    """What the backup has, or nothing if there is no space to read it. Raises `KvshimError`."""
    with ExitStack() as stack:
        try:
            path = _scratch(plan.manifest.size + plan.backup.size, stack) / "kv-1.db"
        except KvshimError:
            return (), K3sBootstrap()
        with suppress(NoSpaceToReplay):
            run_cancellable(_rebuild(dialog, plan, path))
            members = members_of(stack.enter_context(closing(PagedReader(path))))
            is_of_setup = any("--setup-for=k3s" in member.shared_flags for member in members)
            return members, K3sBootstrap.in_file(path) if is_of_setup else K3sBootstrap()
    return (), K3sBootstrap()


def _compare(dialog: Dialog, plan: RestorePlan, data_dir: Path, wording: _Wording) -> K3sBootstrap:
    with ExitStack() as stack:
        if scratch := scratch_for(dialog, plan.manifest.size + plan.backup.size, stack):
            try:
                run_cancellable(_rebuild(dialog, plan, scratch / "kv-1.db"))
            except NoSpaceToReplay as error:
                _say_unknown(dialog, f"{error}{_INSTEAD}")
            else:
                say_loss(dialog, data_dir, scratch / "kv-1.db", wording)
                return K3sBootstrap.in_file(scratch / "kv-1.db")
    return K3sBootstrap()


def scratch_for(dialog: Dialog, size: int, stack: ExitStack) -> Path | None:
    """A temporary folder. The restore itself needs none, so the lack of one is not an error."""
    try:
        return _scratch(size, stack)
    except KvshimError as error:
        _say_unknown(dialog, error)
        return None


def _scratch(size: int, stack: ExitStack) -> Path:
    remove_leftovers()
    scratch = stack.enter_context(scratch_dir())
    require_space(scratch, size, instead=_INSTEAD)
    return scratch


async def _rebuild(dialog: Dialog, plan: RestorePlan, path: Path) -> None:
    with dialog.bars() as progress, SuccessiveBars(progress) as bars:
        store, rebuilt = await plan.rebuild(path, bars.begin)
    store.close()
    say_damage(dialog, rebuilt)
    if rebuilt.missing and rebuilt.missing != plan.target.missing:
        dialog.say(f"Missing: {rebuilt.missing}.")


def say_loss(
    dialog: Dialog, data_dir: Path, new_store: Path, wording: _Wording = full_lines
) -> None:
    try:
        loss = replacement_loss(data_dir, new_store)
    except KvshimError as error:
        _say_unknown(dialog, error)
    else:
        dialog.say(*wording(loss))


def _say_unknown(dialog: Dialog, reason: KvshimError | str) -> None:
    dialog.say(f"Cannot tell what this node would lose: {reason}.")
