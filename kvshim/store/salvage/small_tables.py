"""Reads `meta`, `alarms` and `leases`. They have no second witness, so any gap is a loss."""

from collections.abc import Mapping
from typing import Final

from google.protobuf.message import DecodeError, Message

from kvshim.pb.kvshim import command_pb2, member_pb2, token_pb2
from kvshim.store.apply import join_tokens, log_move, members, role_numbers
from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.raw_trees import TreeShape, typed
from kvshim.store.backend.session import Row
from kvshim.store.backend.version_ids import first_id
from kvshim.store.salvage.logged import SalvageLog
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.price import SalvagePrice
from kvshim.store.salvage.report import LossKind, Unsalvageable
from kvshim.store.salvage.witnesses import Witnesses

ASSUMED_TTL_SECONDS: Final = 3600

_MESSAGES: Final[Mapping[str, type[Message]]] = {
    members.META_NAME: member_pb2.Members,
    members.RETENTION_NAME: member_pb2.BackupRetention,
    members.TIE_BREAKER_NAME: member_pb2.TieBreakerState,
    role_numbers.META_NAME: member_pb2.RoleNumbers,
    join_tokens.META_NAME: token_pb2.Tokens,
    log_move.META_NAME: command_pb2.LogMoveRequest,
}


def read_meta(old: OldStore, price: SalvagePrice) -> dict[str, bytes]:
    """Raises `Unsalvageable` for another cluster's store."""
    source = old.source
    rows, is_whole = old.small_table("meta", TreeShape(1, _valid_setting))
    meta: dict[str, bytes] = dict(rows)
    cluster_id = int.from_bytes(meta.get(members.CLUSTER_NAME, b""))
    if is_whole and source.cluster_id and cluster_id not in (0, source.cluster_id):
        raise Unsalvageable(
            f"{source.path} belongs to cluster {cluster_id:x}, not to {source.cluster_id:x}"
        )
    if source.own is not None and members.META_NAME not in meta:
        meta[members.META_NAME] = member_pb2.Members(members=[source.own]).SerializeToString()
        is_whole = False
    if not is_whole:
        if source.cluster_id:
            meta[members.CLUSTER_NAME] = source.cluster_id.to_bytes(8)
        price.lose(
            LossKind.SETTING,
            "the member list, join tokens, the settings of `kvshim roles`, the backup retention"
            " and the links to earlier clusters' backups may be lost",
        )
    return meta


def _valid_setting(row: Row) -> Row | None:
    if not typed(bytes, bytes)(row):
        return None
    try:
        if (name := row[0].decode()) in _MESSAGES:
            _MESSAGES[name].FromString(row[1])
    except DecodeError, UnicodeDecodeError:
        return None
    return name, row[1]


def read_alarms(old: OldStore, price: SalvagePrice) -> list[Row]:
    rows, is_whole = old.small_table("alarms", TreeShape(2, _valid_alarm))
    if not is_whole:
        price.lose(LossKind.SETTING, "active alarms may be lost")
    return rows


def _valid_alarm(row: Row) -> Row | None:
    """A misplaced page of the index has two numbers too, but those are ids."""
    return row if typed(int, int)(row) and row[1] < first_id(1) else None


def read_leases(old: OldStore, seen: Witnesses, log: SalvageLog, price: SalvagePrice) -> list[Row]:
    """A lost lease is granted again, so that its keys neither vanish nor stay forever."""
    rows, is_whole = old.small_table("leases", TreeShape(0, typed(int, int, int)))
    lost = {lease for (lease,) in seen.rows(sql.LEASES_IN_USE)} - {row[0] for row in rows}
    ttls = dict.fromkeys(lost, ASSUMED_TTL_SECONDS)
    for command in log.commands() if lost else ():
        if command.kind == "lease_grant" and command.request.ID in lost:
            ttls[command.request.ID] = command.request.TTL
    if lost or not is_whole:
        price.lose(
            LossKind.LEASE,
            f"leases may be lost; those with keys ({len(lost)}) are granted again, for one hour"
            " unless the log has their TTL",
        )
    return rows + [(lease, ttl, 0) for lease, ttl in ttls.items()]
