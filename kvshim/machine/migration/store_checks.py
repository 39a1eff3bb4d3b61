"""Compares kvshim's store with a copy of the store that the distribution left on this machine.

That need not be the cluster's old store: a machine that was added later may have run alone first.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.progress import Progress
from kvshim.cluster.operator.admin_socket import ask_to_commit
from kvshim.machine.kubernetes.check_line import CheckLine, failed, ok, skipped
from kvshim.machine.kubernetes.sources import scratch_copy
from kvshim.machine.kubernetes.steps import Distribution
from kvshim.machine.migration.contents import (
    ClusterIdentity,
    api_server_ids,
    clusters_in,
    missed_keys,
)
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.pb.kvshim.member_pb2 import Members
from kvshim.store.apply.members import META_NAME
from kvshim.store.backend.member_file import (
    Began,
    read_member,
)
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.exchange.load import IMPORTED_REVISION

_KEYS_SHOWN: Final = 50


@contextmanager
def opened_stores(
    found: Distribution, data_dir: Path, members: int, progress: Progress
) -> Iterator[StoreChecks]:
    """`members` is the size of kvshim's cluster. Raises `KvshimError` for kvshim's own files."""
    with ExitStack() as stack:
        old: PagedReader | str = "This machine has no old store to compare with."
        options = ImportOptions(  # the move has made the full check
            ImportChecks.NONE, 0, skip_hash_check=True, accept_lost_entries=True, progress=progress
        )
        try:
            if (source := found.old_store()) is not None:
                old = stack.enter_context(scratch_copy(source, options))[0]
        except KvshimError as error:
            old = f"The old store cannot be read: {error}"
        ask_to_commit(data_dir)  # the API servers' Leases
        path, note = store_in(data_dir), read_member(data_dir)
        new = stack.enter_context(closing(PagedReader(path))) if path else None
        yield StoreChecks(
            found, old, new, began=note.began if note else Began.UNKNOWN, members=members
        )


class StoreChecks:
    """Judges the import, and chooses the way back that a failed check may advise."""

    def __init__(
        self,
        found: Distribution,
        old: PagedReader | str,
        new: PagedReader | None,
        *,
        began: Began,
        members: int,
    ) -> None:
        """`old` may be the reason why there is none."""
        self._found, self._old, self._new = found, old, new
        self._began, self._members = began, members
        self._before = {} if isinstance(old, str) else clusters_in(old)
        self._now = clusters_in(new) if new else {}
        self._servers_before = set() if isinstance(old, str) else api_server_ids(old, self._before)
        self._servers_now = api_server_ids(new, self._now) if new else set()
        self._imported = int((new and new.meta(IMPORTED_REVISION)) or 0)

    def is_old_store_empty(self) -> bool:
        """Whether it could be read, and holds no cluster."""
        return not isinstance(self._old, str) and not self._before

    def identity(self) -> CheckLine:
        found = self._found
        if self._new is None or self._new.is_unused():
            return skipped("This member holds no data: run the check on a voter too.")
        moved = [prefix for prefix, cluster in self._now.items() if self._was_moved(cluster)]
        if found.prefix in moved:
            return ok(f"kube-system kept its UID {self._now[found.prefix].uid or '(encrypted)'}.")
        if moved:
            return failed(
                f"The imported cluster is under {moved[0]}, but the API server uses {found.prefix}."
                f" Set {found.prefix_setting} to {moved[0]} on every server, and restart"
                f" {found.name}. That hides all objects that were created under {found.prefix}."
            )
        if self._imported and not any(map(self._was_imported, self._now.values())):
            return failed(f"kube-system is new: the import held no cluster. {self.way_back()}")
        if isinstance(self._old, str):
            return skipped(f"There is no record of an import. {self._old}")
        if not self._before:
            return skipped("There is no record of an import, and the old store is empty.")
        if self._was_shared() or self._started_empty_here():
            return failed(
                "kube-system has a new UID: kvshim does not hold the cluster of"
                f" {found.old_store()}. If you wanted a new cluster, delete that store."
                f" {self.way_back()}"
            )
        return skipped(
            f"{found.old_store()} holds another cluster than kvshim. That is normal if this machine"
            " ran alone before it was added. Run the check on a server that the cluster had before"
            " the move."
        )

    def completeness(self) -> CheckLine:
        if isinstance(self._old, str):
            return skipped(self._old)
        source, prefix = self._found.old_store(), self._common_prefix()
        if self._new is None or prefix is None or not self._imported:
            return skipped(f"This member has no record of an import from {source}.")
        missed = missed_keys(self._old, self._new, prefix, self._imported)
        if not missed:
            return ok(f"The import has every write that can be read from {source}.")
        shown = ", ".join(missed[:_KEYS_SHOWN]) + (", …" if len(missed) > _KEYS_SHOWN else "")
        return failed(
            f"The import ends at revision {self._imported}, and lacks later changes of {source}, to"
            f" {len(missed)} of its keys: {shown}. Repeat these changes, and delete the old store."
            f" {self.way_back()}"
        )

    def way_back(self) -> str:
        """Advice that says what each way back loses."""
        keeping = (
            f"The way back in {self._found.page} keeps all that kvshim holds, but nothing that is"
            " only in the old store."
        )
        if not self._has_same_servers():
            return f"The servers may have changed, so do not take your plan's way back. {keeping}"
        return (
            f"{keeping} To migrate again, take your plan's way back instead: it loses every change"
            " since the move, including Nodes that joined."
        )

    def _has_same_servers(self) -> bool:
        """Whether each member's machine has the old store, and that store has all its members."""
        if (
            self._new is None
            or not self._before
            or self._began in (Began.RESTORED, Began.RECOVERED)
        ):
            return False
        if Members.FromString(self._new.meta(META_NAME) or b"").removed:
            return False
        if not self._servers_before:
            return self._members == 1
        is_any_new = bool(self._servers_now - self._servers_before)
        return self._members == len(self._servers_before) and not is_any_new

    def _was_moved(self, cluster: ClusterIdentity) -> bool:
        if not cluster.uid:
            return self._was_imported(cluster) or cluster in self._before.values()
        if any(cluster.uid == old.uid for old in self._before.values()):
            return True
        is_contradicted = bool(self._before) and self._may_be_source()
        return self._was_imported(cluster) and not is_contradicted

    def _was_imported(self, cluster: ClusterIdentity) -> bool:
        return cluster.created <= self._imported

    def _was_shared(self) -> bool:
        """Whether several of today's API servers used this machine's old store."""
        return len(self._servers_before & self._servers_now) > 1

    def _may_be_source(self) -> bool:
        return self._began is Began.IMPORTED or self._was_shared()

    def _started_empty_here(self) -> bool:
        if self._imported or self._began in (
            Began.IMPORTED,
            Began.JOINED,
            Began.RESTORED,
            Began.RECOVERED,
        ):
            return False
        # Front ends do not record which of them was the first.
        return self._began is Began.FOUNDED or self._members == 1

    def _common_prefix(self) -> str | None:
        """Where both stores have one cluster with the same revisions. A dbctl backup has others."""
        for prefix, cluster in self._before.items():
            # Unrelated clusters often create kube-system at the same revision.
            if self._now.get(prefix) == cluster and (cluster.uid or self._may_be_source()):
                return prefix
        return None
