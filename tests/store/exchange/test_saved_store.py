"""`kvshim import` of a kv-N.db takes all of the data and nothing of its cluster, or refuses it."""

import re
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.types import LeaseID
from kvshim.cli.data import export_data, import_data
from kvshim.machine.facts import service_settings, service_state
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.members import cluster_of, members_of, store_cluster, store_members
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store
from raft.storage.log_storage import LogStorage
from raft.types import Entry, Index, Term
from tests.store.exchange.support import change, compact, open_store
from tests.support.importing import ACCEPT, instant_watch, try_import
from tests.support.messages import pattern, says, wording

TERM = 7


def fill(store: Store, keys: int = 300) -> None:
    for number in range(keys):
        change(store, (b"key-%d" % (number % 200), b"v" * 100))
    with store.write() as batch:
        batch.lease_put(LeaseRecord(LeaseID(7), 100, 0))
        store_cluster(batch, 0xC1)
        store_members(batch, [Member(id=0xA1), Member(id=0xA2)])
        batch.alarm_put(0xA2, 1)
        batch.set_applied(keys, TERM)


def imported(source: Path, target: Path) -> Store:
    """These stores have no log beside them."""
    with instant_watch():
        assert not import_data.run(
            [str(source), f"--data-dir={target}", "--bump-revision=0", ACCEPT]
        )
    return open_store(target / "kv-1.db")


def digest(store: Store) -> int:
    with store.read() as view:
        return hash_all(view)


@pytest.mark.parametrize(("folder", "word"), [("service", "install-service"), ("x", "--data-dir")])
def test_import_advises_the_service_only_for_its_own_directory(
    tmp_path, monkeypatch, capsys, folder, word
):
    monkeypatch.setattr(service_state, "has_systemd", lambda: True)
    variables = {"ETCD_DATA_DIR": str(tmp_path / "service")}
    monkeypatch.setattr(service_settings, "service_variables", variables.copy)
    with closing(open_store(tmp_path / "kv-2.db")) as store:
        fill(store, 1)
        with store.write() as batch:
            batch.alarm_delete(0xA2, 1)

    imported(tmp_path / "kv-2.db", tmp_path / folder).close()

    assert f": kvshim {word}" in capsys.readouterr().out.splitlines()[-1]


def test_saved_store_is_imported_without_its_cluster(tmp_path: Path) -> None:
    saved = tmp_path / "backup"
    saved.mkdir()
    store = open_store(tmp_path / "kv-2.db")
    fill(store)
    compact(store, 250)
    with store.write() as batch:
        batch.alarm_delete(0xA2, 1)
    expected = digest(store)
    store.close()
    source = Path(shutil.copy(tmp_path / "kv-2.db", saved))
    found = imported(source, tmp_path / "new")
    assert digest(found) == expected
    assert (found.applied_index, found.applied_term) == (0, TERM)
    with found.read() as view:
        assert (members_of(view), cluster_of(view), view.alarms()) == ([], 0, [])
    found.close()
    assert list(saved.iterdir()) == [source]


