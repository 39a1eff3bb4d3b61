"""Makes a running node commit its store, or says why the store may lack the newest changes."""

import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.admin.calls import COMMIT, Empty
from kvshim.advice.findings import with_procedure
from kvshim.base.advice import with_steps
from kvshim.base.errors import KvshimError, StartupError
from kvshim.cluster.operator.admin_socket import SOCKET_NAME, AdminClient, AdminError, NoAnswer
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.lost_wal import wal_state
from kvshim.store.backend.member_file import MEMBER_NAME, Began, MemberNote, read_member
from kvshim.store.backend.paged_reader import PagedReader, store_in
from raft.paths import exists

_CALL_SECONDS_MAX: Final = 3.0
_SILENT_SECONDS: Final = 30.0
"""A node that did not answer is not asked again for this long: a hung one would delay each read."""


class NodeNotes:
    """Called before a node's store is read; gives sentences for `Reach.notes`."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._node = AdminClient(data_dir / SOCKET_NAME, _CALL_SECONDS_MAX)
        self._silent_until = 0.0

    def __call__(self) -> list[str]:
        began = time.monotonic()
        if began < self._silent_until:
            return self._without_answer()
        try:
            reply = self._node.call(COMMIT, Empty())
        except NoAnswer:
            if time.monotonic() - began >= _CALL_SECONDS_MAX:
                self._silent_until = began + _SILENT_SECONDS
            return self._without_answer()
        except AdminError:  # a refusal; the node soon commits by itself
            return []
        if reply.is_spare:
            return [
                "This node is a spare, so its store is out of date: run this command on a voter or"
                " a standby."
            ]
        if not reply.has_leader:
            return [
                "This member has no leader, so its store may lack acknowledged writes: restore the"
                " quorum as `kvshim status` advises, and try again."
            ]
        return []

    def _without_answer(self) -> list[str]:
        try:
            note = read_member(self._data_dir) or MemberNote()
        except StartupError as error:
            return [f"{with_procedure(error)}."]
        store = self._data_dir / f"kv-{note.generation}.db"
        if wal_state(wal_of(store), note).is_lost:
            return [
                f"{wal_of(store)} is missing, so the store may be old or inconsistent: put that"
                " file back, or read another member or the backups."
            ]
        if note.running and (note.began is Began.CACHE or exists(self._data_dir / RAFT_NAME)):
            return [
                "The node does not respond and did not stop cleanly, so its last writes may be"
                " missing here. It applies them from its log when it runs with a quorum."
            ]
        in_use = store_in(self._data_dir)
        if in_use is None or not (note.member_id or exists(self._data_dir / RAFT_NAME)):
            return ["The node is not running, so any other members may have newer data."]
        return _of_unused_file(in_use)


def file_notes(path: Path) -> Callable[[], list[str]]:
    """Like `NodeNotes`, for a store's file, which may or may not be in its data directory."""
    path = path.resolve()
    with suppress(KvshimError):
        if exists(path.with_name(MEMBER_NAME)) and path == store_in(path.parent):
            return NodeNotes(path.parent)
    return partial(_of_unused_file, path)


def _of_unused_file(path: Path) -> list[str]:
    from kvshim.cluster.operator.missing_writes import missing_writes  # slow to import

    with closing(PagedReader(path)) as store:
        missing = missing_writes(path, store, *store.applied())
    return [] if missing is None else [with_steps(f"{missing.finding}.", missing.steps)]
