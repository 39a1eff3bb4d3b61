"""For a bad day, a fault of 0.3.0 and the kind of failure that reveals it."""

from tests.support.planted import SourceEdit

SOLE_VOTER_IGNORES_DAMAGE = SourceEdit(
    "kvshim/cluster/integrity/self_repair.py",
    "def report(self, finding: str) -> None:",
    "def report(self, finding: str) -> None:\n        return",
)
REACHABLE_VOTERS_COUNT = SourceEdit(
    "kvshim/cluster/operator/status.py",
    "reported=reported,\n            failing=failing,",
    "reported=(), failing=set(),",
)
ADVICE_IGNORES_BACKUPS = SourceEdit(
    "kvshim/cluster/operator/newest_data.py",
    "[*own[-1:], *(each for each in self.candidates if each.is_fork)]",
    "[each for each in self.candidates if each.origin is not Origin.BACKUPS][:1]",
)
EMPTY_NODE_DOES_NOT_WAIT = SourceEdit(
    "kvshim/node/run.py", "if is_unasked and config.backup is not None:", "if False:"
)
EMPTY_NODE_DOES_NOT_WARN = SourceEdit(
    "kvshim/backup/component.py",
    "map(self._warning, sender.housekeeping.left_behind)",
    "[c for c in map(self._warning, sender.housekeeping.left_behind) if c.code != 'started-empty']",
)
UNUSABLE_STORE_IS_REFUSED = SourceEdit(
    "kvshim/recovery/repairs/store_repair.py", "finding := store_damage(facts)", "finding := ''"
)

ON_BAD_DAYS = {
    "bad-page-of-1": ([SOLE_VOTER_IGNORES_DAMAGE], "no reads"),
    "old-images-of-all-of-3": ([REACHABLE_VOTERS_COUNT], "no reads"),
    "survivor-is-behind-of-3": ([ADVICE_IGNORES_BACKUPS], "lost"),
    "reimaged-of-1": ([EMPTY_NODE_DOES_NOT_WAIT, EMPTY_NODE_DOES_NOT_WARN], "lost"),
    "bad-header-of-3": ([UNUSABLE_STORE_IS_REFUSED], "unhealed"),
}