def test_saved_store_in_use_is_imported_with_its_wal(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db")
    fill(store)
    change(store, (b"last", b"word"))
    found = imported(tmp_path / "kv-1.db", tmp_path / "new")
    assert found.revision == store.revision
    with found.read() as view:
        assert view.get(b"last") is not None
    found.close()
    store.close()


def test_saved_store_with_mixed_pages_is_refused(tmp_path: Path) -> None:
    """A copy without its WAL may be like this."""
    store = open_store(tmp_path / "kv-1.db")
    fill(store)
    store.close()
    early = (tmp_path / "kv-1.db").read_bytes()
    store = open_store(tmp_path / "kv-1.db")
    fill(store)
    store.close()
    late = (tmp_path / "kv-1.db").read_bytes()
    half = len(early) // 2 & ~4095
    (tmp_path / "kv-1.db").write_bytes(early[:half] + late[half:])
    with pytest.raises(KvshimError, match=pattern(wording("import.store_damaged", "-wal"))):
        imported(tmp_path / "kv-1.db", tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_imported_data_can_be_exported(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db")
    fill(store)
    store.close()
    imported(tmp_path / "kv-1.db", tmp_path / "new").close()
    snapshot = tmp_path / "snapshot.db"
    assert export_data.run([str(snapshot), "--data-dir", str(tmp_path / "new")]) == 0
    again = imported(snapshot, tmp_path / "again")
    first = open_store(tmp_path / "new" / "kv-1.db")
    assert digest(again) == digest(first)
    assert again.applied_term == TERM  # etcd's file has it as well
    again.close()
    first.close()


@pytest.fixture
def killed(tmp_path: Path) -> Path:
    """A killed member's directory.

    Its log holds entry 3, which the store lacks, and knows only entry 1 as committed.
    """
    path = tmp_path / "killed"
    path.mkdir()
    store = open_store(path / "kv-1.db")
    change(store, (b"a", b"1"))
    with store.write() as batch:
        store_cluster(batch, 0xC1)
        store_members(batch, [Member(id=0xA1)])
        batch.set_applied(2, TERM)
    store.close()
    log = LogStorage.open(path / "raft.db")
    log.bootstrap(0xC1, 0xA1, compacted_index=Index(1), compacted_term=Term(TERM), term=Term(TERM))
    log.append([Entry(Index(index), Term(TERM), b"") for index in (2, 3)])
    log.abandon()
    return path


LACKS_ENTRY = wording("export.unclean_stop", applied_index=2, last=3)


def test_export_of_a_killed_node_without_its_last_entries_is_refused(
    killed: Path, tmp_path: Path, capsys
) -> None:
    arguments = [str(tmp_path / "s.db"), "--data-dir", str(killed)]
    with pytest.raises(KvshimError, match=pattern(LACKS_ENTRY)):
        export_data.run(arguments)
    assert not (tmp_path / "s.db").exists()
    # A clean stop does not show that the later entries were never committed.
    write_member(killed, MemberNote(0xC1, 0xA1, generation=1))
    assert export_data.run(arguments) == 0
    assert says(capsys.readouterr().out, wording("copy.log_is_longer", applied=2, last=3))


@pytest.mark.parametrize(
    ("voters", "learners", "warns"),
    [
        ([0xA1], [2, 3], False),
        ([0xA1, 2], [], False),
        ([0xA1, 2, 3], [], True),
        ([2], [0xA1], True),
    ],
)
def test_export_warns_and_marks_only_if_a_quorum_exists_without_the_member(
    killed: Path, capsys, voters, learners, warns
) -> None:
    with closing(open_store(killed / "kv-1.db")) as store, store.write() as batch:
        store_members(batch, [Member(id=n, learner=n in learners) for n in voters + learners])
        batch.set_applied(3, TERM)
    assert export_data.run([str(killed.with_name("s.db")), "--data-dir", str(killed)]) == 0
    printed = capsys.readouterr().out
    assert says(printed, wording("copy.may_lack")) is warns
    assert says(printed, wording("copy.others_ahead")) is warns
    done = try_import(killed.with_name("new"), killed.with_name("s.db"))
    assert (done.keys is None) is warns
    assert says(done.stderr, wording("import.snapshot_unconfirmed")) is warns


@pytest.mark.parametrize("known", [{"overtaken": True}, {"forked_members": {2: "advice"}}])
def test_import_refuses_another_history(killed: Path, tmp_path: Path, known) -> None:
    write_member(killed, MemberNote(0xC1, 0xA1, generation=1, **known))
    done = try_import(tmp_path / "new", killed / "kv-1.db")
    assert done.keys is None
    assert says(done.stderr, wording("copy.other_history"))


def test_import_of_a_cache_needs_consent(killed: Path, tmp_path: Path) -> None:
    (killed / "raft.db").unlink()
    write_member(killed, MemberNote(0xC1, 0xA1, generation=1, began=Began.CACHE))
    arguments = tmp_path / "new", killed / "kv-1.db"
    assert try_import(*arguments).keys is None
    done = try_import(*arguments, "--accept-lost-entries")
    assert done.keys == {b"a": b"1"}
    assert says(done.stderr, wording("copy.of_front_end"))


def test_copy_of_a_cache_is_known_by_its_content(killed: Path, tmp_path: Path) -> None:
    with closing(open_store(killed / "kv-1.db")) as store, store.write() as batch:
        store_members(batch, ())
    copy = (killed / "kv-1.db").rename(tmp_path / "copy.db")
    assert says(try_import(tmp_path / "refused", copy).stderr, wording("copy.of_front_end"))
    set_aside = copy.rename(tmp_path / "revision-2-1f.db")
    assert try_import(tmp_path / "new", set_aside).keys == {b"a": b"1"}


def test_import_of_a_killed_node_without_its_last_entries_is_refused(
    killed: Path, tmp_path: Path
) -> None:
    with pytest.raises(KvshimError, match=pattern(LACKS_ENTRY)):
        imported(killed / "kv-1.db", tmp_path / "new")
    (killed / "raft.db").write_bytes(b"damage" * 1000)
    with pytest.raises(
        KvshimError, match=pattern(wording("export.unclean_stop_import_instead", store="…kv-1.db"))
    ):
        imported(killed / "kv-1.db", tmp_path / "new")
    (option,) = re.findall(r"pass (\S+)", try_import(tmp_path / "new", killed / "kv-1.db").stderr)
    assert try_import(tmp_path / "advised", killed / "kv-1.db", option).keys == {b"a": b"1"}
    alone = Path(shutil.copy(killed / "kv-1.db", tmp_path))
    imported(alone, tmp_path / "new").close()


def test_import_of_kvshim_data_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    (tmp_path / "old" / "raft.db").write_bytes(b"")
    with pytest.raises(KvshimError, match=pattern(wording("import.source_is_data_dir", "kv-N.db"))):
        import_data.run([str(tmp_path / "old"), "--data-dir", str(tmp_path / "new")])
    assert not (tmp_path / "new").exists()


def test_export_of_directory_without_data_is_refused(tmp_path: Path) -> None:
    for path in (tmp_path / "nowhere", tmp_path):
        with pytest.raises(KvshimError, match=pattern(wording("export.no_data"))):
            export_data.run([str(tmp_path / "s.db"), "--data-dir", str(path)])
    assert not (tmp_path / "nowhere").exists()
