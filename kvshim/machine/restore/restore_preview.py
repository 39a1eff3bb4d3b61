"""`kvshim restore --replace --dry-run`: shows what the node would lose, and changes nothing."""

from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvshim.backup.restore.rebuild import NoSpaceToReplay
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.progress import SuccessiveBars
from kvshim.inspection.replacement_loss import replacement_loss
from kvshim.inspection.replacement_text import full_lines
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.machine.dialog import Dialog
from kvshim.machine.restore.restore_choice import say_damage, say_plan
from kvshim.store.backend.disk_reserve import require_space

_INSTEAD: Final = ", or set TMPDIR"


def preview_backups(dialog: Dialog, plan: RestorePlan, data_dir: Path) -> None:
    """Raises `KvshimError` if the backups cannot be restored."""
    say_plan(dialog, plan)
    with ExitStack() as stack:
        if scratch := scratch_for(dialog, plan.manifest.size + plan.backup.size, stack):
            try:
                run_cancellable(_rebuild(dialog, plan, scratch / "kv-1.db"))
            except NoSpaceToReplay as error:
                _say_unknown(dialog, f"{error}{_INSTEAD}")
            else:
                say_loss(dialog, data_dir, scratch / "kv-1.db")


def scratch_for(dialog: Dialog, size: int, stack: ExitStack) -> Path | None:
    """A temporary folder. The restore itself needs none, so the lack of one is not an error."""
    remove_leftovers()
    try:
        scratch = stack.enter_context(scratch_dir())
        require_space(scratch, size, instead=_INSTEAD)
    except KvshimError as error:
        _say_unknown(dialog, error)
        return None
    return scratch


async def _rebuild(dialog: Dialog, plan: RestorePlan, path: Path) -> None:
    with dialog.bars() as progress, SuccessiveBars(progress) as bars:
        store, rebuilt = await plan.rebuild(path, bars.begin)
    store.close()
    say_damage(dialog, rebuilt)
    if rebuilt.missing and rebuilt.missing != plan.target.missing:
        dialog.say(f"Missing: {rebuilt.missing}.")


def say_loss(dialog: Dialog, data_dir: Path, new_store: Path) -> None:
    try:
        loss = replacement_loss(data_dir, new_store)
    except KvshimError as error:
        _say_unknown(dialog, error)
    else:
        dialog.say(*full_lines(loss))


def _say_unknown(dialog: Dialog, reason: KvshimError | str) -> None:
    dialog.say(f"Cannot tell what this node would lose: {reason}.")
