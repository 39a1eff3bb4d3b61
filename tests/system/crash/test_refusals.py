"""kvshim refuses what it may not or cannot use: one sentence, a non-zero exit, untouched data."""

import os
import shutil
import socket
import sqlite3
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.pb.etcd.rpc_pb2 import DeleteRangeRequest
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.disk_reserve import RESERVE_NAME, disk_usage
from raft.interface import Entry, Index
from raft.storage.log_storage import LogStorage
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.program import KVSHIM
from tests.support.terminal import commands_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.small_disk import SmallDisk
from tests.system.crash.support import WITHOUT_ROOT, ProcessResult, contents, datastore, run_to_end

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _only_kvshim(request: pytest.FixtureRequest) -> None:
    if request.config.getoption("--datastore") != Kind.KVSHIM.value:
        pytest.skip("etcd behaves differently")


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    """The data directory of a node that wrote some keys and was stopped."""
    directory = tmp_path_factory.mktemp("written")
    with Datastore(Kind.KVSHIM, directory) as store:
        client = EtcdClient(store.target)
        for number in range(200):
            client.put(b"key-%d" % number, b"v" * 500)
        client.close()
    return contents(directory / "data")


@pytest.fixture
def store(tmp_path: Path, written: dict[str, bytes]) -> Datastore:
    """A stopped node with data."""
    store = datastore(tmp_path)
    data = tmp_path / "data"
    data.mkdir(0o700)
    for name, content in written.items():
        (data / name).write_bytes(content)
    return store


def test_start_is_refused_on_a_directory_in_use(tmp_path: Path) -> None:
    with Datastore(Kind.KVSHIM, tmp_path) as first:
        EtcdClient(first.target).put(b"key", b"value")
        second = datastore(tmp_path)

        ended = run_to_end(second)

        ended.assert_refused()
        assert says(ended.sentence, wording("data_dir.in_use"))
        assert EtcdClient(first.target).range(b"key").kvs[0].value == b"value"


@pytest.mark.parametrize("mode", [0o000, 0o500])
def test_start_is_refused_without_permission_for_the_directory(store: Datastore, mode: int) -> None:
    data = store.directory / "data"
    before = contents(data)
    data.chmod(mode)

    ended = run_to_end(store, WITHOUT_ROOT)

    data.chmod(0o700)
    ended.assert_refused()
    assert "ermission denied" in ended.sentence
    assert contents(data) == before


@pytest.mark.parametrize("name", ["raft.db", "kv-1.db"])
def test_start_is_refused_without_permission_for_a_file(store: Datastore, name: str) -> None:
    data = store.directory / "data"
    before = contents(data)
    (data / name).chmod(0o000)

    ended = run_to_end(store, WITHOUT_ROOT)

    (data / name).chmod(0o600)
    ended.assert_refused()
    assert name in ended.sentence
    assert "ermission denied" in ended.sentence
    assert contents(data) == before


@pytest.mark.parametrize("name", ["kv-1.db", "member.json"])
def test_advice_for_a_forbidden_file_gives_it_back(store: Datastore, name: str) -> None:
    file = store.directory / "data" / name
    before = contents(file.parent)
    file.chmod(0o000)

    (command,) = commands_in(run_to_end(store, WITHOUT_ROOT).message)

    assert command.startswith("chown ")
    recover = [*WITHOUT_ROOT, str(KVSHIM), "recover", f"--data-dir={file.parent}"]
    done = subprocess.run(recover, capture_output=True, text=True, timeout=60, check=False)
    assert commands_in(done.stdout + done.stderr) == [command]
    subprocess.run(["sh", "-c", command], check=True)
    assert file.stat().st_mode & 0o777 == 0o600
    assert contents(file.parent) == before


def test_advice_for_a_full_disk_loses_nothing(
    store: Datastore, request: pytest.FixtureRequest
) -> None:
    data, disk = store.data_dir, SmallDisk(store.data_dir)
    files = contents(data)
    files.pop(RESERVE_NAME, None)
    if not disk.mount(8 << 20):
        pytest.skip("needs root")
    request.addfinalizer(disk.unmount)
    for name, content in files.items():
        (data / name).write_bytes(content)
    (data / "filler").write_bytes(bytes(disk_usage(data).free))

    recover = paste(f"kvshim recover --data-dir={data}", check=False)
    for said in (run_to_end(store).message, recover.stdout + recover.stderr):
        assert said.strip().endswith(wording("data_dir.advice_free_space", path=data)), said
        assert "restore" not in said

    assert disk.mount(64 << 20)
    with store, closing(EtcdClient(store.target)) as client:
        assert client.range(b"key-199").count == 1


def test_store_of_a_newer_version_is_not_called_lost(store: Datastore) -> None:
    with closing(sqlite3.connect(store.data_dir / "kv-1.db")) as db:
        db.execute("PRAGMA user_version = 99")

    said = run_to_end(store).message

    assert says(said, wording("store.format_too_new", version=99))
    assert "restore" not in said


