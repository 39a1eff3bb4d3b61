"""Single rules of a salvage. `mvcc/test_damaged_pages.py` tries every page."""

import subprocess
import sys
from contextlib import closing
from dataclasses import dataclass
from itertools import count

import apsw
import pytest

from kvshim.base.types import KeyRange
from kvshim.store.apply.replay import Replay
from kvshim.store.backend import salvage_statements
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.files import wal_of
from kvshim.store.exchange.load import summary
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.salvage import draft, rebuild
from kvshim.store.salvage.inputs import Donation, Hooks, Version
from kvshim.store.salvage.rebuild import DRAFT_NAME, estimate_losses, salvage
from kvshim.store.salvage.report import (
    BelowGrade,
    Grade,
    Interrupted,
    LossKind,
    NoRoom,
    SalvageError,
    Unsalvageable,
)
from kvshim.store.salvage.small_tables import ASSUMED_TTL_SECONDS
from kvshim.store.salvage.versions import deletion
from raft.storage.log_storage import LogStorage
from tests.store.exchange.support import change, compact
from tests.support.damaged_store import NEW_ROOT_HASH, Original
from tests.support.page_damage import PAGE_BYTES, page_roles

pytestmark = pytest.mark.tiny_limits


@pytest.fixture
def original(tmp_path) -> Original:
    """Each tree has one page."""
    made = Original(tmp_path)
    made.do(lease_grant={"ID": -5, "TTL": 70})
    made.put(b"a", b"old value")
    made.do(put={"key": b"a", "value": b"present value", "lease": -5})
    made.put(b"b", b"other value")
    made.stop()
    return made


def spoiled(original, text: bytes) -> dict[int, bytes]:
    return {original.images[-1].index(text): b"?"}


def roots(original, *trees: str) -> list[int]:
    numbers = dict(original.query("SELECT name, rootpage FROM sqlite_schema"))
    return [(numbers[tree] - 1) * PAGE_BYTES for tree in trees]


def zeroed(original, *trees: str) -> dict[int, bytes]:
    return dict.fromkeys(roots(original, *trees), bytes(PAGE_BYTES))


def outdated(original, *trees: str) -> dict[int, bytes]:
    return {at: original.images[0][at : at + PAGE_BYTES] for at in roots(original, *trees)}


def torn(page: bytes) -> bytes:
    """The page of the index, with garbage in place of its first entry."""
    return page[:-11] + b"\xff" * 11


def files(original) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in original.folder.glob("kv-*")}


def compact_log(original) -> None:
    with closing(LogStorage.open(original.source.log.path)) as log:
        log.save_hard_state(log.hard_state._replace(commit=log.last_index))
        log.compact(log.last_index)


@pytest.mark.parametrize(
    "change",
    [
        "key = x'7a'",
        "head = x''",
        "version = 9",
        "deleted = 1",
        "id = id + 4",
        "id = id + (1 << 40)",
        "create_id = create_id + 4",
    ],
)
def test_damaged_column_with_an_intact_copy_costs_nothing(original, change):
    with closing(apsw.Connection(str(original.finish().path))) as db:
        db.execute(f"UPDATE history SET {change} WHERE version = 2")
    (at,) = roots(original, "history")
    original.damage({at: original.path.read_bytes()[at : at + PAGE_BYTES]})
    assert original.salvaged(Grade.WHOLE).contents == original.expected


def test_rebuilt_store_is_checked_to_its_last_row(original, monkeypatch):
    def spoil(store, *_):
        with store.write():
            store.backend.writer.run("UPDATE kv SET create_id = 1 WHERE key = ?", (b"b",))

    monkeypatch.setattr(draft, "_settle_losses", spoil)
    with pytest.raises(SalvageError):
        original.finish().salvaged()


def test_rebuilt_store_has_no_version_that_its_compaction_has_ended(original, monkeypatch):
    def overwrite_and_compact(store, *_):
        for number in range(20):
            change(store, (b"a", b"%d" % number))
        compact(store, store.revision)

    monkeypatch.setattr(draft, "_settle_losses", overwrite_and_compact)
    built = salvage(original.finish().source, original.folder, at_least=Grade.WHOLE)
    with opened_store(built.path) as store:
        assert summary(store).versions == 2


