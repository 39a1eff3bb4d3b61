"""`kvshim restore` restores each moment as a whole member of a new cluster."""

import asyncio
import hashlib
import re
import shutil
import time
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import Keyring, cipher_for
from kvshim.backup.layout.names import PREDECESSOR, TimelineName, cluster_folder
from kvshim.backup.layout.times import format_time
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.base.errors import CommandUsageError, KvshimError, StartupError
from kvshim.base.types import LeaseID
from kvshim.cli.data import restore
from kvshim.config.role_numbers import RoleNumbers
from kvshim.machine.restore import restore_member
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim import member_pb2
from kvshim.pb.kvshim.command_pb2 import Command, LeaseCheckpointRequest
from kvshim.pb.kvshim.token_pb2 import Tokens
from kvshim.pki.files import Pki
from kvshim.pki.tokens import JoinToken
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.offline.import_staging import DRAFT_NAME
from kvshim.store.apply import backup_retention
from kvshim.store.apply.join_tokens import META_NAME as TOKENS_NAME
from kvshim.store.apply.members import cluster_of, members_of
from kvshim.store.apply.role_numbers import role_numbers_of
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import read_member
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.revision_jump import first_revision
from kvshim.store.mvcc.store import Store
from tests.backup.restore.commands import ADDRESS, run
from tests.store.exchange.support import change, export, open_store
from tests.support.backups import BEGIN_MS, CLUSTER, Source, content
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

SECRET = "a passphrase of some length"
TOKEN = re.compile(rf"kvshim join {ADDRESS}#(\S+) --data-dir=")


@dataclass
class TwoTimelines:
    """Two timelines with a gap of five minutes, and their source."""

    source: Source
    place: Path
    gap: tuple[int, int]


@pytest.fixture(scope="module")
def shared_backups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TwoTimelines]:
    async def write() -> TwoTimelines:
        source = Source(directory / "source", await Folder.open(place), seed=3)
        numbers = member_pb2.RoleNumbers(voters=5, standbys=0)
        left = LeaseCheckpointRequest.Lease(id=99, remaining_ttl=3)
        source.apply([
            Command(id=1, role_numbers=member_pb2.RoleNumbersRequest(numbers=numbers)),
            Command(id=2, lease_grant=rpc_pb2.LeaseGrantRequest(ID=99, TTL=500)),
            Command(id=3, lease_checkpoint=LeaseCheckpointRequest(leases=[left])),
        ])  # fmt: skip
        with source.store.write() as batch:
            retention = member_pb2.BackupRetention(keep_ms=90_000)
            batch.meta_put(backup_retention.META_NAME, retention.SerializeToString())
        await source.copy()
        for _ in range(3):
            source.write(90)
            await source.send(30)
            await source.copy()
        source.write(49)
        await source.send()
        end_ms = source.moments[-1].time_ms
        source.write(10)
        source.wait(300)
        source.write(1)
        await source.begin_timeline()
        begun_ms = source.time_ms
        source.write(60)
        full = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.ACTIVATE, memberID=7, alarm=1)
        source.apply([Command(id=4, alarm=full)])
        await source.send()
        source.close()
        return TwoTimelines(source, place, (end_ms, begun_ms))

    directory = tmp_path_factory.mktemp("made")
    place = directory / "place"
    place.mkdir()
    return asyncio.run(write())


@pytest.fixture
def backups(shared_backups: TwoTimelines, tmp_path: Path) -> TwoTimelines:
    """The same backups in a folder that the test may change."""
    place = tmp_path / "place"
    shutil.copytree(shared_backups.place, place)
    return TwoTimelines(shared_backups.source, place, shared_backups.gap)


def start(path: Path) -> tuple[DataDirContents, DataDirFacts]:
    """The result of the start check on a data directory."""
    directory = DataDir.open(path)
    try:
        facts = gather(directory)
        return check_start(facts), facts
    finally:
        directory.close()


def opened(path: Path) -> Store:
    return Store(Backend.open(path / "kv-1.db"))


def restored(path: Path) -> dict[bytes, bytes]:
    store = opened(path)
    found = content(store)
    store.close()
    return found


