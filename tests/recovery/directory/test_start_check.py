"""Starts with one file missing, older, or from another member, for all kinds of data directory.

Each start has all data, or is refused with one sentence that says how to go on. A refusal changes
no file.
"""

import re
import shutil
import sqlite3
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError, StartupError
from kvshim.cli.data.import_data import run as import_data
from kvshim.cli.data.recover import run as recover
from kvshim.pki.files import Pki
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import read_local
from kvshim.store.apply.members import store_cluster
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import read_member
from kvshim.store.mvcc.store import Store
from raft.storage.summary import summarize
from tests.recovery.data_dirs import KEYS, KINDS, Life, Made, formed
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import pattern, says, wording
from tests.support.terminal import paste_all, restore_in

pytestmark = [pytest.mark.long, pytest.mark.ci]

ALL_DATA = "every key, and a vote"
REFILLED = "every key, and no vote"
LOST_WAL = wording("data_dir.wal_lost")
MIXED = wording("data_dir.files_of_two_members")
OTHERS_NOTE = wording("data_dir.member_file_of_another", member_name="member.json")
NO_LOG = wording(
    "data_dir.store_without_log", raft_name="raft.db", missing=wording("data_dir.log_file_missing")
)
OLD_LOG = (wording("data_dir.log_older_than_store"), wording("data_dir.log_older_than_last_run"))
OLD_LOG_OF_TWO = wording("data_dir.log_damaged_of_two_voters")
NO_STORE = wording("data_dir.store_missing")
OTHER_WAL = wording("store.wal_of_another_file", wal="…-wal")
OTHER_ENTRIES = wording("raft_log.entries_damaged", path="raft.db-entries", log_name="raft.db")
LOST_TRANSACTIONS = wording("raft_log.transactions_lost", log_name="raft.db")
IMPORT = "kvshim restore --from …kv-1.db --allow-missing --data-dir … --replace"
OTHERS_STORE = wording("data_dir.store_of_another")

# Each refusal holds one of these, which tell the operator to put the right files back.
PUT_BACK = (
    LOST_WAL,
    MIXED,
    OTHERS_NOTE,
    NO_STORE,
    OTHER_WAL,
    wording("data_dir.certificate_missing"),
    wording("data_dir.advice_put_log_back"),
    wording("data_dir.store_without_log"),
    wording("data_dir.log_missing"),
    wording("data_dir.log_older_than_last_run"),
    wording("data_dir.files_do_not_match"),
)

