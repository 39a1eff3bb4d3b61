"""The past from backups is what a watcher saw, and what is not kept is said."""

import asyncio
import shutil
import stat
import subprocess
import sys
from contextlib import ExitStack, closing

import pyrage
import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout import index_format
from kvshim.backup.layout.encryption import KeyFileError, Keyring
from kvshim.backup.layout.index_format import IndexName, IndexWriter
from kvshim.backup.layout.markers import Gap, HistoryId, Mark, Predecessor, TimelineOwner
from kvshim.backup.layout.names import PRUNED, FullBackupName
from kvshim.backup.layout.times import format_start
from kvshim.backup.restore.restore_selection import BackupNotFound, SeveralClusters
from kvshim.base.errors import STOPPED_CODE, KvshimError, Outdated, StorageError
from kvshim.inspection import backup_reader
from kvshim.inspection.backups_source import BackupsSource, OwnCluster
from kvshim.inspection.joined_source import RELIST_SECONDS, JoinedSource
from kvshim.inspection.source import NotKept, Selection
from kvshim.inspection.store_source import StoreSource
from kvshim.store.mvcc import txn
from tests.backup.mock_s3 import URL, mock_s3
from tests.inspection.support import SECONDS_MAX, files_in
from tests.inspection.watched_cluster import WatchedSource, backed_up_cluster, history_of
from tests.support.backups import BEGIN_MS, CLUSTER
from tests.support.messages import says, without_progress, wording
from tests.support.seeds import seeds

pytestmark = pytest.mark.long

KEY, OTHER_KEY = (str(pyrage.x25519.Identity.generate()) for _ in range(2))


