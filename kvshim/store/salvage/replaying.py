"""Applies the rest of the log to the new store, and names the writes that may now differ.

A lost key still has its row in `kv` here, so comparisons of its numbers come out as they did, and
a write that replaces it takes it off the price.
"""

from kvshim.base.errors import DamagedRow, StorageError
from kvshim.base.requests import Put
from kvshim.base.types import KeyRange, LeaseID
from kvshim.store.apply.commands import Command
from kvshim.store.apply.entries import read_entry
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.statements import LIVE_LIVES
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView
from kvshim.store.salvage.logged import SalvageLog, parts_of, range_of, writes_of
from kvshim.store.salvage.price import SalvagePrice
from kvshim.store.salvage.report import LossKind
from kvshim.store.salvage.users import AUTH_LOSSES
from raft.interface import Entry


def replay_tail(store: Store, log: SalvageLog, price: SalvagePrice) -> None:
    """One entry with another effect shifts all later revisions, so all later writes are named."""
    replay = Replay(store)
    may_differ = price.has_lost(LossKind.SETTING, *AUTH_LOSSES)  # these can refuse any command
    for entry in log.entries(store.applied_index):
        written: list[KeyRange] = []
        if isinstance(command := read_entry(entry), Command):
            with store.read_once() as view:
                may_differ = may_differ or _depends_on_loss(command, view, price)
                written = [*map(range_of, writes_of(command.request)), *_revoked(command, view)]
        try:
            replay.apply([entry])
        except StorageError as error:
            if not isinstance(error.__cause__, DamagedRow):
                raise
            replay, may_differ = Replay(store), True
            replay.apply([Entry(entry.index, entry.term, b"")])
            price.lose(LossKind.WRITE, f"the write in log entry {entry.index} needs a lost value")
        for keys in written if may_differ else ():
            price.doubt(keys)


def _depends_on_loss(command: Command, view: ReadView, price: SalvagePrice) -> bool:
    if command.kind == "lease_revoke":  # any uncertain key may have had this lease
        return price.doubts(KeyRange(b"", None))
    parts = list(parts_of(command.request))
    leases = [LeaseID(part.lease) for part in parts if isinstance(part, Put) and part.lease]
    if price.has_lost(LossKind.LEASE) and not all(map(view.lease, leases)):
        return True
    return any(price.doubts(range_of(part)) for part in parts)


def _revoked(command: Command, view: ReadView) -> list[KeyRange]:
    keys = view.lease_keys(command.request.ID) if command.kind == "lease_revoke" else []
    return [KeyRange.of(key, b"") for key in keys]


def doubt_unshown_writes(view: ReadView, log: SalvageLog, price: SalvagePrice) -> None:
    """For a store whose position is unknown: name each key that lacks its last logged write."""
    unshown: set[bytes] = set()
    for command in log.commands():
        unshown.update(keys.start for keys in _revoked(command, view))
        for write in writes_of(command.request):
            if isinstance(write, Put):
                (unshown.discard if _shows(view, write) else unshown.add)(write.key)
            elif not (keys := range_of(write)).is_empty:
                unshown.discard(write.key)
                unshown.update(key for key, _ in view.iterate(*LIVE_LIVES.bind(keys)))
    for key in unshown:
        price.doubt(KeyRange.of(key, b""))


def _shows(view: ReadView, put: Put) -> bool:
    stored = [(pair.value, pair.lease) for pair in view.select(range_of(put))]
    return stored == [(put.value, put.lease)]
