"""Files that are not kvshim's outlive every command unchanged; one in its way is refused."""

import json
import os
import pwd
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError, StartupError
from kvshim.cli.data.recover import run as recover
from kvshim.logs import LogEvent
from kvshim.machine.services import service, systemd
from kvshim.node.front_ends.moved_log import follow_moved_log, record_move
from kvshim.pki.files import Pki
from kvshim.recovery.offline.import_staging import DRAFT_NAME, StagingError, drafting, make_data
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.last_backup import remove_copies
from tests.node.front_ends import caches
from tests.recovery.data_dirs import ISSUED_AT, KEYS, Life, config_of, joined, plain
from tests.support.foreign_files import ForeignFiles
from tests.support.messages import pattern, wording
from tests.system.cluster.joined_nodes import Node, command, join_all, wait_on_nodes

NOBODY = pwd.getpwnam("nobody")
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

LEFTOVERS = (
    "backup-copy.tmp",
    "backup-copy.tmp-wal",
    "backup-copy.tmp.packed",
    "snapshot-to-00000000000000ab.tmp",
    "snapshot-to-00000000000000ab.tmp-shm",
    "snapshot-00000000000000ab-17.part",
    "snapshot-00000000000000ab-17.received",
    "snapshot-from-log.received",
)


def warnings_of(node: Node) -> list[dict]:
    lines = [json.loads(line) for line in node.log.read_text().splitlines() if line[:1] == "{"]
    return [line for line in lines if line["msg"] == LogEvent.FOREIGN_FILES]


@pytest.mark.long
def test_nodes_start_join_back_up_and_restore_beside_foreign_files(tmp_path: Path) -> None:
    backups = tmp_path / "backups"
    backups.mkdir()
    first, second = Node(tmp_path, "a", f"--backup-to={backups}"), Node(tmp_path, "b")
    planted = [ForeignFiles(path) for path in (first.data, second.data, tmp_path / "restored")]
    try:
        first.start()
        wait_on_nodes(lambda: first.voters() == 1, first.log.read_text)
        join_all(first, [second])
        command("backup", "now", "--data-dir", str(first.data))
        first.kill()
        for name in LEFTOVERS:
            (first.data / name).write_bytes(b"left by a crash")
        first.start()
        wait_on_nodes(
            lambda: not any((first.data / name).exists() for name in LEFTOVERS), "they stay"
        )
        wait_on_nodes(first.status, first.log.read_text)
    finally:
        first.kill()
        second.kill()
    command("restore", "--from", str(backups), "--data-dir", str(tmp_path / "restored"))
    assert (tmp_path / "restored" / "kv-1.db").exists()
    for each in planted:
        each.assert_untouched()
    # One warning a start, which names none of kvshim's own files.
    names = planted[0].top_names
    for node, starts in ((first, 2), (second, 1)):
        found = [(line["names"], line["count"]) for line in warnings_of(node)]
        assert found == [(names[:20], len(names))] * starts


def test_backup_removes_only_its_own_copies(tmp_path: Path) -> None:
    DataDir.open(tmp_path).close()
    planted = ForeignFiles(tmp_path)
    (tmp_path / "backup-copy.tmp-wal").touch()
    remove_copies(tmp_path)
    assert not (tmp_path / "backup-copy.tmp-wal").exists()
    planted.assert_untouched()


async def test_failed_restore_and_import_leave_foreign_files(tmp_path: Path) -> None:
    planted = ForeignFiles(tmp_path)
    before = set(os.listdir(tmp_path))

    def fail() -> None:
        with drafting(tmp_path):
            for name in (DRAFT_NAME, "raft.db", "raft.db-entries", "member.json"):
                (tmp_path / name).touch()
            Pki.of(tmp_path).found(1, 2, [], ISSUED_AT)
            raise StagingError("the backup is damaged")

    with pytest.raises(StagingError, match="damaged"):
        fail()
    assert set(os.listdir(tmp_path)) == before | {"lock"}
    make_data(tmp_path, lambda *_: None)
    (await Life.begin(tmp_path)).stop()
    planted.assert_untouched()


async def test_recovery_with_a_new_ca_leaves_foreign_files(tmp_path: Path) -> None:
    data = (await joined(tmp_path / "data")).killed
    planted = ForeignFiles(data, "pki/server.crt", "pki/clients/ca.crt")
    unfinished = data / "backups" / "recover-20260101T000000Z.unfinished"
    unfinished.mkdir()
    (unfinished / "raft.db").touch()
    before = DataDir.open(data)
    before.close()
    recover(["--from-this-node", "--yes", "--new-ca", "--data-dir", str(data)])
    assert not unfinished.exists()
    life = await Life.begin(data)
    assert life.keys() == KEYS
    assert life.directory.foreign == before.foreign
    life.stop()
    planted.assert_untouched()


