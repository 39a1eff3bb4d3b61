"""What survives when old data begins a new cluster, for each command and each piece of state."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.names import REHEARSAL
from kvshim.backup.layout.predecessors import restored_from
from kvshim.base.types import LeaseID
from kvshim.cli.data import recover, restore
from kvshim.node.importing.files import import_files
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.pb.etcd.rpc_pb2 import NOSPACE
from kvshim.pb.kvshim.command_pb2 import LogMoveRequest
from kvshim.pb.kvshim.member_pb2 import BackupRetention, Member, RoleNumbers, TieBreakerState
from kvshim.pb.kvshim.token_pb2 import Token, Tokens
from kvshim.store.apply import backup_retention, join_tokens, log_move, members, role_numbers
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.paged_reader import store_in
from kvshim.store.exchange.load import IMPORTED_REVISION
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store
from raft.interface import Index, Term
from raft.storage.log_storage import LogStorage
from tests.support.backups import CLUSTER, Source, content

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

OWN, OTHER, FOUNDING = 0xA1, 0xA2, 0xF0
LEASE = LeaseRecord(LeaseID(99), 500, 3)
COMMANDS = ("import", "restore", "recover")
ALL, NONE = set(COMMANDS), set()

KEPT_BY = {
    "keys": ALL,
    "leases": ALL,
    "remaining time of leases": NONE,
    "numbers of the roles": ALL,
    "retention of backups": ALL,
    "old cluster as a predecessor": ALL,
    "cluster id": NONE,
    "other members": NONE,
    "alarms of other members": NONE,
    "join tokens": NONE,
    "tie-breaker": NONE,
    "move of the log": NONE,
    "own member": {"recover"},
    "own alarms": {"recover"},
    "ids of other members, as removed": {"recover"},
    "founding": {"recover"},
    "revision of an earlier import": {"recover"},
}

META = {
    role_numbers.META_NAME: RoleNumbers(voters=5).SerializeToString(),
    backup_retention.META_NAME: BackupRetention(keep_ms=90_000).SerializeToString(),
    join_tokens.META_NAME: Tokens(tokens=[Token(expires_ms=1 << 60)]).SerializeToString(),
    members.TIE_BREAKER_NAME: TieBreakerState(enabled=True).SerializeToString(),
    log_move.META_NAME: LogMoveRequest(address="database").SerializeToString(),
    IMPORTED_REVISION: b"7",
}


async def make_old_cluster(folder: Path, meta: dict[str, bytes]) -> dict[bytes, bytes]:
    """Write a stopped member to `old` and its backups to `backups`, and return its keys."""
    (folder / "backups").mkdir()
    source = Source(folder / "source", await Folder.open(folder / "backups"), seed=3)
    source.write(20)
    with source.store.write() as batch:
        members.store_cluster(batch, CLUSTER)
        members.store_founding(batch, FOUNDING)
        members.store_members(batch, [Member(id=OWN), Member(id=OTHER)])
        batch.lease_put(LEASE)
        for member in (OWN, OTHER):
            batch.alarm_put(member, NOSPACE)
        for name, value in meta.items():
            batch.meta_put(name, value)
    await source.copy()
    index, term = Index(source.store.applied_index), Term(source.store.applied_term)
    with closing(DataDir.open(folder / "old")) as old:
        source.store.copy(old.kv_path, lambda _: None)
        with closing(LogStorage.open(old.raft_path)) as log:
            log.bootstrap(CLUSTER, OWN, compacted_index=index, compacted_term=term, term=term)
    with closing(source):
        return content(source.store)


def make_new_cluster(command: str, folder: Path) -> Path:
    """Run the command, and return the new store."""
    new = folder / command
    if command == "import":
        import_files([folder / "old" / "kv-1.db"], new, ImportOptions(checks=ImportChecks.NONE))
    elif command == "restore":
        source = f"--from={folder / 'backups'}"
        assert restore.run([source, f"--data-dir={new}", "--address=127.0.0.1:9"]) == 0
    else:
        shutil.copytree(folder / "old", new)
        consent = ["--from-this-node", "--accept-data-loss", "--yes"]
        assert recover.run([*consent, f"--data-dir={new}"]) == 0
    return store_in(new)


def survivors(store: Store, keys: dict[bytes, bytes]) -> dict[str, bool]:
    has_keys = content(store) == keys
    with store.read() as view:
        kept = {name for name, value in META.items() if view.meta(name) == value}
        leases = {lease.id: lease for lease in view.leases()}
        ids = {member.id for member in members.members_of(view)}
        tokens = Tokens.FromString(view.meta(join_tokens.META_NAME) or b"").tokens
        return {
            "keys": has_keys,
            "leases": leases[LEASE.id].ttl == LEASE.ttl,
            "remaining time of leases": leases[LEASE.id].remaining_ttl != 0,
            "numbers of the roles": role_numbers.META_NAME in kept,
            "retention of backups": backup_retention.META_NAME in kept,
            "old cluster as a predecessor": restored_from(view) == CLUSTER,
            "cluster id": members.cluster_of(view) == CLUSTER,
            "other members": OTHER in ids,
            "alarms of other members": (OTHER, NOSPACE) in view.alarms(),
            "join tokens": any(token.expires_ms == 1 << 60 for token in tokens),
            "tie-breaker": members.tie_breaker_of(view).enabled,
            "move of the log": log_move.log_move_of(view) is not None,
            "own member": OWN in ids,
            "own alarms": (OWN, NOSPACE) in view.alarms(),
            "ids of other members, as removed": OTHER in members.removed_of(view),
            "founding": members.founding_of(view) == FOUNDING,
            "revision of an earlier import": IMPORTED_REVISION in kept,
        }


@pytest.mark.parametrize("command", COMMANDS)
def test_new_cluster_keeps_the_listed_state_of_the_old_one(command, tmp_path):
    keys = asyncio.run(make_old_cluster(tmp_path, META))
    assert keys
    with opened_store(make_new_cluster(command, tmp_path)) as store:
        assert survivors(store, keys) == {state: command in by for state, by in KEPT_BY.items()}


@pytest.mark.parametrize("command", COMMANDS)
def test_only_a_recovered_rehearsal_stays_a_rehearsal(command, tmp_path):
    asyncio.run(make_old_cluster(tmp_path, {REHEARSAL: b"1"}))
    with opened_store(make_new_cluster(command, tmp_path)) as store, store.read() as view:
        assert bool(view.meta(REHEARSAL)) == (command == "recover")
