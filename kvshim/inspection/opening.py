"""Opens the source for a data directory, or for backups.

Most commands need only the store, so the code for backups is imported when they are opened.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvshim.admin.calls import BACKUP_SETTINGS, Empty
from kvshim.advice.findings import with_procedure
from kvshim.backup.layout.encryption import keys_in
from kvshim.base.errors import KvshimError, Outdated
from kvshim.base.progress import Progress, no_progress
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient, AdminError, NoAnswer
from kvshim.config.service_variables import is_service_data_dir, service_setting
from kvshim.inspection.node_notes import NodeNotes
from kvshim.inspection.noted_times import NotedTimes
from kvshim.inspection.source import Source
from kvshim.inspection.store_source import StoreSource
from kvshim.store.backend.member_file import Began, MemberNote, read_member
from kvshim.store.backend.paged_reader import PagedReader, store_in
from raft.paths import exists

if TYPE_CHECKING:
    from kvshim.inspection.backups_source import BackupsSource, OwnCluster

_CALL_SECONDS_MAX: Final = 5.0


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """How to read backups."""

    key_files: Sequence[Path] = ()
    cluster: str = ""
    progress: Progress = no_progress
    url: str = ""
    """A node's backup destination; empty to ask the node."""
    on_opened: Callable[[str, Sequence[Path]], None] | None = None
    """Learns the destination and the key files once a node's backups could be opened."""


def open_store(data_dir: Path) -> StoreSource:
    """A node's store alone. Raises `KvshimError`."""
    return StoreSource.of_data_dir(data_dir, NotedTimes(data_dir), NodeNotes(data_dir))


def open_data_dir(data_dir: Path, backups: BackupOptions) -> Source:
    """All that a node can tell of the past. Raises `KvshimError`.

    Backups that the node names are opened when needed, and a failure is only a note in `reach`.
    """
    from kvshim.inspection.joined_source import JoinedSource

    with ExitStack() as opened:
        store = opened.enter_context(closing(open_store(data_dir)))
        open_own = partial(_open_own_backups, data_dir, backups)
        source = JoinedSource(store, open_own, open_own() if backups.url else None)
        opened.pop_all()
    return source


def open_backups(url: str, backups: BackupOptions) -> Source:
    """The backups in a destination. Raises `KvshimError`."""
    from kvshim.inspection.backups_source import BackupsSource

    return BackupsSource(url, keys_in(backups.key_files), backups.cluster, backups.progress)


def describe_backups(data_dir: Path, url: str) -> str:
    """A sentence on whether a node has backups, without opening them. `url` is from --backups."""
    try:
        if not url:
            _backup_settings(data_dir)
    except KvshimError as error:
        return f"Earlier moments cannot be read: {with_procedure(error)}."
    return "Earlier moments are read from the backups."


def _open_own_backups(data_dir: Path, backups: BackupOptions) -> BackupsSource:
    from kvshim.inspection.backups_source import BackupsSource

    url, key_files = backups.url, list(backups.key_files)
    if not url:
        url, key_file = _backup_settings(data_dir)
        if key_file and (not key_files or exists(Path(key_file))):
            key_files.append(Path(key_file))
    cluster = backups.cluster or _cluster_in(data_dir)
    source = BackupsSource(url, keys_in(key_files), cluster, backups.progress)
    if backups.on_opened is not None:
        backups.on_opened(url, key_files)
    return source


def _backup_settings(data_dir: Path) -> tuple[str, str]:
    """The node's destination and key file."""
    member = read_member(data_dir)
    if member is not None and member.began is Began.CACHE:
        raise KvshimError(
            "a front end makes no backups; pass a snapshot of that time in --from, if you have one"
        )
    try:
        node = AdminClient(data_dir / SOCKET_NAME, _CALL_SECONDS_MAX).call(BACKUP_SETTINGS, Empty())
    except NoAnswer as error:
        if is_service_data_dir(data_dir) and (url := service_setting("backup-to")):
            return url, service_setting("backup-key-file")
        raise type(error)(
            "only a running node can name its backup destination; if it has one, pass it in"
            " --backups"
        ) from None
    except AdminError as error:
        raise KvshimError(f"{error}, or pass the backup destination in --backups") from None
    return node.url, node.key_file


def _cluster_in(data_dir: Path) -> OwnCluster:
    from kvshim.inspection.backups_source import OwnCluster
    from kvshim.store.apply.members import cluster_of, founding_of

    path, member = store_in(data_dir), read_member(data_dir) or MemberNote()
    if path is None:
        raise Outdated(f"the store in {data_dir} was replaced while it was being read: try again")
    with closing(PagedReader(path)) as store:  # a store of 0.1.0 does not name its cluster
        return OwnCluster(cluster_of(store) or member.cluster_id, founding_of(store))