def test_miscounted_free_byte_costs_nothing(original):
    original.finish().damage({at + 7: b"\1" for at in roots(original, "kv", "leases", "meta")})
    assert original.salvaged(Grade.WHOLE).contents == original.expected


def test_lowered_cell_count_of_a_small_table_is_a_loss(original):
    original.do(alarm={"action": "ACTIVATE", "memberID": 7, "alarm": "NOSPACE"})
    original.stop()
    original.finish().damage({at + 4: b"\0" for at in roots(original, "alarms")})
    assert original.salvaged().report.counts == {LossKind.SETTING: 1}


def test_foreign_overflow_page_of_a_role_is_a_loss(original):
    original.do(role_add={"name": "wide"})
    original.do(role_grant_permission={"name": "wide", "perm": {"key": b"k" * 2000}})
    original.stop()
    roles = page_roles(original.finish().path)
    (at,) = (at for at, role in roles.items() if role == "auth_roles overflow")
    original.damage({at: b"\n" * PAGE_BYTES})
    assert original.salvaged().report.counts == {LossKind.ROLE: 1}


def test_older_version_does_not_pass_when_two_trees_are_outdated(original):
    original.put(b"a", b"newest value")
    original.do(compaction={"revision": original.store.revision})
    original.stop()
    original.finish().damage(outdated(original, "kv", "history"))
    assert original.salvaged().contents.keys.keys() == {b"b"}


def test_torn_page_of_the_index_does_not_outvote_two_sound_trees(original):
    """Garbage in the end of an entry gives the life of `a` a later version."""
    with closing(apsw.Connection(str(original.finish().path))) as db:
        db.execute("UPDATE history SET id = id + (1 << 24) + 7 WHERE version = 2")
    (at,) = roots(original, "history_life")
    page = original.path.read_bytes()[at : at + PAGE_BYTES]
    original.damage({at: torn(page)})
    assert original.salvaged(Grade.PROVEN).contents.keys == original.expected.keys


def test_freed_page_does_not_outvote_a_torn_page_of_the_index(original):
    original.do(delete_range={"key": b"b"})
    original.stop()
    original.do(delete_range={"key": b"a"})
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    (freed,) = outdated(original.finish(), "history").values()
    (at,) = roots(original, "history_life")
    index = {at: torn(original.images[1][at : at + PAGE_BYTES])}
    original.damage(outdated(original, "kv") | index | {len(original.images[-1]): freed})
    assert b"b" not in original.salvaged().contents.keys


@pytest.mark.parametrize("tree", ["kv", "history", "history_life"])
def test_deleted_and_compacted_key_does_not_return_from_an_outdated_page(original, tree):
    for key in (b"a", b"b"):
        original.do(delete_range={"key": key})
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    original.finish().damage(outdated(original, tree))
    assert original.salvaged().contents.keys == {}


def test_deleted_key_that_only_a_freed_page_confirms_is_named(original):
    original.do(delete_range={"key": b"b"})
    original.do(compaction={"revision": original.store.revision})
    original.do(delete_range={"key": b"a"})
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    (freed,) = outdated(original.finish(), "history").values()
    original.damage(outdated(original, "kv") | {len(original.images[-1]): freed})
    outcome = original.salvaged()
    assert outcome.differing == {b"b"}
    assert [loss.keys for loss in outcome.report.losses] == [KeyRange.of(b"b", b"")]


def test_deleted_key_that_damage_has_hidden_from_a_compaction_is_named(original):
    original.do(delete_range={"key": b"b"})
    original.do(delete_range={"key": b"a"})
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    original.finish().damage(outdated(original, "history", "history_life"))
    outcome = original.salvaged()
    assert outcome.differing == {b"b"}
    assert [loss.keys for loss in outcome.report.losses] == [KeyRange.of(b"b", b"")]