def file_contents(path: Path) -> dict[str, bytes]:
    return {str(each): each.read_bytes() for each in path.rglob("*") if each.is_file()}


# -- moments


async def test_restore_gives_each_moment_its_content(
    shared_backups: TwoTimelines, tmp_path: Path
) -> None:
    source, (end_ms, begun_ms) = shared_backups.source, shared_backups.gap
    place = await Folder.open(shared_backups.place)
    times = [
        *range(BEGIN_MS + 1000, end_ms + 1, 2700),
        *range(begun_ms, source.moments[-1].time_ms, 1900),
    ]
    for number, time_ms in enumerate(times):
        plan = await plan_restore(place, RestorePoint(time_ms=time_ms), Keyring())
        path = tmp_path / f"{number}.db"
        store, rebuilt = await plan.rebuild(path, lambda _: lambda *_: None)
        moment = source.moment_before(time_ms)
        made = [copy for copy in plan.target.timeline.full_backups if copy.name.time_ms <= time_ms]
        index = max(moment.index, made[-1].index)
        assert (store.applied_index, rebuilt.problems) == (index, []), format_time(time_ms)
        assert content(store) == source.contents[index]
        assert rebuilt.time_ms <= time_ms
        store.close()


def test_restore_makes_a_whole_member_of_the_newest_state(
    shared_backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source, path = shared_backups.source, tmp_path / "new" / "data"
    before = time.time()
    assert run(shared_backups.place, path) == 0
    printed = capsys.readouterr().out
    found, facts = start(path)
    assert found is DataDirContents.MEMBER
    assert facts.log is not None
    assert facts.certificate == (facts.log.cluster_id, facts.log.member_id)
    assert facts.holds_ca_key
    assert facts.log.term >= int(before)
    assert facts.log.cluster_id != CLUSTER
    assert path.stat().st_mode & 0o777 == 0o700
    for name in ("kv-1.db", "member.json", "pki/ca.key"):
        assert (path / name).stat().st_mode & 0o777 == 0o600

    store = opened(path)
    assert content(store) == source.contents[source.index]
    newest = source.revisions[source.index]
    assert store.revision >= first_revision(newest, int(before * 1000))
    assert store.compact_revision == store.revision
    with store.read() as view:
        (member,) = members_of(view)
        assert (member.id, list(member.peer_urls)) == (facts.log.member_id, [f"https://{ADDRESS}"])
        assert cluster_of(view) == facts.log.cluster_id
        assert view.meta(PREDECESSOR) == CLUSTER.to_bytes(8, "big")
        assert role_numbers_of(view) == RoleNumbers(5, 0)
        assert backup_retention.retention_of(view).keep_ms == 90_000
        assert view.alarms() == []
        assert view.lease(LeaseID(99)) == LeaseRecord(LeaseID(99), 500, 0)
        auth = view.auth()
        assert auth is not None
        assert auth.revision > 1_000_000_000
        assert auth.users
        assert says(printed, wording("restore.old_users")) is auth.enabled
        assert says(printed, wording("restore.no_login")) is not auth.enabled
        restored_tokens = Tokens.FromString(view.meta(TOKENS_NAME) or b"").tokens
    store.close()
    tokens = [JoinToken.parse(text) for text in TOKEN.findall(printed)]
    assert {token.id for token in tokens} == {token.id for token in restored_tokens}
    assert len(tokens) == 2
    assert {token.ca_fingerprint for token in tokens} == {Pki.of(path).ca_fingerprint()}
    assert all(
        before + 86_000 < token.expires_ms / 1000 < before + 87_000 for token in restored_tokens
    )
    assert f"kvshim --data-dir={path} --initial-cluster-state=existing" in printed
    assert says(printed, wording("restore.done", index=source.index, revision=newest))
    assert says(printed, wording("restore.nothing_missing"))


def test_second_restore_begins_above_the_revisions_of_the_first(
    shared_backups: TwoTimelines, tmp_path: Path
) -> None:
    """The operator chose a wrong moment first."""
    assert run(shared_backups.place, tmp_path / "first") == 0
    time.sleep(1.1)
    assert run(shared_backups.place, tmp_path / "second", "--at", format_time(BEGIN_MS + 5000)) == 0
    stores = [opened(tmp_path / name) for name in ("first", "second")]
    assert stores[0].revision < stores[1].revision
    for store in stores:
        store.close()


def test_restore_of_a_revision_is_exact(shared_backups: TwoTimelines, tmp_path: Path) -> None:
    source = shared_backups.source
    last_of = {revision: index for index, revision in reversed(source.revisions.items())}
    first, last = min(last_of), max(last_of)
    for revision in (first, sorted(last_of)[len(last_of) // 2], last):
        path = tmp_path / str(revision)
        assert run(shared_backups.place, path, "--revision", str(revision)) == 0
        assert restored(path) == source.contents[last_of[revision]]
    with pytest.raises(
        KvshimError,
        match=pattern(wording("restore.revision_out_of_range", revision=last + 1, last=last)),
    ):
        run(shared_backups.place, tmp_path / "none", "--revision", str(last + 1))
    assert not (tmp_path / "none").exists()


def test_restore_reports_missing_changes(
    shared_backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    end_ms, begun_ms = shared_backups.gap
    at = ("--at", format_time(begun_ms - 60_000))
    said = wording("restore.time_in_gap", begin=format_time(end_ms))
    with pytest.raises(KvshimError, match=pattern(wording("restore.incomplete", missing=said))):
        run(shared_backups.place, tmp_path / "a", *at)
    assert not (tmp_path / "a").exists()
    assert run(shared_backups.place, tmp_path / "a", *at, "--allow-missing") == 0
    assert says(capsys.readouterr().out, said)
    assert (
        restored(tmp_path / "a")
        == shared_backups.source.contents[shared_backups.source.moment_before(end_ms).index]
    )
    for wanted, reason in (
        (
            format_time(BEGIN_MS - 1000),
            wording("restore.time_too_early", oldest=format_time(BEGIN_MS + 1000)),
        ),
        ("1m ago", wording("restore.time_too_late")),
    ):
        with pytest.raises(KvshimError, match=pattern(reason)):
            run(shared_backups.place, tmp_path / "b", "--at", wanted)


@pytest.mark.parametrize("suffix", ["db.zst", "json"])
def test_restore_replaces_a_damaged_copy_by_the_previous_one(
    backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str], suffix: str
) -> None:
    *_, damaged = sorted(backups.place.glob(f"*/000001-*/copies/*.{suffix}"))
    damaged.write_bytes(damaged.read_bytes()[:-50])
    wanted = backups.gap[0]
    assert run(backups.place, tmp_path / "new", "--at", f"{format_time(wanted)[:-1]}.999Z") == 0
    assert says(
        capsys.readouterr().out, wording("restore.damaged", problem=f"copies/{damaged.name}…")
    )
    index = backups.source.moment_before(wanted + 999).index
    assert restored(tmp_path / "new") == backups.source.contents[index]


@pytest.mark.parametrize("damaged", ["changes/*", "copies/*.db.zst"])
def test_restore_of_less_than_the_newest_state_needs_the_flag(
    backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str], damaged: str
) -> None:
    max(backups.place.glob(f"*/000002-*/{damaged}")).write_bytes(b"damaged")
    with pytest.raises(KvshimError, match=pattern(wording("restore.incomplete"))):
        run(backups.place, tmp_path / "new")
    assert not (tmp_path / "new").exists()
    assert run(backups.place, tmp_path / "new", "--allow-missing") == 0
    printed = capsys.readouterr().out
    assert not says(printed, wording("restore.nothing_missing"))
    index = int(re.findall(r"entry (\d+), revision", printed)[0])
    assert 300 < index < backups.source.index
    assert restored(tmp_path / "new") == backups.source.contents[index]


def test_restore_says_that_a_key_was_not_used(
    shared_backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "key").write_text(SECRET)
    assert run(shared_backups.place, tmp_path / "new", "--key-file", str(tmp_path / "key")) == 0
    assert says(capsys.readouterr().out, wording("restore.unencrypted", "--key-file"))


# -- whose


def test_restore_asks_which_of_several_unrelated_clusters_is_meant(
    backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def other() -> Source:
        place = await Folder.open(backups.place)
        later = backups.source.time_ms + 60_000
        source = Source(tmp_path / "other", place, cluster_id=0xC2, seed=9, time_ms=later)
        source.timeline = TimelineName(1, later)
        await source.copy()
        source.write(40)
        await source.send()
        source.close()
        return source

    source = asyncio.run(other())
    with pytest.raises(KvshimError, match=pattern(wording("restore.several_clusters"))):
        run(backups.place, tmp_path / "new")
    listed = capsys.readouterr().err
    assert all(says(listed, wording("restore.candidate", label=label)) for label in ("c1", "c2"))
    assert run(backups.place, tmp_path / "c1", "--cluster", "00000000000000c1") == 0
    assert restored(tmp_path / "c1") == backups.source.contents[backups.source.index]
    (backups.place / cluster_folder(0xC2) / PREDECESSOR).write_text("00000000000000c1")
    assert run(backups.place, tmp_path / "c2") == 0
    assert restored(tmp_path / "c2") == source.contents[source.index]
    before = format_time(BEGIN_MS + 5000)
    assert run(backups.place, tmp_path / "before", "--at", before) == 0
    assert says(capsys.readouterr().out, wording("restore.done", cluster_id="c1"))
    with pytest.raises(CommandUsageError, match=pattern(wording("backup_list.invalid_cluster_id"))):
        run(backups.place, tmp_path / "new", "--cluster", "prod")


def test_restore_of_encrypted_backups_needs_their_key(tmp_path: Path) -> None:
    async def write() -> Source:
        place = await Folder.open(tmp_path / "place")
        source = Source(tmp_path / "source", place, cipher=cipher_for(SECRET, CLUSTER))
        await source.copy()
        source.write(40)
        await source.send()
        source.close()
        return source

    (tmp_path / "place").mkdir()
    source = asyncio.run(write())
    right, wrong = tmp_path / "right", tmp_path / "wrong"
    right.write_text(f"{SECRET}\n")
    wrong.write_text(f"{SECRET}!\n")
    for more, reason in (
        ((), wording("backup_file.needs_key", "--key-file")),
        (("--key-file", str(wrong)), wording("backup_file.wrong_key")),
    ):
        with pytest.raises(KvshimError, match=pattern(reason)):
            run(tmp_path / "place", tmp_path / "new", *more)
        assert not (tmp_path / "new").exists()
    assert run(tmp_path / "place", tmp_path / "new", "--key-file", str(right)) == 0
    assert restored(tmp_path / "new") == source.contents[source.index]


# -- the directory


def test_restore_dry_run_changes_nothing(
    shared_backups: TwoTimelines, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = file_contents(shared_backups.place)
    wanted = format_time(BEGIN_MS + 20_000)
    assert run(shared_backups.place, tmp_path / "new", "--at", wanted, "--dry-run") == 0
    printed = capsys.readouterr().out
    assert not (tmp_path / "new").exists()
    assert file_contents(shared_backups.place) == before
    index = shared_backups.source.moment_before(BEGIN_MS + 20_000).index
    assert says(printed, wording("restore.plan", index=index))
    assert re.search(pattern(wording("restore.plan_changes")), printed)
    assert restore.run(["--from", str(shared_backups.place), "--dry-run"]) == 0


def test_restore_refuses_a_directory_with_data(
    shared_backups: TwoTimelines, tmp_path: Path
) -> None:
    assert run(shared_backups.place, tmp_path / "new") == 0
    before = file_contents(tmp_path / "new")
    with pytest.raises(KvshimError, match=pattern(wording("import.not_empty"))):
        run(shared_backups.place, tmp_path / "new")
    assert file_contents(tmp_path / "new") == before


def test_interrupted_restore_is_refused_at_start_and_can_be_repeated(
    shared_backups: TwoTimelines, tmp_path: Path
) -> None:
    path = tmp_path / "new"
    assert run(shared_backups.place, path) == 0
    (path / "kv-1.db").rename(path / DRAFT_NAME)  # as just before the last step
    with pytest.raises(
        StartupError,
        match=pattern(wording("data_dir.import_interrupted", "kvshim import", "kvshim restore")),
    ):
        start(path)
    old = Pki.of(path).ca_fingerprint()
    assert run(shared_backups.place, path) == 0
    assert start(path)[0] is DataDirContents.MEMBER
    assert Pki.of(path).ca_fingerprint() != old
    assert not (path / DRAFT_NAME).exists()


def test_failed_restore_leaves_no_files(
    shared_backups: TwoTimelines, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise KvshimError("planted failure")

    monkeypatch.setattr("kvshim.recovery.offline.restored_member.write_member", fail)
    with pytest.raises(KvshimError, match="planted failure"):
        run(shared_backups.place, tmp_path / "a" / "b")
    assert not (tmp_path / "a").exists()


def test_restore_without_an_address_finds_its_own(
    shared_backups: TwoTimelines,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(restore_member, "own_host", lambda: "10.1.2.3")
    arguments = ["--from", f"file://{shared_backups.place}", "--data-dir", str(tmp_path / "new")]
    assert restore.run(arguments) == 0
    printed = capsys.readouterr().out
    assert "kvshim join 10.1.2.3:2380#" in printed
    assert read_member(tmp_path / "new").detected_peer_urls == ("https://10.1.2.3:2380",)
    assert not says(printed, wording("restore.loopback_address"))


# -- files


def test_restore_imports_snapshot_files(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    store = open_store(tmp_path / "kv-3.db")
    change(store, (b"a", b"1"))
    export(store, tmp_path / "snapshot")
    store.close()
    data = (tmp_path / "snapshot").read_bytes()
    (tmp_path / "snapshot").write_bytes(data + hashlib.sha256(data).digest())
    with zipfile.ZipFile(tmp_path / "k3s.zip", "w") as archive:
        archive.write(tmp_path / "snapshot", "snapshot")
    for name in ("snapshot", "k3s.zip", "kv-3.db"):
        path = tmp_path / f"from-{name}"
        assert restore.run(["--from", str(tmp_path / name), "--data-dir", str(path)]) == 0
        assert restored(path) == {b"a": b"1"}
        assert start(path)[0] is DataDirContents.IMPORTED
        assert says(capsys.readouterr().out, wording("import.done", revision="2…"))
        with pytest.raises(
            CommandUsageError, match=pattern(wording("restore.file_with_selection"))
        ):
            run(tmp_path / name, tmp_path / "new", "--at", "10m ago")


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        (["--at", "10m", "ago"], wording("restore.stray_argument")),
        (["--at", "2026-12-22T10:42:00"], wording("time.no_zone", local="2026-12-22T10:42:00…")),
        (
            ["--at", "10m ago", "--revision", "5"],
            wording("restore.time_and_revision", "--at", "--revision"),
        ),
        (["--revision", "0"], "--revision"),
        (["--", "--name=a", "--nmae=b"], "--nmae"),
        (["--", "--data-dir=/other"], wording("restored_node.data_dir_differs", named="/other")),
        (
            ["--", "--initial-advertise-peer-urls=https://10.9.9.9:1"],
            wording("restored_node.address_differs", url="https://10.9.9.9:1"),
        ),
        (["--address", "a:b:c"], wording("join.invalid_address")),
    ],
)
def test_restore_reports_wrong_options_before_reading(
    shared_backups: TwoTimelines, tmp_path: Path, more: list[str], reason: str
) -> None:
    with pytest.raises(KvshimError, match=pattern(reason)):
        run(shared_backups.place, tmp_path / "new", *more)
    assert not (tmp_path / "new").exists()


def test_restore_names_a_source_without_backups(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    for source, reason in (
        (tmp_path / "empty", wording("backup_list.no_backups")),
        (tmp_path / "none", wording("backup_list.source_missing")),
        ("ftp://there/x", wording("backup_url.unknown_scheme")),
    ):
        with pytest.raises(KvshimError, match=pattern(reason)):
            restore.run(["--from", str(source), "--data-dir", str(tmp_path / "new")])
    assert list((tmp_path / "empty").iterdir()) == []
    with pytest.raises(CommandUsageError, match="--data-dir"):
        restore.run(["--from", str(tmp_path / "empty")])
