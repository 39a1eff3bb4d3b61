"""`kvshim restore --replace --dry-run` of a snapshot: shows what the node would lose."""

from contextlib import ExitStack
from pathlib import Path

from kvshim.base.advice import labelled
from kvshim.cli.data.damaged_source import preview_damage
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.cli.terminal import TERMINAL
from kvshim.inspection.node_notes import file_notes
from kvshim.machine.facts.permissions import refuse_unreadable
from kvshim.machine.restore.restore_choice import WOULD_RESTORE, Choice
from kvshim.machine.restore.restore_preview import say_loss, scratch_for
from kvshim.node.importing.files import import_files
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.store.backend.saved_store import is_store
from kvshim.store.exchange.etcd_dir import store_of
from raft.paths import exists, is_dir


def preview_file(file: Path, choice: Choice, data_dir: Path) -> None:
    """Raises `KvshimError` if a snapshot cannot be restored."""
    refuse_unreadable(file)
    say(WOULD_RESTORE, f"  {file}")
    is_damaged = preview_damage(file, data_dir, accepts_loss=choice.point.allow_missing)
    if is_damaged and file.resolve().parent == data_dir.resolve():
        return
    if is_store(file):
        say(*labelled("Warning: {}", file_notes(file)()))
        say_loss(TERMINAL, data_dir, file.resolve())
        return
    options = ImportOptions(
        ImportChecks.NONE,
        bump_revision=0,
        accept_lost_entries=choice.point.allow_missing,
        progress=progress_bar,
        loss_option="--allow-missing",
    )
    stored = store_of(file) if is_dir(file) and exists(store_of(file)) else file
    with ExitStack() as stack:
        if scratch := scratch_for(TERMINAL, stored.stat().st_size, stack):
            report = import_files([file], scratch / "data", options)
            say(*labelled("Warning: {}.", report.warnings))
            say_loss(TERMINAL, data_dir, scratch / "data" / "kv-1.db")