def require_mount_advice(store: Datastore, wrapper: list[str]) -> None:
    """Both a start and `recover` advise a mount, and no command that loses data."""
    recover = [*wrapper, str(KVSHIM), "recover", f"--data-dir={store.directory / 'data'}"]
    done = subprocess.run(recover, capture_output=True, text=True, timeout=60, check=False)
    for said in (run_to_end(store, wrapper).message, done.stdout + done.stderr):
        assert (" mount" in said, commands_in(said)) == (True, []), said


@pytest.mark.parametrize("name", ["data", "data/raft.db"])
def test_advice_for_a_link_to_an_absent_disk_loses_nothing(store: Datastore, name: str) -> None:
    link, disk = store.directory / name, store.directory / "disk"
    before = contents(store.directory / "data")
    away = link.rename(store.directory / "away")
    link.symlink_to(disk / "target")

    require_mount_advice(store, [])

    disk.mkdir()
    away.rename(disk / "target")
    assert contents(store.directory / "data") == before


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("unshare"), reason="needs root")
@pytest.mark.parametrize("name", ["data", "data/kv-1.db"])
def test_advice_for_a_read_only_disk_loses_nothing(store: Datastore, name: str) -> None:
    script = 'mount --bind -o ro "$0" "$0" && exec "$@"'
    require_mount_advice(store, ["unshare", "-m", "sh", "-c", script, str(store.directory / name)])


def test_start_is_refused_without_permission_to_create_the_directory(tmp_path: Path) -> None:
    store = datastore(tmp_path / "closed")
    (tmp_path / "closed").chmod(0o500)

    ended = run_to_end(store, WITHOUT_ROOT)

    ended.assert_refused()
    assert "ermission denied" in ended.sentence
    assert not (tmp_path / "closed" / "data").exists()


@pytest.mark.parametrize("port", ["client_port", "metrics_port"])
def test_start_is_refused_on_a_port_in_use(store: Datastore, port: str) -> None:
    before = contents(store.directory / "data")
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        setattr(store, port, other.getsockname()[1])

        ended = run_to_end(store)

        ended.assert_refused()
        assert str(getattr(store, port)) in ended.sentence
        assert says(ended.sentence, wording("listen.address_in_use"), "already in use")
    assert contents(store.directory / "data").keys() == before.keys()


def test_start_is_refused_on_a_foreign_file_with_a_name_of_ours(tmp_path: Path) -> None:
    store = datastore(tmp_path)
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "reserve").write_text("dear diary")

    ended = run_to_end(store)

    ended.assert_refused()
    assert str(tmp_path / "data" / "reserve") in ended.sentence
    assert [file.name for file in (tmp_path / "data").iterdir()] == ["reserve"]


def test_start_is_refused_on_a_directory_of_etcd(tmp_path: Path) -> None:
    store = datastore(tmp_path)
    (tmp_path / "data" / "member" / "wal").mkdir(parents=True)

    ended = run_to_end(store)

    ended.assert_refused()
    assert says(ended.sentence, wording("data_dir.etcd_unusable"))
    assert [file.name for file in (tmp_path / "data").iterdir()] == ["member"]


def test_start_is_refused_if_the_data_directory_is_a_file(tmp_path: Path) -> None:
    store = datastore(tmp_path)
    (tmp_path / "data").write_text("a file")

    run_to_end(store).assert_refused()

    assert (tmp_path / "data").read_text() == "a file"


def flip(offset: int) -> Callable[[Path], None]:
    """Damage some bytes."""

    def damage(path: Path) -> None:
        content = bytearray(path.read_bytes())
        for place in range(offset, offset + 16):
            content[place] ^= 0xFF
        path.write_bytes(content)

    return damage


def statement(sql: str) -> Callable[[Path], None]:
    """Change the database as an outsider would."""

    def change(path: Path) -> None:
        db = sqlite3.connect(path)
        db.execute(sql)
        db.commit()
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        db.close()

    return change