def test_misnumbered_version_casts_no_doubt_on_the_key_with_that_number(original):
    puts = [{"request_put": {"key": b"k%02d" % n, "value": bytes(900)}} for n in range(16)]
    original.do(txn={"success": puts})
    original.put(b"z", b"")
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    ((version_id,),) = original.finish().query("SELECT id FROM kv WHERE key = ?", b"k01")
    stored = bytes([0x80 | version_id >> 21, 0x80, 0x80, 1])  # as SQLite encodes a rowid
    original.damage({original.images[-1].rindex(stored) + 3: bytes([9])})
    assert original.salvaged(Grade.PROVEN).differing == set()


def test_logged_write_takes_a_lost_key_off_the_price(original):
    original.swap(b"a", {"request_put": {"key": b"a", "value": b"replaced"}})
    original.finish().damage(spoiled(original, b"present value"))
    assert estimate_losses(original.source, original.folder).counts == {LossKind.KEY: 1}
    assert original.salvaged(Grade.PROVEN).contents.keys == original.expected.keys


def test_logged_read_of_an_old_revision_precedes_the_compaction(original):
    old_read = {"request_range": {"key": b"a", "revision": 2}}
    original.swap(b"b", old_read, {"request_put": {"key": b"c"}})
    original.finish().damage(spoiled(original, b"old value"))
    outcome = original.salvaged(Grade.PROVEN)
    assert outcome.report.loses_history
    assert b"c" in outcome.contents.keys


def test_write_that_needs_a_lost_value_is_discarded_and_later_writes_are_named(original):
    original.put(b"before", b"")
    original.do(put={"key": b"a", "ignore_value": True})
    original.put(b"after", b"")
    original.finish().damage(spoiled(original, b"present value"))
    before = files(original)
    with pytest.raises(BelowGrade):
        original.salvaged(Grade.PROVEN)
    assert files(original) == before
    report = original.salvaged().report
    assert report.counts[LossKind.WRITE] == 1
    assert {loss.keys.start for loss in report.losses if loss.keys} == {b"a", b"after"}


def test_lost_state_replays_nothing_and_names_the_unapplied_write(original):
    original.put(b"c", b"only in the log")
    original.finish().damage(zeroed(original, "state"))
    report = original.salvaged().report
    assert [loss.keys for loss in report.losses if loss.keys] == [KeyRange.of(b"c", b"")]
    assert report.index == original.source.log.last


def test_lost_lease_is_granted_again_with_its_logged_ttl_or_an_hour(original):
    original.finish().damage(zeroed(original, "leases"))
    assert original.salvaged().contents == original.expected
    compact_log(original)
    assert [lease.ttl for lease in original.salvaged().contents.leases] == [ASSUMED_TTL_SECONDS]


@pytest.mark.parametrize("is_applied", [True, False])
def test_lost_root_gets_a_new_password_and_authentication_stays_on(original, is_applied):
    original.add_user("root")
    original.stop()
    original.do(auth_enable={})
    if is_applied:
        original.stop()
    original.finish().damage(zeroed(original, "auth_users"))
    with pytest.raises(SalvageError):
        salvage(original.source, original.folder, at_least=Grade.LOSSY)
    auth = original.salvaged().contents.auth
    assert (auth.enabled, auth.users["root"].password) == (True, NEW_ROOT_HASH)
    assert auth.revision > original.expected.auth.revision


def test_switch_from_before_auth_enable_leaves_authentication_on(original):
    original.add_user("root")
    original.stop()
    original.do(auth_enable={})
    original.stop()
    (at,) = roots(original.finish(), "auth")
    original.damage({at: original.images[-2][at : at + PAGE_BYTES]})
    assert original.salvaged().contents == original.expected


def test_schema_from_before_the_first_user_is_refused(original):
    original.add_user("root")
    original.do(auth_enable={})
    original.stop()
    original.finish().damage({0: original.images[0][:PAGE_BYTES]})
    with pytest.raises(Unsalvageable):
        original.salvaged()


def test_store_of_another_cluster_or_older_than_the_log_is_refused(original):
    original.put(b"c", b"")
    with pytest.raises(Unsalvageable):
        original.finish().salvaged(cluster_id=99)
    compact_log(original)
    with pytest.raises(Unsalvageable):
        original.salvaged()


