"""What `export`, `import` and `restore` do about a damaged kv-N.db.

They look for damage only after they have failed, so a healthy store is not read once more.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

from google.protobuf.message import DecodeError

from kvshim.advice.damage_steps import DAMAGED_ROWS, find_newest_data, salvage_store
from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import KvshimError, StorageError, os_errors_as
from kvshim.cli.data.salvage_price import say_access, say_estimate, say_price
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar
from kvshim.cli.prompts import confirm
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.node.importing.options import ImportReport
from kvshim.recovery.directory.damaged_store import failed_check
from kvshim.recovery.offline.salvage_draft import LOST_NAME, salvage_draft
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.kept_files import backup_name, make_folders
from kvshim.store.backend.kine import is_sqlite
from kvshim.store.backend.member_file import MEMBER_NAME, read_member
from kvshim.store.backend.opening import has_foreign_wal
from kvshim.store.backend.own_files import BACKUPS_NAME, STORE
from kvshim.store.backend.saved_store import is_store
from kvshim.store.salvage.inputs import SalvageSource
from kvshim.store.salvage.report import UNKNOWN_KEYS
from raft.paths import exists


class DamagedSource(KvshimError):
    """A command has failed on a store that does not pass the check."""


@contextmanager
def naming_the_way_out(file: Path, target: Path | None = None) -> Iterator[None]:
    """Raise `DamagedSource` if the block fails, and `file` is a damaged store.

    `target` is the data directory that was to be made of the file.
    """
    try:
        yield
    except (KvshimError, DecodeError) as error:
        if not (finding := _damage_of(file)):
            raise
        raise DamagedSource(finding).with_advice(_way_out(file.absolute(), target)) from error


def _damage_of(file: Path) -> str:
    with suppress(KvshimError):  # the command's own error says why it cannot be read
        if is_store(file) or STORE.fullmatch(file.name):
            return failed_check(file.resolve())
    return ""


def _way_out(file: Path, target: Path | None) -> list[Step]:
    """A node's own store is better rebuilt in place, where its log continues it."""
    loses = UNKNOWN_KEYS if has_foreign_wal(file.resolve()) else DAMAGED_ROWS
    if target is None:
        return _recover_in_place(file.parent, loses)
    there = own_machine(target, NodeSetup.recorded(target))
    options, text = ("--from", str(file), "--allow-missing"), "restore its readable rows"
    command = there.kvshim("restore", *options)
    restore = [Step(text, command, there, loses=loses, needs=Needs.STOPPED_NODE)]
    if exists(target / MEMBER_NAME) or exists(target / RAFT_NAME):
        restore = there.restore(options, text, f"the node's data, and {loses}")
    if STORE.fullmatch(file.name) and is_sqlite(file.with_name(RAFT_NAME)):
        own = under(f"if you want to repair the node in {file.parent}", _way_out(file, None))
        return [*own, *under("if you want only this file's data", restore)]
    again = Step(
        "copy it again from a stopped node, along with its -wal file", condition="if it is a copy"
    )
    return [again, *under("if there is no intact copy", restore)]


def _recover_in_place(data_dir: Path, loses: str) -> list[Step]:
    setup, note = NodeSetup.recorded(data_dir), read_member(data_dir)
    is_alone = note is not None and note.peers is not None and not note.peers
    if is_alone and not setup.backup_to and is_sqlite(data_dir / RAFT_NAME):
        return salvage_store(own_machine(data_dir, setup), loses)
    return find_newest_data(own_machine(data_dir, setup))


def preview_damage(file: Path, data_dir: Path, *, accepts_loss: bool) -> bool:
    """Print the price of a store, if it is damaged. Raises `KvshimError` as the restore would."""
    if not (finding := _damage_of(file)):
        return False
    if not accepts_loss:
        raise DamagedSource(finding).with_advice(_way_out(file.absolute(), data_dir))
    from kvshim.store.salvage.rebuild import estimate_losses

    _say_found(finding)
    remove_leftovers()
    with scratch_dir() as scratch:
        say_estimate(estimate_losses(_source(file), scratch))
    return True


def restore_file(
    file: Path,
    data_dir: Path,
    staged: Path,
    load: Callable[[Path], ImportReport],
    *,
    accepts_loss: bool,
    yes: bool,
) -> ImportReport:
    """`load` a file into `staged`; or a damaged store's readable rows, if the operator agrees.

    With --replace, `staged` is a folder inside `data_dir`, which is locked. Otherwise they are one.
    """
    try:
        with naming_the_way_out(file, data_dir):
            return load(file)
    except DamagedSource as damage:
        if not accepts_loss:
            raise
        _say_found(damage.finding)
    replaces = staged != data_dir
    remove_leftovers()
    with nullcontext(data_dir) if replaces else scratch_dir() as folder:
        instead = ", or restore into a new --data-dir" if replaces else ", or set TMPDIR"
        require_space(folder, file.stat().st_size * (2 if replaces else 1), instead=instead)
        with salvage_draft(_source(file), folder, progress_bar) as draft:
            say_price(draft.report, draft.losses())
            if not yes:
                confirm()
            say_access(draft, own_machine(data_dir, NodeSetup.recorded(data_dir)))
            report = load(draft.path)
            kept = staged.with_suffix("") if replaces else backup_name(data_dir / BACKUPS_NAME)
            with os_errors_as(StorageError, f"cannot write {kept}"):
                make_folders(kept.parent, kept)
                draft.save_losses(kept)
    say(f"The list of losses is in {kept / LOST_NAME}.")
    return report


def _source(file: Path) -> SalvageSource:
    return SalvageSource(file.resolve(), None, may_ignore_wal=True)


def _say_found(finding: str) -> None:
    say(
        f"Found: {finding}.",
        "A restore takes its readable rows, without any writes that only the node's log has.",
    )