@pytest.fixture
def opened(tmp_path, monkeypatch):
    """Opens backups, and closes them at the end. Nothing temporary may be left then."""
    (temporary := tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    monkeypatch.setenv("TMPDIR", str(temporary))
    with ExitStack() as stack:

        def open_backups(secrets=(), cluster=""):
            source = BackupsSource(str(tmp_path / "place"), Keyring(secrets), cluster)
            return stack.enter_context(closing(source))

        yield open_backups
    assert list(temporary.iterdir()) == []


@pytest.fixture
def reads(monkeypatch):
    """The names of the small files that are read."""
    names, get = [], Folder.get
    monkeypatch.setattr(Folder, "get", lambda self, name: names.append(name) or get(self, name))
    return names


def content_of(source, revision):
    return {each.key: each.value for each in source.state(revision).objects(Selection())}


@pytest.mark.parametrize("seed", seeds(2, failed=[4292122]))
def test_history_equals_what_a_watcher_saw(tmp_path, monkeypatch, opened, reads, seed):
    secrets = (KEY,) if seed % 2 else ()
    monkeypatch.setattr(index_format, "BLOCK_BYTES", 4000)
    key_file = tmp_path / "key"
    key_file.touch(0o600)
    key_file.write_text(KEY)

    async def run():
        async with backed_up_cluster(
            tmp_path, monkeypatch, seed, key_file if secrets else None
        ) as cluster:
            await cluster.write(8)
            await cluster.back_up()
            await cluster.write(4)
            await cluster.change_sender()
            await cluster.write(4)
            await cluster.back_up()
            await cluster.write(4)
            return cluster.source

    written = asyncio.run(run())
    seen, place = written.seen, tmp_path / "place"
    indexes = sorted(place.glob("*/*/index/*"))
    assert [path.suffix for path in indexes] == [".age" if secrets else ".idx"] * 2
    before = files_in(place)

    # by the index: only the changes since the last full backup are replayed
    reads.clear()
    backups = opened(secrets)
    assert history_of(backups) == seen
    assert 0 < sum("/changes/" in name for name in reads) <= 5
    key = next(each.key for each in seen if each.revision > 20)
    one = [each for each in seen if each.key == key and 20 < each.revision <= 120]
    assert history_of(backups, Selection.of_key(key), 20, 120) == one != []
    for change in backups.changes(Selection(), 0, 1 << 38):
        assert 0 < change.time_ms - written.times[change.revision] <= 1010

    # from the store, and from both
    with closing(StoreSource(tmp_path / "source/kv-1.db")) as store:
        compacted = store.reach().oldest.revision
        assert history_of(store) == [each for each in seen if each.revision > compacted] != seen
        joined = JoinedSource(store, lambda: opened(secrets, OwnCluster(CLUSTER, 0xF1)))
        assert history_of(joined) == seen
        assert (joined.reach().gaps, joined.reach().oldest.revision) == ([], 1)
        assert content_of(joined, 30) == written.state_at(30)
    assert files_in(place) == before

    # by replay
    shutil.rmtree(indexes[0].parent)
    assert history_of(opened(secrets)) == seen


@pytest.fixture
def written(tmp_path):
    """Three full backups without indexes, and 60 entries after each, in files of 20."""

    async def run():
        (tmp_path / "place").mkdir()
        source = WatchedSource(tmp_path / "source", await Folder.open(tmp_path / "place"))
        source.write(9)
        await source.send()
        for _ in range(3):
            await source.copy()
            source.write(60)
            await source.send(20)
        return source

    with closing(asyncio.run(run())) as source:
        source.root = tmp_path / "place" / source.folder
        yield source


def seen_between(written, *entries):
    """The events between pairs of entries."""
    revisions = [written.revisions[index] for index in entries]
    spans = list(zip(revisions[::2], revisions[1::2], strict=True))
    return [e for e in written.seen if any(first < e.revision <= last for first, last in spans)]


def gaps_of(source):
    return [(last.revision, first.revision) for last, first in source.reach().gaps]


def changes_file(written, first_entry):
    (path,) = written.root.glob(f"changes/{first_entry:020}-*")
    return path


def test_state_at_a_time_is_that_of_the_last_moment_before_it(written, opened):
    backups = opened()
    for moment in written.moments[::5]:
        found = backups.moment_at(moment.time_ms + 400)
        assert found.revision == written.revisions[moment.index]
        assert content_of(backups, found.revision) == written.contents[moment.index]
    newest = backups.reach().newest
    assert newest.revision == written.store.revision
    assert content_of(backups, newest.revision) == written.contents[written.index]


def test_moments_outside_the_backups_are_refused(written, opened):
    backups = opened()
    for time_ms in (BEGIN_MS - 1, written.time_ms + 2000):
        with pytest.raises(NotKept):
            backups.moment_at(time_ms)
    for revision in (written.revisions[10] - 1, written.store.revision + 1):
        with pytest.raises(NotKept):
            backups.moment_of(revision)
        with pytest.raises(NotKept):
            backups.state(revision)


@pytest.mark.tiny_limits(keep=["EVENTS_BYTES_MAX"])
def test_missing_and_damaged_files_are_gaps(written, opened):
    changes_file(written, 31).unlink()
    changes_file(written, 111).write_bytes(b"damaged")
    backups, at = opened(), written.revisions
    assert gaps_of(backups) == []

    with pytest.raises(Outdated):
        list(backups.changes(Selection(), 0, 1 << 38))

    assert gaps_of(backups) == [(at[30], at[70]), (at[110], at[130])]
    assert len(backups.reach().notes) == 2
    assert history_of(backups) == seen_between(written, 10, 30, 70, 110, 130, 190)
    with pytest.raises(NotKept):
        opened().state(at[60])
    with pytest.raises(NotKept):
        opened().moment_at(written.moments[5].time_ms)


def test_diff_names_a_gap_between_two_times_and_undo_refuses_it(written, kvshim, tmp_path):
    changes_file(written, 31).unlink()
    since, until = (written.moments[n] for n in (1, 9))
    window = f"--since={format_start(since.time_ms)}", f"--until={format_start(until.time_ms)}"
    done, at = kvshim("diff", *window, f"--from={tmp_path}/place", "-o", "json"), written.revisions
    found = done.json["window"]
    assert found["after"]["revision"] == at[since.index]
    assert (found["through"]["revision"], found["complete"]) == (at[until.index], False)
    assert says(
        done.err, wording("inspect.gap", last=f"revision {at[30]} …", first=f"revision {at[70]} …")
    )
    assert done.err.count(f"to revision {at[70]} ") == 1
    refused = kvshim("undo", *window, f"--from={tmp_path}/place")
    assert (refused.code, refused.out) == (1, "")
    assert says(refused.err, wording("undo.window_gap", revision=at[70]))


def test_damaged_full_backup_is_a_gap_up_to_the_next(written, opened):
    min(written.root.glob("copies/*.db.zst")).write_bytes(b"damaged")
    backups = opened()
    assert history_of(backups) == seen_between(written, 70, 190)
    assert gaps_of(backups) == [(written.revisions[10], written.revisions[70])]


@pytest.mark.tiny_limits(keep=["EVENTS_BYTES_MAX"])
def test_changes_lead_past_a_damaged_manifest(written, opened):
    sorted(written.root.glob("copies/*.json"))[1].write_bytes(b"{")
    backups = opened()
    assert history_of(backups) == seen_between(written, 10, 190)
    assert (gaps_of(backups), len(backups.reach().notes)) == ([], 1)


@pytest.mark.parametrize("pruned_by", ["0.2.0", "this version"])
def test_expired_changes_are_a_gap_before_any_is_read(written, opened, pruned_by):
    for first in (2, 11, 31, 51):
        changes_file(written, first).unlink()
    if pruned_by != "0.2.0":
        manifests = sorted(written.root.glob("copies/*.json"))
        manifests[1].with_suffix(PRUNED).touch()
        for manifest in manifests:
            manifest.with_suffix(".uptime-1").touch()
    backups = opened()
    assert gaps_of(backups) == [(written.revisions[10], written.revisions[70])]
    assert content_of(backups, written.revisions[10]) == written.contents[10]


@pytest.mark.parametrize("unsent", [0, 20])
def test_new_timeline_follows_the_old_one_with_or_without_a_gap(written, opened, unsent):
    written.write(unsent)
    asyncio.run(written.begin_timeline())
    written.write(20)
    asyncio.run(written.send())
    backups, at = opened(), written.revisions

    assert history_of(backups) == seen_between(written, 10, 190, 190 + unsent, 210 + unsent)
    assert gaps_of(backups) == [(at[190], at[210])] * bool(unsent)


def test_changes_in_a_gap_of_the_moments_have_no_time(written, opened):
    before, after = written.moments[7:9]
    (written.root / "about").mkdir()
    (written.root / Gap(after.index, before.time_ms, after.time_ms).file).touch()
    changes = opened().changes(Selection(), 0, 1 << 38)
    timeless = {change.revision for change in changes if change.time_ms is None}
    assert timeless == {each.revision for each in seen_between(written, before.index, after.index)}


def test_commands_with_too_many_events_for_a_watcher_are_recorded(written, opened, monkeypatch):
    monkeypatch.setattr(txn, "EVENTS_BYTES_MAX", 0)  # no effect where it is compiled
    assert history_of(opened()) == seen_between(written, 10, 190)


async def successor_of(written, tmp_path, *, replaces):
    """Another cluster in the destination, whose revisions begin at 1000."""
    other = WatchedSource(tmp_path / "other", written.place, 0xC2, time_ms=written.time_ms + 60_000)
    with closing(other):
        with other.store.write() as batch:
            batch.skip(999)
        await other.begin_timeline()
        markers = [TimelineOwner(HistoryId(7), other.time_ms, 1).file]
        markers += [Predecessor(CLUSTER, 0, Mark(written.index, written.time_ms)).file] * replaces
        for marker in markers:
            await other.place.put(other.folder + marker, b"")
        other.write(19)
        await other.send()
    return other


def test_history_goes_on_into_the_cluster_that_was_restored(written, opened, tmp_path):
    other = asyncio.run(successor_of(written, tmp_path, replaces=True))
    backups = opened(cluster=OwnCluster(0xC2, 7))
    assert history_of(backups) == seen_between(written, 10, 190) + other.seen
    assert gaps_of(backups) == [(written.store.revision, 1000)]
    assert says(" ".join(backups.reach().notes), wording("inspect.restored", revision=1000))
    moment = written.moments[3]
    assert content_of(backups, backups.moment_at(moment.time_ms).revision) == written.contents[40]


def test_unrelated_clusters_are_never_mixed(written, opened, tmp_path):
    other = asyncio.run(successor_of(written, tmp_path, replaces=False))
    with pytest.raises(SeveralClusters):
        opened()
    with pytest.raises(BackupNotFound, match="--from"):
        opened(cluster=OwnCluster(0xC2, 8))
    assert history_of(opened(cluster="c2")) == other.seen


def test_store_gets_the_newest_of_its_forks_and_a_note(written, opened):
    for fork in (0, 5):
        (written.root / "about").mkdir()
        (written.root / TimelineOwner(HistoryId(7, fork), BEGIN_MS, 10).file).touch()
        if not fork:
            asyncio.run(written.begin_timeline())
            written.root = written.root.with_name(str(written.timeline))
    reach = opened(cluster=OwnCluster(CLUSTER, 7)).reach()
    assert reach.oldest.revision == written.store.revision
    assert ["--cluster" in note for note in reach.notes] == [True]


@pytest.mark.parametrize("secrets", [(), (OTHER_KEY,)], ids=["missing", "wrong"])
def test_missing_or_wrong_key_is_an_error(tmp_path, opened, secrets):
    async def run():
        (tmp_path / "place").mkdir()
        place, cipher = await Folder.open(tmp_path / "place"), Keyring([KEY]).named("", CLUSTER)
        with closing(WatchedSource(tmp_path / "source", place, cipher=cipher)) as source:
            await source.copy()
            source.write(9)
            await source.send()

    asyncio.run(run())
    with pytest.raises(KeyFileError):
        history_of(opened(secrets))


def test_rebuilt_store_is_private_and_needs_free_space(written, opened, tmp_path, monkeypatch):
    opened().state(written.revisions[40])
    (scratch,) = (tmp_path / "tmp").iterdir()
    assert stat.S_IMODE(scratch.stat().st_mode) == 0o700
    monkeypatch.setattr(backup_reader, "SPARE_BYTES", 1 << 60)
    with pytest.raises(StorageError, match="TMPDIR"):
        opened().state(written.revisions[40])
    with pytest.raises(StorageError, match="TMPDIR"):
        history_of(opened())


STOPPED_IN_A_REPLAY = """
import os, signal, sys
from kvshim.backup.restore.change_recorder import ChangeRecorder
from kvshim.backup.layout.times import format_start
from kvshim.cli.main import main

def stop(_):
    print(os.listdir(os.environ["TMPDIR"]), flush=True)
    os.kill(os.getpid(), number)

number = signal.Signals[sys.argv.pop(1)]
signal.signal(number, signal.SIG_DFL)  # a background job inherits it as ignored
ChangeRecorder.after_file = stop
sys.exit(main())
"""


@pytest.mark.timeout(2 * SECONDS_MAX)
@pytest.mark.parametrize("name", ["SIGTERM", "SIGQUIT"])
def test_signal_during_a_replay_removes_the_rebuilt_store(written, opened, tmp_path, name):
    command = [sys.executable, "-c", STOPPED_IN_A_REPLAY, name]
    command += ["history", f"--from={tmp_path / 'place'}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
    assert (done.returncode, without_progress(done.stderr)) == (STOPPED_CODE, "")
    assert "kvshim-" in done.stdout
    assert list((tmp_path / "tmp").iterdir()) == []


def test_object_store_is_read_and_never_written(written, tmp_path, monkeypatch):
    place = tmp_path / "place"
    with mock_s3(monkeypatch) as s3:
        files = (path for path in place.rglob("*") if path.is_file())
        s3.files.update({str(path.relative_to(place)): path.read_bytes() for path in files})
        before = dict(s3.files)
        with closing(BackupsSource(URL, Keyring())) as backups:
            assert history_of(backups) == seen_between(written, 10, 190)
        assert s3.files == before


@pytest.mark.tiny_limits(keep=["EVENTS_BYTES_MAX"])
@pytest.mark.parametrize("damage", ["flipped bit", "empty", "another hour's"])
def test_index_that_is_not_intact_is_replaced_by_a_replay(written, opened, damage):
    data = bytearray()
    IndexWriter(data.extend, 1).finish(written.revisions[70])
    if damage == "flipped bit":
        data.clear()
        IndexWriter(data.extend, written.revisions[10]).finish(written.revisions[70])
        data[-1] ^= 1
    (manifest,) = written.root.glob(f"copies/{70:020}-*.json")
    last = FullBackupName.parse(f"copies/{manifest.name}")[0].at
    (written.root / "index").mkdir()
    name = IndexName(10, last, written.revisions[10], written.revisions[70])
    (written.root / name.file).write_bytes(b"" if damage == "empty" else data)
    assert history_of(opened()) == seen_between(written, 10, 190)


def test_empty_mount_point_is_not_marked_as_a_destination(tmp_path, opened):
    (tmp_path / "place").mkdir()
    with pytest.raises(BackupNotFound):
        opened()
    assert list((tmp_path / "place").iterdir()) == []


def joined_to(written, open_backups, **options):
    written.store.commit_pending()
    return closing(JoinedSource(StoreSource(written.store.backend.path), open_backups, **options))


def test_store_answers_while_its_backups_cannot_be_opened(written):
    def fail():
        raise KvshimError("planted failure")

    with joined_to(written, fail) as joined:
        compacted = written.store.compact_revision
        assert history_of(joined) == [each for each in written.seen if each.revision > compacted]
        assert "planted failure" in joined.reach().notes[0]
        with pytest.raises(NotKept, match="planted failure"):
            joined.state(compacted - 1)


def test_backups_that_end_before_the_store_leave_a_gap_until_they_catch_up(written, opened):
    last, now = written.store.revision, [0.0]
    while written.store.compact_revision <= last:
        written.write(1)
    with joined_to(written, opened, now=lambda: now[0]) as joined:
        compacted = written.store.compact_revision
        kept = seen_between(written, 10, written.index)
        assert history_of(joined) == [
            each for each in kept if not last < each.revision <= compacted
        ]
        assert gaps_of(joined) == [(last, compacted)]

        asyncio.run(written.send())
        now[0] += RELIST_SECONDS

        assert (history_of(joined), gaps_of(joined)) == (kept, [])


@pytest.mark.parametrize("which", [1, 2], ids=["middle", "newest"])
def test_history_reads_past_an_unreadable_full_backup(written, opened, kvshim, tmp_path, which):
    sorted(written.root.glob("copies/*.db.zst"))[which].write_bytes(b"damaged")
    seen = seen_between(written, 10, 190)
    found = kvshim("history", f"--from={tmp_path}/place", "--limit=0", "-o", "json").json
    assert [each["revision"] for each in found["changes"]] == [each.revision for each in seen]
    assert history_of(opened()) == seen