async def test_moved_log_and_its_cache_leave_foreign_files(tmp_path: Path) -> None:
    data = (await plain(tmp_path / "data")).clean
    Pki.of(data).found(1, 2, [], ISSUED_AT)
    planted = ForeignFiles(data, "pki/server.crt")
    record_move(data, "one", "postgresql://db/kv", moved=True)
    follow_moved_log(config_of(data), data)
    assert (data / "before-move" / "pki" / "node.pem").exists()
    caches.fill(data, begun=True)
    caches.close(*caches.opened(data, caches.CLUSTER + 1))  # which discards the store
    planted.assert_untouched()


async def test_cluster_that_never_ran_is_forgotten_without_foreign_files(tmp_path: Path) -> None:
    (await Life.begin(tmp_path)).stop()
    Pki.of(tmp_path).found(1, 2, [], ISSUED_AT)
    (tmp_path / "pki" / "node.pem").unlink()
    planted = ForeignFiles(tmp_path, "pki/server.crt")
    (await Life.begin(tmp_path)).stop()
    assert os.listdir(tmp_path / "pki") == ["server.crt"]
    planted.assert_untouched()


@as_root
@pytest.mark.parametrize("giver", ["install-service", "a command run by root"])
async def test_only_own_files_get_another_owner(tmp_path: Path, giver: str) -> None:
    data = (await plain(tmp_path / "data")).clean
    Pki.of(data).found(1, 2, [], ISSUED_AT)
    (log := data / "node.log").touch()
    own = list(data.rglob("*"))
    planted = ForeignFiles(data, "pki/server.crt")
    if giver == "install-service":
        systemd.chown_data(data, NOBODY.pw_name, [str(log)])
    else:
        os.chown(data, NOBODY.pw_uid, NOBODY.pw_gid)
        DataDir.open(data, [str(log)]).close()
    assert {path.stat().st_uid for path in (data, *own)} == {NOBODY.pw_uid}
    planted.assert_untouched()


def test_service_does_not_take_over_a_system_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "data_dir_of_variables", lambda: Path("/usr"))
    with pytest.raises(KvshimError, match="--data-dir=/usr/kvshim"):
        service._check_data_dir(Path("/usr"))


@pytest.mark.parametrize(
    "name",
    [
        *("lock", "lock/x", "reserve", "admin.sock", "doubtful-cache", "before-move/x"),
        *("member.json", "member.json.tmp", "joined.json", "recover.json", "last-backup.json"),
        "backup-folder.json",
        *("raft.db", "raft.db-shm", "kv-1.db", "kv-1.db/x", "kv-7.db-wal", "kv-import.db"),
        *("pki", "pki/ca.crt", "pki/node.pem", "pki/server.crt", "fixtures/client/key.pem"),
        *LEFTOVERS,
    ],
)
def test_foreign_file_with_a_name_of_ours_is_refused_by_name(tmp_path: Path, name: str) -> None:
    planted = ForeignFiles(tmp_path, name)
    before, top = set(os.listdir(tmp_path)), name.partition("/")[0]
    with pytest.raises(
        StartupError, match=pattern(wording("data_dir.foreign_file", paths=f"/{top}"))
    ):
        DataDir.open(tmp_path)
    with pytest.raises(StagingError, match=pattern(wording("import.not_empty", names=f"{top}…"))):
        make_data(tmp_path, lambda *_: None)
    assert set(os.listdir(tmp_path)) == before
    planted.assert_untouched()


@pytest.mark.parametrize("name", ["admin.sock", "reserve/x", "backup-copy.tmp/x", "kv-9.db/x"])
def test_wrong_type_of_file_is_refused_in_a_directory_in_use(tmp_path: Path, name: str) -> None:
    DataDir.open(tmp_path).close()
    planted = ForeignFiles(tmp_path, name)
    with pytest.raises(
        StartupError,
        match=pattern(wording("data_dir.foreign_file", paths=f"/{name.partition('/')[0]}")),
    ):
        DataDir.open(tmp_path)
    planted.assert_untouched()


def test_operators_pki_folder_is_refused_only_when_kvshim_needs_one(tmp_path: Path) -> None:
    """A member that was formed by flags may keep its certificates there."""
    DataDir.open(tmp_path).close()
    planted = ForeignFiles(tmp_path, "pki/ca.crt", "pki/peer.crt")
    directory = DataDir.open(tmp_path)
    assert "pki" in directory.foreign
    directory.close()
    pki = Pki.of(tmp_path)
    for needs_it in (pki.joining_key, lambda: pki.found(1, 2, [], ISSUED_AT)):
        with pytest.raises(
            KvshimError, match=pattern(wording("data_dir.foreign_pki_folder", folder="pki"))
        ):
            needs_it()
    planted.assert_untouched()


async def test_copy_without_the_lock_file_is_recognized(tmp_path: Path) -> None:
    data = (await plain(tmp_path / "data")).killed
    for name in ("lock", "member.json"):
        (data / name).unlink()
    life = await Life.begin(data)
    assert (life.keys(), life.directory.foreign) == (KEYS, [])
    life.stop()