def test_lost_log_or_wal_proves_nothing(original):
    assert original.finish().salvaged(log=None).report.grade is Grade.INFERRED
    assert original.salvaged(has_lost_wal=True).report.grade is Grade.INFERRED


def test_truncated_file_costs_the_keys_at_its_end(original):
    original.put(b"long", b"x" * 3 * PAGE_BYTES)
    original.stop()
    original.finish().path.write_bytes(original.images[-1][: -PAGE_BYTES - 100])
    assert original.salvaged().differing == {b"long"}


def test_page_that_points_to_itself_costs_no_key(original):
    for number in range(9):
        original.put(b"%d" % number, bytes(1500))
    original.stop()
    (at,) = roots(original.finish(), "history")
    original.damage({at + 8: (at // PAGE_BYTES + 1).to_bytes(4)})
    assert original.salvaged(Grade.PROVEN).differing == set()


def test_wal_counts_up_to_its_last_commit_and_only_beside_its_own_file(original):
    original.put(b"c", b"in the file")
    original.stop()
    original.put(b"d", b"in the WAL")
    with opened_store(original.finish().path) as store:
        Replay(store).apply(original.entries)
        store.commit_pending()
        wal, revision = wal_of(original.path).read_bytes(), store.revision
    for content, expected in ((wal[:-1] + bytes([wal[-1] ^ 1]), revision - 1), (wal, revision)):
        original.damage({})
        wal_of(original.path).write_bytes(content)
        before = files(original)
        assert estimate_losses(original.source, original.folder).revision == expected
        assert files(original) == before
        assert original.salvaged(Grade.WHOLE).contents == original.expected
    original.path.write_bytes(original.images[0])
    with pytest.raises(Unsalvageable):
        original.salvaged()


def test_open_store_keeps_its_locks(original):
    original.put(b"c", b"in the WAL")
    lock = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
    with opened_store(original.finish().path, original.options) as store:
        Replay(store).apply(original.entries)
        store.commit_pending()
        original.salvaged(Grade.WHOLE)
        for path in (original.path, f"{original.path}-shm"):
            other = subprocess.run(
                [sys.executable, "-c", lock, path], capture_output=True, check=False
            )
            assert b"BlockingIOError" in other.stderr


def test_full_disk_changes_nothing_and_still_tells_the_price(original, monkeypatch):
    before = files(original.finish())
    monkeypatch.setattr(rebuild, "disk_usage", lambda _: DiskUsage(1000, 1 << 30))
    with pytest.raises(NoRoom) as refusal:
        original.salvaged()
    needed = estimate_losses(original.source, original.folder).bytes_needed
    assert (refusal.value.missing_bytes, files(original)) == (needed - 1000, before)


def test_scratch_database_does_not_fill_the_disk(original, monkeypatch):
    before = files(original.finish())
    monkeypatch.setattr(rebuild, "disk_usage", lambda _: DiskUsage(1000, 1 << 30))
    monkeypatch.setattr(salvage_statements, "CACHE_BYTES", PAGE_BYTES)
    with pytest.raises(NoRoom):
        estimate_losses(original.source, original.folder)
    assert files(original) == before


def test_cancelling_at_any_moment_leaves_no_file(original):
    original.put(b"c", b"")
    before = files(original.finish())
    for moment in count():
        answers = (call >= moment for call in count())
        hooks = Hooks(is_cancelled=answers.__next__)
        try:
            built = salvage(original.source, original.folder, at_least=Grade.WHOLE, hooks=hooks)
            break
        except Interrupted:
            assert files(original) == before
    assert moment > 20
    assert files(original) == before | {DRAFT_NAME: built.path.read_bytes()}
    assert built.path.stat().st_mode & 0o777 == 0o600


def test_store_that_changes_meanwhile_is_not_salvaged(original):
    def grow(*_):
        original.path.write_bytes(original.images[-1] + bytes(PAGE_BYTES))

    with pytest.raises(Interrupted):
        estimate_losses(original.finish().source, original.folder, Hooks(on_progress=grow))


@dataclass
class OtherMember:
    """Gives one version at a time."""

    name: str
    held: list[Version] | None
    is_complete: bool = True

    def versions(self, first_id, last_id):
        if self.held is None:
            return None
        given = [each for each in self.held if first_id <= each.id <= last_id][:1]
        return Donation(given, given[0].id if given else last_id, self.is_complete, 99, -1)


def all_versions(original) -> list[Version]:
    return [Version(*row[:10]) for row in original.query("SELECT * FROM history")]


def versions_so_far(original) -> list[Version]:
    with original.store.read_once() as view:
        return [Version(*row[:10]) for row in view.rows("SELECT * FROM history", ())]


def test_damaged_donors_together_make_the_store_whole(original):
    original.finish().damage(zeroed(original, "history"))
    first, *rest = all_versions(original)
    donors = [
        OtherMember("silent", None),
        OtherMember("two", [first._replace(value=b"damaged"), *rest], is_complete=False),
        OtherMember("three", [first], is_complete=False),
    ]
    report = original.salvaged(donors=donors[:2]).report
    assert (report.grade, report.silent_donors) == (Grade.PROVEN, ("silent",))
    assert original.salvaged(Grade.WHOLE, donors=donors).contents == original.expected


@pytest.mark.parametrize(("is_complete", "grade"), [(True, Grade.WHOLE), (False, Grade.PROVEN)])
def test_only_a_complete_donation_stands_in_for_the_index(original, is_complete, grade):
    original.finish().damage(zeroed(original, "history", "history_life"))
    donor = OtherMember("two", all_versions(original), is_complete)
    assert original.salvaged(donors=[donor]).report.grade is grade


def test_donor_supplies_old_keys_that_no_readable_tree_knows(original):
    original.put(b"c", b"newest value")
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    original.finish().damage(zeroed(original, "kv", "history", "history_life"))
    outcome = original.salvaged(donors=[OtherMember("two", all_versions(original))])
    assert outcome.contents.keys == original.expected.keys


def test_donor_supplies_the_old_version_of_a_key_deleted_since_the_compaction(original):
    original.do(compaction={"revision": original.store.revision})
    original.do(delete_range={"key": b"a"})
    original.stop()
    damage = spoiled(original.finish(), b"present value")
    original.damage(damage | zeroed(original, "ended", "history_life"))
    outcome = original.salvaged(Grade.WHOLE, donors=[OtherMember("two", all_versions(original))])
    assert outcome.contents == original.expected


@pytest.mark.parametrize("tree", ["kv", "history_life"])
def test_donor_that_has_not_compacted_revives_no_key(original, tree):
    held = versions_so_far(original)
    original.do(delete_range={"key": b"a"})
    original.put(b"c", b"newest value")
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.stop()
    original.finish().damage(zeroed(original, "history", tree))
    donors = [OtherMember("two", held), OtherMember("three", all_versions(original))]
    assert original.salvaged(Grade.INFERRED, donors=donors).contents == original.expected


def test_compacted_version_of_a_donor_hides_no_lost_write(original):
    """The index lacks revision 2, which is one bit away from the lost revision 6."""
    donor = OtherMember("two", versions_so_far(original), is_complete=False)
    original.do(compaction={"revision": original.store.revision})
    original.sweep()
    original.put(b"b", b"fifth revision")
    original.put(b"a", b"sixth revision")
    original.put(b"b", b"seventh revision")
    original.stop()
    original.finish().damage(zeroed(original, "kv") | spoiled(original, b"sixth revision"))
    report = original.salvaged(donors=[donor]).report
    assert [loss.keys for loss in report.losses] == [KeyRange.of(b"a", b"")]


def test_donors_that_disagree_are_refused(original):
    original.finish().damage(zeroed(original, "history"))
    held = all_versions(original)
    other = deletion(b"z", held[0].create_id, held[0].id)
    with pytest.raises(Unsalvageable):
        original.salvaged(donors=[OtherMember("two", held), OtherMember("three", [other])])