# How a start ends, by file and by what was done to it. `kv` is the store that the log names.
TABLE: Mapping[tuple[str, str], str] = {
    ("raft.db", "missing"): NO_LOG,
    ("raft.db", "older"): LOST_TRANSACTIONS,
    ("raft.db", "foreign"): OTHERS_NOTE,
    ("raft.db", "another member's"): OTHERS_NOTE,
    ("raft.db-wal", "missing"): ALL_DATA,  # a clean stop leaves nothing in it
    ("raft.db-entries", "missing"): wording("raft_log.entries_missing", path="raft.db-entries"),
    **{
        ("raft.db-entries", fate): OTHER_ENTRIES
        for fate in ("older", "foreign", "another member's")
    },
    ("kv", "missing"): ALL_DATA,  # the log has all of it
    ("kv", "older"): ALL_DATA,
    ("kv", "foreign"): OTHERS_STORE,
    ("kv", "another member's"): ALL_DATA,  # it holds the same
    ("kv-wal", "missing"): ALL_DATA,
    ("member.json", "missing"): ALL_DATA,
    ("member.json", "older"): ALL_DATA,
    ("member.json", "foreign"): OTHERS_NOTE,
    ("member.json", "another member's"): OTHERS_NOTE,
    ("joined.json", "missing"): ALL_DATA,
    ("joined.json", "foreign"): MIXED,
    ("pki/node.pem", "missing"): ALL_DATA,
    ("pki/node.pem", "foreign"): MIXED,
    ("pki/ca.crt", "missing"): ALL_DATA,
    ("pki/ca.crt", "foreign"): ALL_DATA,
    ("pki/ca.key", "missing"): ALL_DATA,
    ("pki/ca.key", "foreign"): ALL_DATA,
}
# Where the log does not go back to the beginning, or does not hold what was imported.
SHORT_LOGS = {"cut", "joined", "recovered", "imported"}
EXCEPTIONS: Mapping[tuple[str, str, str], str] = {
    **{(kind, "kv", "missing"): NO_STORE for kind in SHORT_LOGS},
    ("joined", "pki/node.pem", "missing"): wording("data_dir.certificate_missing"),
    ("cut", "kv", "older"): wording(
        "data_dir.store_older_than_log", raft_name="…raft.db", first_index=16
    ),
    # The store has all of it, and the two other voters will refill the log.
    **{
        (kind, name, fate): REFILLED
        for kind in ("formed", "restored")
        for name, fate in [
            ("raft.db", "older"),
            *(("raft.db-entries", fate) for fate in ("older", "foreign", "another member's")),
        ]
    },
}
# After a SIGKILL the WALs hold what the files lack.
WHEN_KILLED: Mapping[tuple[str, str], str | tuple[str, ...]] = {
    ("raft.db-wal", "missing"): LOST_WAL,
    ("kv-wal", "missing"): LOST_WAL,
    # Beside the WAL of another file it is no database.
    **{("kv", fate): OTHER_WAL for fate in ("older", "foreign", "another member's")},
    **{("raft.db", fate): OTHER_WAL for fate in ("foreign", "another member's")},
    # The WAL may have every page that differs.
    ("raft.db", "older"): (*OLD_LOG, OLD_LOG_OF_TWO, OTHER_ENTRIES, REFILLED, ALL_DATA),
}

Making = Callable[[str, str], Awaitable[Made]]


@pytest.fixture(scope="module")
def making(tmp_path_factory: pytest.TempPathFactory) -> Making:
    """Makes each kind of directory once, here or as another member's."""
    root, made = tmp_path_factory.mktemp("made"), dict[tuple[str, str], Made]()

    async def get(side: str, kind: str) -> Made:
        if (side, kind) not in made:
            made[side, kind] = await KINDS[kind](root / side / kind)
        return made[side, kind]

    return get


def files_of(path: Path) -> dict[str, Path]:
    """The files that a start reads, by their names in the table."""
    found = {}
    for file in sorted(path.rglob("*")):
        name = str(file.relative_to(path))
        if file.is_file() and not re.search(r"-shm$|^lock$|backup", name):
            found[re.sub(r"kv-\d+\.db", "kv", name)] = file
    return found


def damages(base: Path, sources: Mapping[str, Path]) -> Iterator[tuple[str, str, Path | None]]:
    """Each file, removed, or replaced by that of another directory."""
    for name, file in files_of(base).items():
        yield name, "missing", None
        for fate, source in sources.items():
            other = files_of(source).get(name)
            if other and not name.endswith("-wal") and other.read_bytes() != file.read_bytes():
                yield name, fate, other


