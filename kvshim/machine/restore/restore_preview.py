"""`kvshim restore --replace --dry-run`: shows what the node would lose, and changes nothing."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kvshim.backup.restore.rebuild import NoSpaceToReplay
from kvshim.backup.restore.restore_plan import RestorePlan
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.progress import SuccessiveBars
from kvshim.inspection.replacement_loss import Effect, ReplacementLoss, replacement_loss
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.machine.dialog import Dialog
from kvshim.machine.restore.restore_choice import say_damage, say_plan
from kvshim.store.backend.disk_reserve import require_space

_INSTEAD: Final = ", or set TMPDIR"
_TITLES: Final = {
    Effect.REMOVED: "Keys that only this node has, which would be lost",
    Effect.CHANGED: "Keys whose value on this node would be replaced",
    Effect.ADDED: "Keys that this node has deleted or never had, which would be added",
}
_TITLES_IF_CONTINUED: Final = {
    Effect.REMOVED: "Keys of this node that those later writes delete",
    Effect.CHANGED: "Keys of this node that those later writes change",
}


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
        dialog.say(*_loss_lines(loss))


def _say_unknown(dialog: Dialog, reason: KvshimError | str) -> None:
    dialog.say(f"Cannot tell what this node would lose: {reason}.")


def _loss_lines(loss: ReplacementLoss) -> Iterator[str]:
    yield (
        f"This node is at revision {loss.own_revision}, and the data to restore at revision"
        f" {loss.new_revision}."
    )
    if loss.is_continued and loss.effects:
        yield "The data to restore has this node's writes, followed by later ones."
    for effect, title in (_TITLES_IF_CONTINUED if loss.is_continued else _TITLES).items():
        if keys := loss.effects.get(effect):
            yield f"{title}: {keys.count}"
            yield from (f"  {key.decode(errors='backslashreplace')}" for key in keys.examples)
            if more := keys.count - len(keys.examples):
                yield f"  and {more} more"
    if loss.unretained:
        yield (
            "Warning: these volumes would lose the reclaim policy Retain, so deleting their claims"
            f" would delete their data: {', '.join(loss.unretained)}."
        )
    if loss.effects and not loss.is_continued and loss.new_revision > loss.own_revision:
        yield "A higher revision does not prove that the data to restore has this node's writes."
    if loss.doubt:
        yield f"This node may lose writes that could not be compared: {loss.doubt}."
    elif not loss.effects:
        yield "This node would lose no key: the data to restore equals its own, or continues it."
    yield "Not compared: other members, leases, users and roles, and any writes from now on."
