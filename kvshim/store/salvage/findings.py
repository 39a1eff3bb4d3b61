"""Examines a damaged store: what a new one would hold, and at which price."""

from collections import Counter
from itertools import islice
from typing import Final

from kvshim.pb.kvshim.member_pb2 import Members
from kvshim.store.apply.members import META_NAME
from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.disk_reserve import RESERVE_BYTES
from kvshim.store.backend.session import Session
from kvshim.store.salvage.donations import Donations
from kvshim.store.salvage.history import choose_versions
from kvshim.store.salvage.logged import SalvageLog, range_of, writes_of
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.position import read_position
from kvshim.store.salvage.present_keys import PresentKeys
from kvshim.store.salvage.price import SalvagePrice
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.report import LOSSES_LISTED, Grade, LossKind, Report
from kvshim.store.salvage.small_tables import read_alarms, read_leases, read_meta
from kvshim.store.salvage.users import read_users
from kvshim.store.salvage.witnesses import Witnesses

_WAL_IGNORED: Final = (
    "the file was copied while it changed, or is older than its WAL, so what is lost is unknown:"
    " recent writes may be missing, and deleted keys may be back"
)


class SalvageFindings:
    """Reads all of the old store, and writes only to the scratch database."""

    def __init__(self, old: OldStore, scratch: Session, progress: SalvageProgress) -> None:
        self.old = old
        self.price = price = SalvagePrice(scratch)
        self.log = log = SalvageLog(old.source, progress)
        self.meta = read_meta(old, price)
        self.seen = seen = Witnesses(old, scratch, progress)
        self.position = position = read_position(old, seen, log)
        seen.note_missing(position.revision)
        donors = old.source.donors
        self._silent = Donations(seen, position, progress).collect(donors) if donors else ()
        PresentKeys(seen, position.compact_revision, price).decide()
        self.keeps_history = choose_versions(seen, position)
        self.alarms = read_alarms(old, price)
        self.leases = read_leases(old, seen, log, price)
        self.users = read_users(old, self.meta, position, log, price)
        self._limit_grade()
        self.versions, kept_bytes = scratch.all(sql.KEPT_SIZE)[0]
        tail_bytes = sum(entry.size for entry in log.entries(position.index))
        # Pages may be half empty. The tail goes into the WAL too.
        store_bytes = min(2 * kept_bytes, max(kept_bytes, old.pages.count * old.pages.size))
        self._bytes_needed = store_bytes + 3 * tail_bytes + RESERVE_BYTES
        progress.end_phase()
        old.require_unchanged()

    def _limit_grade(self) -> None:
        if self.old.ignores_wal:  # its pages may be of different moments, and all look sound
            self.price.doubt_everything(_WAL_IGNORED)
        if not self.position.is_known:
            self.price.lose(
                LossKind.SETTING,
                "the store's position in the log is lost, so the latest changes of keys, leases"
                " and users may be missing",
            )
        if self.old.source.log is None:
            self.price.limit(Grade.INFERRED, "the log is lost, and may have held later writes")
        if self.old.source.has_lost_wal:
            self.price.limit(Grade.INFERRED, "the store's WAL file is lost")
        if not self.keeps_history:
            self.price.limit(Grade.PROVEN, "old versions of keys are unreadable")

    def report(self) -> Report:
        """The price so far, with the numbers of the old store."""
        losses = tuple(islice(self.price.losses(), LOSSES_LISTED))
        grade, reason = (Grade.LOSSY, losses[0].text) if losses else self.price.ceiling
        return Report(
            grade=grade,
            reason=reason,
            losses=losses,
            counts=Counter(loss.kind for loss in self.price.losses()),
            keys_kept=self.seen.scratch.all(sql.COUNT_KEPT)[0][0],
            loses_history=not self.keeps_history,
            needs_root=self.users is not None and self.users.needs_root,
            index=self.position.index,
            term=self.position.term,
            revision=self.position.revision,
            members=tuple(Members.FromString(self.meta.get(META_NAME, b"")).members),
            bytes_needed=self._bytes_needed,
            silent_donors=self._silent,
            warnings=tuple(self.price.warnings),
        )

    def best_grade(self, report: Report) -> Grade:
        """The grade if the rest of the log replaces each lost key that it may write."""
        if report.counts != {LossKind.KEY: len(report.losses)}:
            return report.grade
        lost = [loss.keys for loss in report.losses if loss.keys]
        for command in self.log.commands(self.position.index):
            if command.kind == "lease_revoke":
                lease = command.request.ID
                lost = [key for key in lost if not self.seen.has(sql.HAS_LEASE, key.start, lease)]
            for written in map(range_of, writes_of(command.request)):
                lost = [key for key in lost if not written.contains(key.start)]
        return report.grade if lost else self.price.ceiling[0]
