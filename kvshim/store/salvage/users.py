"""Reads users and roles. Damage never turns authentication off, nor locks the operator out."""

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError

from kvshim.auth.state import FIRST_REVISION, ROOT
from kvshim.pb.etcd.auth_pb2 import Role, User
from kvshim.store.apply.commands import Command
from kvshim.store.backend.raw_trees import TreeShape, typed
from kvshim.store.backend.session import Row
from kvshim.store.mvcc import auth_switch
from kvshim.store.mvcc.revision_jump import first_revision
from kvshim.store.mvcc.store import WriteBatch
from kvshim.store.salvage.logged import SalvageLog
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.position import StorePosition
from kvshim.store.salvage.price import SalvagePrice
from kvshim.store.salvage.report import LossKind

AUTH_LOSSES: Final = (LossKind.AUTH, LossKind.USER, LossKind.ROLE)

_NOW_ENABLED: Final = "whether authentication was enabled is unknown; now it is"


@dataclass(frozen=True, slots=True)
class SalvagedUsers:
    """The three tables of authentication, with encoded users and roles by name."""

    is_enabled: bool
    revision: int
    users: dict[str, bytes]
    roles: dict[str, bytes]

    @property
    def needs_root(self) -> bool:
        return self.is_enabled and not _has_root(self.users)

    def write(self, batch: WriteBatch, root_hash: bytes) -> None:
        """Store them, before the log is applied."""
        batch.auth_put(int(self.is_enabled), self.revision)
        for name, user in self.users.items():
            batch.auth_user_put(name, user)
        for name, role in self.roles.items():
            batch.auth_role_put(name, role)
        self._restore_root(batch, root_hash)

    def settle_losses(self, batch: WriteBatch, root_hash: bytes) -> None:
        """Invalidate all tokens. Any earlier, that would refuse the logged commands too."""
        stored = batch.auth()
        assert stored is not None
        revision = first_revision(stored.revision, int(time.time() * 1000))
        batch.auth_put(int(stored.enabled), revision)
        self._restore_root(batch, root_hash)  # the log may have changed the password
        if stored.enabled and ROOT not in self.roles:
            batch.auth_role_put(ROOT, Role(name=ROOT.encode()).SerializeToString())

    def _restore_root(self, batch: WriteBatch, root_hash: bytes) -> None:
        if self.needs_root:
            root = User(name=ROOT.encode(), password=root_hash, roles=[ROOT])
            batch.auth_user_put(ROOT, root.SerializeToString())


def read_users(
    old: OldStore,
    meta: Mapping[str, bytes],
    position: StorePosition,
    log: SalvageLog,
    price: SalvagePrice,
) -> SalvagedUsers | None:
    """None for a store that never had any."""
    found = _read_tables(old, meta, position, log, price)
    is_off = found is None or not found.is_enabled
    if old.ignores_wal and is_off and _was_enabled_later(old, position, log):
        price.lose(LossKind.AUTH, _NOW_ENABLED)
        price.lose(LossKind.USER, "users and roles may be lost or outdated")
        found = found or SalvagedUsers(
            is_enabled=False, revision=FIRST_REVISION, users={}, roles={}
        )
        return replace(found, is_enabled=True)
    return found


def _was_enabled_later(old: OldStore, position: StorePosition, log: SalvageLog) -> bool:
    """Does the log or the ignored WAL show an `auth enable` that the replay will not repeat?"""
    if position.is_known and _ends_enabled(log.commands(position.index)):
        return False
    switch = old.rows_with_wal("auth", TreeShape(0, _valid_switch))
    is_off_in_wal = switch is None or [enabled for _, enabled, _ in switch] == [0]
    return not is_off_in_wal or _ends_enabled(log.commands())


def _read_tables(
    old: OldStore,
    meta: Mapping[str, bytes],
    position: StorePosition,
    log: SalvageLog,
    price: SalvagePrice,
) -> SalvagedUsers | None:
    if not old.has_auth:
        return None
    users, has_all_users = old.small_table("auth_users", TreeShape(1, partial(_valid, User)))
    roles, has_all_roles = old.small_table("auth_roles", TreeShape(1, partial(_valid, Role)))
    switch, is_known = old.small_table("auth", TreeShape(0, _valid_switch))
    is_known &= len(switch) == 1
    _, is_enabled, revision = switch[0] if is_known else (1, False, FIRST_REVISION)
    is_enabled = is_enabled or auth_switch.proves_enabled(meta.get(auth_switch.META_NAME), revision)
    if not is_enabled and not (has_all_users and position.is_known):
        # A logged `auth enable` would now be refused, or skipped.
        is_known &= not _ends_enabled(log.commands(position.index if position.is_known else None))
    if not is_known:
        is_enabled = not has_all_users or _has_root(dict(users))  # it cannot be on without root
        if is_enabled:
            price.lose(LossKind.AUTH, _NOW_ENABLED)
        else:
            price.lose(LossKind.SETTING, "the revision of users and roles is lost")
    found = SalvagedUsers(bool(is_enabled), revision, dict(users), dict(roles))
    if not has_all_users or found.needs_root:
        price.lose(LossKind.USER, f"users may be lost or outdated ({len(users)} readable)")
    if not has_all_roles:
        price.lose(LossKind.ROLE, f"roles may be lost or outdated ({len(roles)} readable)")
    return found


def _has_root(users: dict[str, bytes]) -> bool:
    return ROOT in User.FromString(users.get(ROOT, b"")).roles


def _ends_enabled(commands: Iterable[Command]) -> bool:
    kinds = [each.kind for each in commands if each.kind in ("auth_enable", "auth_disable")]
    return kinds[-1:] == ["auth_enable"]


def _valid_switch(row: Row) -> Row | None:
    return row if typed(int, int, int)(row) and row[:2] in ((1, 0), (1, 1)) else None


def _valid(kind: type[User | Role], row: Row) -> Row | None:
    try:
        is_valid = typed(bytes, bytes)(row) and kind.FromString(row[1]).name == row[0]
        return (row[0].decode(), row[1]) if is_valid else None
    except DecodeError, UnicodeDecodeError:
        return None