async def outcome(path: Path, flags: tuple[str, ...], data: set[str]) -> str:
    """The outcome of a start: all data, or a refusal that changed nothing."""
    before = {name: file.read_bytes() for name, file in files_of(path).items()}
    try:
        life = await Life.begin(path, *flags)
    except StartupError as error:
        refusal = str(error)
    else:
        found, awaits_refill = life.keys(), life.storage.log.awaits_refill
        life.stop()
        assert found == data
        return REFILLED if awaits_refill else ALL_DATA
    after = {name: file.read_bytes() for name, file in files_of(path).items()}
    if says(
        refusal, wording("data_dir.log_rolled_back", path="raft.db", newer="the store")
    ):  # it only records that it may not vote
        assert after.pop("raft.db-wal").startswith(before.pop("raft.db-wal")[:32])
        assert summarize(path / "raft.db").awaits_refill
    assert {name: after.get(name) for name in before} == before
    assert not any(after[name] for name in after.keys() - before.keys())
    assert says(refusal, *PUT_BACK), refusal
    return refusal


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("end", ["clean", "killed"])
async def test_start_is_refused_with_missing_or_wrong_files(
    making: Making, tmp_path: Path, kind: str, end: str
) -> None:
    home, away = await making("home", kind), await making("away", kind)
    data = KEYS | ({"imported-0", "imported-1"} if kind == "imported" else set())
    base = home.clean if end == "clean" else home.killed
    sources = {"older": home.early, "foreign": away.clean}
    if kind == "formed":
        other = await formed(tmp_path / home.clean.parent.name / "b", "b")
        sources["another member's"] = other.clean
    assert await outcome(shutil.copytree(base, tmp_path / "as it is"), home.flags, data) == ALL_DATA
    for number, (name, fate, source) in enumerate(damages(base, sources)):
        path = shutil.copytree(base, tmp_path / str(number))
        file = files_of(path)[name]
        file.unlink() if source is None else shutil.copyfile(source, file)
        expected = EXCEPTIONS.get((kind, name, fate), TABLE[name, fate])
        if end == "killed":
            expected = WHEN_KILLED.get((name, fate), expected)
        found = await outcome(path, home.flags, data)
        allowed = expected if isinstance(expected, tuple) else (expected,)
        assert re.search(pattern(*allowed), found), f"{name} {fate}: {found}"


async def test_start_is_refused_with_the_whole_log_of_another_member(
    making: Making, tmp_path: Path
) -> None:
    home, away = await making("home", "plain"), await making("away", "plain")
    path = shutil.copytree(home.clean, tmp_path / "data")
    for name in ("raft.db", "raft.db-entries"):
        shutil.copyfile(away.clean / name, path / name)
    assert says(await outcome(path, (), KEYS), OTHERS_NOTE)


async def test_start_accepts_a_recovery_by_an_older_version(making: Making, tmp_path: Path) -> None:
    """Old versions change neither member.json nor the cluster id in the store."""
    before = await making("home", "formed")
    path = shutil.copytree(before.killed, tmp_path / "data")
    note = (path / "member.json").read_bytes()
    assert recover(["--from-this-node", "--yes", "--data-dir", str(path)]) == 0
    (path / "member.json").write_bytes(note)
    old = read_member(path)
    assert old is not None
    store = Store(Backend.open(path / "kv-2.db"))
    with store.write() as batch:
        store_cluster(batch, old.cluster_id)
    store.close()
    assert await outcome(path, (), KEYS) == ALL_DATA
    now = read_member(path)
    assert now is not None
    assert now.cluster_id != old.cluster_id
    assert now.generation == 2


