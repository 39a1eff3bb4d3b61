"""`kvshim restore` creates the first member of a new cluster from a backup.

It has a store, a log and ids, and a CA and join tokens if its flags need them. All files are
created next to the draft of the store. Renaming the draft is the last step: before it no node
starts on them. The calling thread owns everything.
"""

import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import ProgressCallback
from kvshim.backup.layout.names import REHEARSAL
from kvshim.backup.restore.restore_plan import RebuiltStore, RestorePlan
from kvshim.base.errors import StartupError
from kvshim.cluster.membership.identity import FIRST_INDEX, new_cluster_id
from kvshim.config.model import RetentionFlags
from kvshim.config.url import Url
from kvshim.pb.kvshim.member_pb2 import BackupRetention, Member
from kvshim.pb.kvshim.token_pb2 import Token, TokenAddRequest
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from kvshim.recovery.offline.import_staging import (
    DRAFT_NAME,
    commit_draft,
    drafting,
    make_complete,
)
from kvshim.recovery.offline.new_cluster import leave_old_cluster
from kvshim.store.apply import backup_retention
from kvshim.store.apply.join_tokens import apply_token_add
from kvshim.store.apply.members import (
    members_of,
    store_cluster,
    store_founding,
    store_members,
    tie_breaker_of,
)
from kvshim.store.backend.datadir import FIRST_GENERATION, DataDir
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from kvshim.store.mvcc.revision_jump import skip_revisions
from kvshim.store.mvcc.store import Store, WriteBatch
from raft.interface import LogError, Term
from raft.storage.log_storage import LogStorage

TOKENS: Final = 2
"""A restore creates this many join tokens: enough for a cluster of three."""

TOKEN_SECONDS: Final = 24 * 3600
"""Tokens last longer than those of `kvshim add-node`, to allow for setting up machines."""

SPARE_BYTES: Final = 128 << 20
"""The changes since the full backup and the node's start need this much disk space."""

_NO_RETENTION: Final = RetentionFlags(None, None)


@dataclass(frozen=True, slots=True)
class NewMember:
    address: Url
    """Other members reach the new member at this address."""
    own_ca: bool
    rehearsal: bool
    is_address_detected: bool = False


@dataclass(frozen=True, slots=True)
class OldCluster:
    """Holds what a backup records about its cluster's setup. A snapshot records nothing."""

    members: Sequence[Member] = ()
    retention: RetentionFlags = _NO_RETENTION
    bytes_in_use: int = 0
    had_tie_breaker: bool = False
    had_auth: bool = False


@dataclass(frozen=True, slots=True)
class RestoredMember:
    """Describes the new member, and has join tokens for more."""

    rebuilt: RebuiltStore
    cluster_id: int
    revision: int
    """The store is at this revision; all earlier ones are compacted."""
    tokens: Sequence[JoinToken]
    address: Url
    old: OldCluster


async def restore(
    plan: RestorePlan, path: Path, new: NewMember, start_progress: Callable[[str], ProgressCallback]
) -> RestoredMember:
    """Create the data directory `path` for the `new` member.

    Raises `KvshimError`; then no data is left.
    """
    require_space_for(plan, path)
    with drafting(path) as directory:
        store, rebuilt = await plan.rebuild(path / DRAFT_NAME, start_progress)
        with closing(store):
            old, pki, now = _old_cluster(store), Pki.of(path), time.time()
            cluster_id, member_id = new_cluster_id(), secrets.randbits(64) or 1
            if new.own_ca:
                pki.found(cluster_id, member_id, [new.address.host], now)
            wanted_tokens = TOKENS if new.own_ca and not new.rehearsal else 0
            tokens = [JoinToken.create(pki.ca_fingerprint()) for _ in range(wanted_tokens)]
            # Clients may remember the old cluster's latest term, which is lower than the Unix time.
            term = Term(max(store.applied_term + 1, int(now)))
            raised = plan.new_revision(int(now * 1000)) - store.revision
            with store.write() as batch:
                leave_old_cluster(batch, rebuilt.predecessors)
                skip_revisions(batch, raised)
                store_cluster(batch, cluster_id)
                store_founding(batch, secrets.randbits(64) or 1)
                store_members(batch, [Member(id=member_id, peer_urls=[str(new.address)])])
                if new.rehearsal:
                    batch.meta_put(REHEARSAL, b"1")
                for token in tokens:
                    _store_token(batch, token, int(now * 1000))
                batch.set_applied(FIRST_INDEX, term)
                revision = int(batch.revision)
            _begin_log(directory, cluster_id, member_id, term)
            began = Began.REHEARSED if new.rehearsal else Began.RESTORED
            detected = (str(new.address),) if new.is_address_detected else ()
            own = MemberNote(cluster_id, member_id, FIRST_GENERATION, FIRST_INDEX, began)
            write_member(path, replace(own, detected_peer_urls=detected))
            make_complete(store)
        commit_draft(directory)
    return RestoredMember(rebuilt, cluster_id, revision, tokens, new.address, old)


def require_space_for(plan: RestorePlan, path: Path) -> None:
    """Raise `KvshimError` unless the disk of `path` can hold the backup and its store."""
    require_space(path, plan.manifest.size + plan.backup.size, SPARE_BYTES)


def mark_rehearsal(store: Store) -> None:
    """Mark the draft of an imported store, and its directory, as a rehearsal."""
    with store.write() as batch:
        batch.meta_put(REHEARSAL, b"1")
    write_member(store.backend.path.parent, MemberNote(began=Began.REHEARSED))


def _old_cluster(store: Store) -> OldCluster:
    with store.read() as view:
        kept = BackupRetention.FromString(view.meta(backup_retention.META_NAME) or b"")
        members, enabled = members_of(view), tie_breaker_of(view).enabled
        had_auth = (auth := view.auth()) is not None and auth.enabled
    retention = RetentionFlags(
        kept.keep_ms if kept.HasField("keep_ms") else None,
        kept.keep_daily_ms if kept.HasField("keep_daily_ms") else None,
    )
    return OldCluster(members, retention, store.backend.sizes().db_bytes_in_use, enabled, had_auth)


def _store_token(batch: WriteBatch, token: JoinToken, now_ms: int) -> None:
    kept = Token(
        id=token.id, verifier=token.verifier, expires_ms=now_ms + TOKEN_SECONDS * 1000, renews=0
    )
    apply_token_add(batch, TokenAddRequest(token=kept, now_ms=now_ms))


def _begin_log(directory: DataDir, cluster_id: int, member_id: int, term: Term) -> None:
    try:
        with closing(LogStorage.open(directory.raft_path)) as log:
            log.bootstrap(
                cluster_id, member_id, compacted_index=FIRST_INDEX, compacted_term=term, term=term
            )
    except LogError as error:
        raise StartupError(str(error)) from error