def cut_short(path: Path) -> None:
    """Drop the second half of a file."""
    content = path.read_bytes()
    path.write_bytes(content[: len(content) // 2])


def replace_by_text(path: Path) -> None:
    """Replace the database by text."""
    path.write_text("not a database\n" * 500)


def replace_by_foreign_database(path: Path) -> None:
    """Replace the database by a foreign one."""
    path.unlink()
    statement("CREATE TABLE people(name TEXT)")(path)


def refused_untouched(store: Datastore) -> ProcessResult:
    """Run the node, and check that it left every database unchanged."""
    before = contents(store.directory / "data")
    ended = run_to_end(store)
    ended.assert_refused()
    after = contents(store.directory / "data")
    assert {name: after.get(name) for name in before} == before
    assert all(not content for name, content in after.items() if name not in before)
    return ended


def require_advice_to_rebuild(store: Datastore) -> None:
    """The node keeps running, and its status fails with the command."""

    def is_advised() -> bool:
        status = paste(f"kvshim status --check --data-dir {store.data_dir}", check=False)
        return status.returncode != 0 and "--accept-data-loss" in status.stdout + status.stderr

    store.spawn(store.command(), {})
    try:
        wait_until(is_advised, 60, store.tail, every=1)
    finally:
        store.stop()


def test_start_rebuilds_a_store_that_has_lost_only_its_magic(store: Datastore) -> None:
    flip(0)(store.data_dir / "kv-1.db")
    with store, closing(EtcdClient(store.target)) as client:
        assert [kv.value for kv in client.list_prefix(b"key-").kvs] == [b"v" * 500] * 200


def test_start_waits_with_half_of_a_store(store: Datastore) -> None:
    cut_short(store.data_dir / "kv-1.db")
    before = contents(store.data_dir)

    require_advice_to_rebuild(store)

    assert before.items() <= contents(store.data_dir).items()


UNUSABLE = {
    "schema page": flip(100),
    "text": replace_by_text,
    "foreign database": replace_by_foreign_database,
    "newer format": statement("PRAGMA user_version = 99"),
}


@pytest.mark.parametrize(
    ("name", "damage"),
    [
        pytest.param("raft.db", flip(0), id="magic-raft.db"),
        pytest.param("raft.db", cut_short, id="cut short-raft.db"),
        *(
            pytest.param(name, damage, id=f"{kind}-{name}")
            for kind, damage in UNUSABLE.items()
            for name in ("raft.db", "kv-1.db")
        ),
    ],
)
def test_start_is_refused_with_a_damaged_or_foreign_database(
    store: Datastore, name: str, damage: Callable[[Path], None]
) -> None:
    damage(store.directory / "data" / name)

    assert name in refused_untouched(store).sentence


@pytest.mark.parametrize(
    "sql",
    [
        pytest.param("UPDATE extents SET last_index = 150", id="changed extent"),
        pytest.param("DELETE FROM entries", id="missing entries"),
        pytest.param("DELETE FROM extents", id="log older than store"),
        pytest.param("UPDATE state SET term = 1000", id="changed state"),
    ],
)
def test_start_is_refused_with_an_inconsistent_log(store: Datastore, sql: str) -> None:
    statement(sql)(store.directory / "data" / "raft.db")

    assert "raft.db" in refused_untouched(store).sentence


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda data: data.replace(b"key-", b"kex-", 1), id="changed entry"),
        pytest.param(lambda data: data[: data.rindex(b"key-") // 2], id="half of the entries"),
        pytest.param(lambda _: b"", id="empty file"),
    ],
)
def test_start_is_refused_with_damaged_entries(
    store: Datastore, change: Callable[[bytes], bytes]
) -> None:
    file = store.directory / "data" / "raft.db-entries"
    file.write_bytes(change(file.read_bytes()))

    assert says(
        refused_untouched(store).sentence,
        wording("raft_log.entries_damaged", path="raft.db-entries"),
    )


def test_start_is_refused_without_the_store_of_a_truncated_log(store: Datastore) -> None:
    """An empty kv.db and a log that does not begin at entry 1 cannot restore the data."""
    data = store.directory / "data"
    (data / "kv-1.db").unlink()
    log = LogStorage.open(data / "raft.db")
    log.compact(Index(50))
    log.close()
    before = (data / "raft.db").read_bytes()

    ended = run_to_end(store)

    ended.assert_refused()
    assert says(ended.sentence, wording("data_dir.log_begins_too_late", first_index="51…"))
    assert (data / "raft.db").read_bytes() == before


def test_lost_store_is_rebuilt_from_a_complete_log(store: Datastore) -> None:
    (store.directory / "data" / "kv-1.db").unlink()
    store.start()
    try:
        client = EtcdClient(store.target)
        assert client.list_prefix(b"key-", count_only=True).count == 200
        client.close()
    finally:
        store.stop()


def test_node_advises_if_replaying_the_log_finds_damage(store: Datastore) -> None:
    """The node gives a reason, instead of silently keeping its ports open without serving."""
    data = store.directory / "data"
    log = LogStorage.open(data / "raft.db")
    request = DeleteRangeRequest(key=b"key-", range_end=b"key.", prev_kv=True)
    command = Command(id=1, delete_range=request).SerializeToString()
    log.append([Entry(Index(log.last_index + 1), log.last_term, command)])
    log.close()
    content = bytearray((data / "kv-1.db").read_bytes())
    page_bytes = int.from_bytes(content[16:18], "big")
    for page in range(page_bytes, len(content), page_bytes):
        if b"v" * 500 in content[page : page + page_bytes]:
            content[page] = 0xEE  # not a valid type of page
    (data / "kv-1.db").write_bytes(content)

    require_advice_to_rebuild(store)