@pytest.mark.parametrize("name", ["raft.db-wal", "kv-1.db-wal"])
async def test_lost_wal_can_be_accepted_after_a_crash(
    making: Making, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """sqlite3 copies the WAL into the database and removes it, which looks like a loss."""
    made = await making("home", "plain")
    path = shutil.copytree(made.killed, tmp_path / "data")
    db = sqlite3.connect(path / name.removesuffix("-wal"))
    db.execute("SELECT count(*) FROM sqlite_schema").fetchall()
    db.close()
    assert not (path / name).exists()
    arguments = ["--from-this-node", "--data-dir", str(path)]
    with pytest.raises(
        KvshimError,
        match=pattern(wording("recover.no_terminal", outcome=wording("recover.declined"))),
    ):
        recover(arguments)  # nobody says yes
    for _ in range(2):
        with pytest.raises(StartupError, match=pattern(LOST_WAL)):
            await Life.begin(path)
    assert recover([*arguments, "--yes"]) == 0
    assert await outcome(path, (), KEYS) == ALL_DATA


@pytest.mark.parametrize("space", ["as it was", "used again", "of the open extent used again"])
async def test_log_without_its_wal_is_recovered_with_what_the_store_has(
    tmp_path: Path, space: str
) -> None:
    first, *rest = sorted(KEYS)
    life = await Life.begin(tmp_path / "running")
    life.write(first)
    if "open" in space:
        life.storage.log.checkpoint()
    else:
        life.stop()
        life = await Life.begin(tmp_path / "running")
    if "used again" in space:
        life.storage.log.compact(life.storage.log.last_index)
    life.write(*rest)  # in an extent whose row is in the WAL alone
    life.storage.store.commit_pending()
    path = life.killed(tmp_path / "data")
    life.stop()
    (path / "raft.db-wal").unlink()
    arguments = ["--from-this-node", "--data-dir", str(path)]
    for _ in range(2):
        with pytest.raises(
            KvshimError,
            match=pattern(wording("recover.no_terminal", outcome=wording("recover.declined"))),
        ):
            recover(arguments)  # nobody says yes
        with pytest.raises(StartupError, match=pattern(LOST_WAL)):
            await Life.begin(path)
    new = tmp_path / "new"
    assert try_import(new, path / "kv-1.db", ACCEPT).keys
    assert await outcome(new, (), KEYS) == ALL_DATA
    assert recover([*arguments, "--yes"]) == 0
    assert await outcome(path, (), KEYS) == ALL_DATA


LOG_DAMAGES: Mapping[str, tuple[str, Callable[[Path], object]]] = {
    "no entries": ("raft.db-entries", Path.unlink),
    "no header": ("raft.db", lambda file: file.write_bytes(b"x" * 100 + file.read_bytes()[100:])),
}


def with_damaged_log(source: Path, copy: Path, damage: str) -> Path:
    name, change = LOG_DAMAGES[damage]
    change(shutil.copytree(source, copy) / name)
    return copy


@pytest.mark.parametrize("damage", LOG_DAMAGES)
async def test_member_of_several_with_a_damaged_log_is_told_to_start_the_others(
    making: Making, tmp_path: Path, damage: str
) -> None:
    made = await making("home", "formed")
    path = with_damaged_log(made.clean, tmp_path / "data", damage)
    assert says(await outcome(path, made.flags, KEYS), wording("recover.start_others"))


@pytest.mark.parametrize("damage", LOG_DAMAGES)
async def test_store_of_a_clean_stop_is_imported_beside_a_damaged_log(
    making: Making, tmp_path: Path, damage: str
) -> None:
    path = with_damaged_log((await making("home", "plain")).clean, tmp_path / "data", damage)
    assert re.search(
        pattern(IMPORT),
        await outcome(path, (), KEYS),
    )
    with pytest.raises(KvshimError, match=pattern(IMPORT)):
        recover(["--from-this-node", "--yes", "--data-dir", str(path)])
    new = tmp_path / "new"
    assert try_import(new, path / "kv-1.db", ACCEPT).keys
    assert await outcome(new, (), KEYS) == ALL_DATA


async def test_store_is_imported_beside_damaged_entries_only_after_a_clean_stop(
    making: Making, tmp_path: Path
) -> None:
    made = await making("home", "plain")
    clean, killed = (
        shutil.copytree(path, tmp_path / path.name) for path in (made.clean, made.killed)
    )
    for path in (clean, killed):
        (path / "raft.db-entries").write_bytes(b"")
    with pytest.raises(KvshimError, match=pattern(wording("export.unclean_stop_import_instead"))):
        import_data([str(killed / "kv-1.db"), ACCEPT, "--data-dir", str(tmp_path / "new")])
    assert try_import(tmp_path / "new", clean / "kv-1.db", ACCEPT).keys
    assert await outcome(tmp_path / "new", (), KEYS) == ALL_DATA


async def test_store_of_a_crash_is_not_imported_in_silence_beside_a_damaged_log(
    making: Making, tmp_path: Path
) -> None:
    killed = (await making("home", "plain")).killed
    path = with_damaged_log(killed, tmp_path / "data", "no entries")
    assert says(await outcome(path, (), KEYS), wording("recover.may_lose"))
    with pytest.raises(KvshimError, match=pattern(wording("export.unclean_stop_import_instead"))):
        import_data([str(path / "kv-1.db"), "--data-dir", str(tmp_path / "new")])


@pytest.mark.parametrize("adviser", ["start", "recover"])
async def test_advice_for_a_crashed_node_without_its_log_works_when_pasted(
    making: Making, tmp_path: Path, adviser: str
) -> None:
    killed = (await making("home", "plain")).killed
    path = with_damaged_log(killed, tmp_path / "my data", "no entries")
    advice = await outcome(path, (), KEYS)
    if adviser == "recover":
        with pytest.raises(KvshimError) as refusal:
            recover(["--from-this-node", "--yes", "--data-dir", str(path)])
        advice = str(refusal.value)
    paste_all(*restore_in(advice))
    assert await outcome(path, (), KEYS) == ALL_DATA


async def test_key_of_a_failed_join_does_not_stop_a_member(making: Making, tmp_path: Path) -> None:
    made = await making("home", "plain")
    path = shutil.copytree(made.clean, tmp_path / "data")
    shutil.rmtree(path / "pki", ignore_errors=True)
    Pki.of(path).joining_key()
    assert await outcome(path, made.flags, KEYS) == ALL_DATA


async def test_lost_wal_of_an_inconsistent_store_is_not_accepted(
    making: Making, tmp_path: Path
) -> None:
    made = await making("home", "plain")
    path = shutil.copytree(made.killed, tmp_path / "data")
    late, early = (made.clean / "kv-1.db").read_bytes(), (made.early / "kv-1.db").read_bytes()
    half = len(early) // 2 & ~4095
    (path / "kv-1.db").write_bytes(early[:half] + late[half:])
    (path / "kv-1.db-wal").unlink()
    with pytest.raises(KvshimError, match=pattern(wording("recover.damaged"))):
        recover(["--from-this-node", "--yes", "--data-dir", str(path)])
    with pytest.raises(StartupError, match=pattern(LOST_WAL)):
        await Life.begin(path)


@pytest.mark.parametrize("wal", ["raft.db-wal", "kv-1.db-wal"])
@pytest.mark.parametrize("store", ["intact", "zeroed page", "zeroed header", "missing"])
async def test_recover_is_advised_after_a_lost_wal_only_if_it_works(
    making: Making, tmp_path: Path, wal: str, store: str
) -> None:
    path = shutil.copytree((await making("home", "plain")).killed, tmp_path / "data")
    for name in ("raft.db", "kv-1.db"):  # sqlite3 copies the WAL into the database, and removes it
        with closing(sqlite3.connect(path / name)) as db:
            db.execute("SELECT count(*) FROM sqlite_schema").fetchall()
        (path / f"{name}-wal").touch()
    (path / wal).unlink()
    if store == "missing":
        (path / "kv-1.db").unlink()
    elif store != "intact":
        with (path / "kv-1.db").open("r+b") as file:
            file.seek(8192 if store == "zeroed page" else 0)
            file.write(bytes(8192))
    with closing(DataDir.open(path)) as directory:
        local = read_local(gather(directory))
    assert not (path / wal).exists()
    assert (local.damaged is not None) == (store == "zeroed page")
    works, flags = False, ["--accept-data-loss"] if local.damaged else []
    with suppress(KvshimError):
        works = recover(["--from-this-node", "--yes", "--data-dir", str(path), *flags]) == 0
    assert local.is_recoverable == works == (store in ("intact", "zeroed page"))


async def test_unfinished_join_begins_no_cluster(tmp_path: Path) -> None:
    Pki.of(tmp_path).joining_key()
    DataDir.open(tmp_path / "x").close()
    shutil.copytree(tmp_path / "pki", tmp_path / "x" / "pki")
    with pytest.raises(
        StartupError, match=pattern(wording("data_dir.join_interrupted", "kvshim join"))
    ):
        await Life.begin(tmp_path / "x")


async def test_start_checks_flags_also_with_files_of_an_earlier_start(tmp_path: Path) -> None:
    """Only a directory without anything is known to be new when the flags are read."""
    DataDir.open(tmp_path).close()
    with pytest.raises(KvshimError, match=pattern(wording("flags.name_not_in_initial_cluster"))):
        await Life.begin(tmp_path, "--name=a", "--initial-cluster=b=http://127.0.0.1:1")
