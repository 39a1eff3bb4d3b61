"""The command `kvshim backup`."""

import asyncio
import json
import os
import re
import shutil
import time
from pathlib import Path
from typing import Any

import pytest

from kvshim.admin.calls import BackupSettings
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import cipher_for
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.layout.names import VERIFIED, cluster_folder
from kvshim.base.errors import KvshimError
from kvshim.base.json_values import to_json
from kvshim.cli import backup_source
from kvshim.cli.data import backup, backup_prune
from kvshim.cli.main import main
from kvshim.cluster.operator.admin_socket import AdminClient
from kvshim.config import service_variables
from tests.backup.generated_backups import T0, Writer
from tests.backup.memory_destination import MemoryDestination
from tests.support.backups import CLUSTER, Source
from tests.support.ballot_boxes import box_at, claim_as, issued
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

SECRET = "a passphrase of some length"


@pytest.fixture(scope="module")
def backups(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Copies at entries 1, 101 and 201, a gap of five minutes, and another timeline."""

    async def write() -> None:
        source = Source(directory / "source", await Folder.open(directory / "place"))
        proved = await source.copy()
        await source.place.put(source.folder + proved.stem + VERIFIED, b"{}\n")
        for _ in range(2):
            source.write(100)
            await source.send()
            await source.copy()
        source.wait(300)
        source.write(10)
        await source.begin_timeline()
        source.write(30)
        await source.send()
        source.close()

    directory = tmp_path_factory.mktemp("made")
    (directory / "place").mkdir()
    asyncio.run(write())
    return directory / "place"


@pytest.fixture
def place(backups: Path, tmp_path: Path) -> Path:
    """A copy of the place that the test may change."""
    return Path(shutil.copytree(backups, tmp_path / "place"))


def output_of(capsys: pytest.CaptureFixture[str], *arguments: str, code: int = 0) -> list[str]:
    assert backup.run(arguments) == code
    return capsys.readouterr().out.splitlines()


def test_list_shows_restorable_times_copies_and_gaps(
    backups: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = [line.strip() for line in output_of(capsys, "list", str(backups))]
    begin, end, again = (f"2025-12-22T10:{time}Z" for time in ("40:00", "40:20", "45:21"))
    assert lines[0] == wording("backup_list.cluster", cluster_id="c1", origin="")
    assert lines[1].startswith(wording("backup_list.range", begin=begin, end=end))
    verified, not_verified = wording("backup_list.verified"), wording("backup_list.not_verified")
    for line, made, state in ((2, begin, verified), (4, end, not_verified)):
        expected = wording("backup_list.copy", time=made, verified=state, pins="")
        assert re.fullmatch(pattern(expected), lines[line])
    assert lines[5] == wording("backup_list.gap", seconds=301, begin=end, end=again)
    assert len(lines) == 9
    found = json.loads("".join(output_of(capsys, "list", str(backups), "-o", "json")))
    assert found["restore_default"] == "c1"
    assert [each["start"] for each in found["clusters"][0]["periods"]] == [begin, again]


def test_list_counts_short_gaps_inside_one_period(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def write() -> None:
        source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
        await source.copy()
        for seconds in (4, 11, 6, 300):
            source.write(100)
            await source.send()
            source.wait(seconds)
            source.write(10)
            await source.begin_timeline()
        source.close()

    (place := tmp_path / "place").mkdir()
    asyncio.run(write())
    lines = [line.strip() for line in output_of(capsys, "list", str(place))]
    found = json.loads("".join(output_of(capsys, "list", str(place), "-o", "json")))
    first, _, _, fourth, last = found["clusters"][0]["periods"]

    period, gap, _ = (line for line in lines[1:-1] if not line.startswith("full backup"))
    assert period.startswith(wording("backup_list.range", begin=first["start"], end=fourth["end"]))
    assert period.endswith(wording("backup_list.short_gaps", count=3, seconds=13))
    assert gap == wording("backup_list.gap", seconds=302, begin=fourth["end"], end=last["start"])
    assert sum(line.startswith("full backup") for line in lines) == 5


def test_list_does_not_blame_the_clock_for_timelines_that_overlap(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def write() -> None:
        source = Source(tmp_path / "source", await Folder.open(tmp_path / "place"))
        await source.copy()
        first = source.timeline, source.sent
        source.write(50)
        await source.begin_timeline()
        source.timeline, source.sent = first  # its sender does not know of the second one
        source.write(300)
        await source.send()
        source.close()

    (tmp_path / "place").mkdir()
    asyncio.run(write())
    lines = [line.strip() for line in output_of(capsys, "list", str(tmp_path / "place"))]
    assert wording("backup_list.overlap") in lines


@pytest.mark.parametrize("has_backups", [True, False])
def test_commands_ignore_the_ballots_of_a_pair(
    place: Path, has_backups: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    def results() -> list[object]:
        commands = (
            ["backup", "list", str(place)],
            ["backup", "list", str(place.parent)],
            ["backup", "verify", str(place)],
            ["restore", "--from", str(place), "--dry-run"],
            ["du", "--from", str(place)],
        )
        found = [(main(each), "".join(capsys.readouterr())) for each in commands]
        return [(code, re.sub(r"\([^(]* ago\)", "", text)) for code, text in found]

    if not has_backups:
        shutil.rmtree(place / cluster_folder(CLUSTER))
    before = results()
    box = asyncio.run(issued(asyncio.run(box_at(place))))
    assert results() == before
    main(["backup", "prune", str(place), "--cluster", "c1", "--yes", "--force"])
    assert not list(place.rglob("*.zst"))
    assert asyncio.run(claim_as(1, box)) == "claimed"


def test_list_offers_only_single_moments_where_changes_have_expired(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for changes in sorted(place.glob("*/000001-*/changes/*.zst"))[:2]:
        changes.unlink()
    lines = [line.strip() for line in output_of(capsys, "list", str(place))]
    assert lines[1].startswith(wording("backup_list.moment", time="2025-12-22T10:40:00Z"))
    assert says(lines[3], wording("backup_list.range", begin="2025-12-22T10:40:10Z"))
    assert not says("".join(lines), wording("backup_verify.wrong"))


def test_verify_checks_the_newest_copy_or_all(
    backups: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (newest,) = output_of(capsys, "verify", str(backups))
    changes = wording("backup_verify.changes_apply", entries=30, gives="")
    assert says(newest, wording("backup_verify.intact", copy="…45:21Z", changes=changes))
    lines = output_of(capsys, "verify", str(backups), "--all")
    assert len(lines) == 4
    gives = " " + wording("backup_verify.changes_give_next_copy")
    compared = wording("backup_verify.changes_apply", entries=100, gives=gives)
    assert sum(line.endswith(compared) for line in lines) == 2


def test_verify_reports_each_damaged_copy_and_file(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    copies = sorted(place.glob("*/000001-*/copies/*.db.zst"))
    copies[1].write_bytes(copies[1].read_bytes()[:-40])
    (place / next(place.glob("*/000001-*/changes/*")).parent / "stray").write_text("no backup")
    lines = output_of(capsys, "verify", str(place), "--all", code=1)
    wrong = [line for line in lines if says(line, wording("backup_verify.wrong"))]
    assert len(wrong) == 1
    assert says(wrong[0], wording("backup_file.damaged"))

    note = copies[2].with_name(copies[2].name.replace(".db.zst", ".json"))
    note.write_text(json.dumps({**json.loads(note.read_text()), "content_hash": 1}))
    copies[1].unlink()
    changes = sorted(place.glob("*/000001-*/changes/*.zst"))
    changes[1].write_bytes(b"-")
    lines = output_of(capsys, "verify", str(place), "--all", code=1)
    wrong = [line for line in lines if says(line, wording("backup_verify.wrong"))]
    assert len(wrong) == 3
    assert says(wrong[0], wording("backup_verify.copy_lost_file", time="2025-12-22T10:40:10Z"))
    assert says(wrong[1], wording("backup_verify.wrong_content"))
    assert changes[1].name in wrong[2]


@pytest.mark.parametrize("lost", [0, 1, 2])
@pytest.mark.parametrize("command", ["list", "verify"])
def test_lost_file_of_changes_is_not_taken_for_an_expired_one(
    place: Path, capsys: pytest.CaptureFixture[str], lost: int, command: str
) -> None:
    sorted(place.glob("*/000001-*/changes/*.zst"))[lost].unlink()
    lines = output_of(capsys, command, str(place), code=int(command == "verify"))
    missing = wording("backup_verify.entries_missing", first=2 + 50 * lost, last=51 + 50 * lost)
    assert says("".join(lines), missing)


def test_verify_finds_a_damaged_manifest_of_an_older_backup(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (manifest := min(place.glob("*/*/copies/*.json"))).write_bytes(b"")
    assert manifest.name in output_of(capsys, "verify", str(place), code=1)[0]


def test_verify_serves_monitoring(place: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def verify(*more: str, code: int) -> dict[str, Any]:
        return json.loads("".join(output_of(capsys, "verify", *more, "-o", "json", code=code)))

    found = verify(str(place), "--max-age", "876000h", "--cluster", "0xC1", code=0)
    assert (found["ok"], found["clusters"][0]["newest"]) == (True, "2025-12-22T10:45:23Z")
    (problem,) = verify(str(place), "--max-age", "1h", code=1)["clusters"][0]["problems"]
    assert says(problem, wording("backup_verify.too_old", "--max-age"))
    assert says(verify(str(place / "none"), code=1)["error"], wording("backup_list.source_missing"))
    with pytest.raises(KvshimError, match="--max-age"):
        backup.run(["verify", str(place), "--max-age", "1 day"])


def test_verify_looks_at_each_cluster_of_a_shared_destination(
    place: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(place / cluster_folder(CLUSTER), place / cluster_folder(0xC2))
    max(place.glob("*c1/*/copies/*.db.zst")).write_bytes(b"damaged")
    output_of(capsys, "verify", str(place), code=1)
    output_of(capsys, "verify", str(place), "--cluster", "c2")
    for cluster_id, code in ((CLUSTER, 1), (0xC2, 0)):
        monkeypatch.setattr(backup_source, "node_at", lambda _, own=cluster_id: Node(place, own))
        output_of(capsys, "verify", code=code)


def test_prune_deletes_a_cluster_only_when_that_is_safe_and_confirmed(
    place: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(place / cluster_folder(CLUSTER), place / cluster_folder(0xC2))
    manifest = min(place.glob("*c1/*/copies/*.json"))
    manifest.with_suffix(".pin-before").touch()
    prune = ["prune", str(place), "--cluster", "c1"]
    with pytest.raises(KvshimError, match=pattern(wording("backup_prune.needs_node", "--cluster"))):
        backup.run(prune[:2])
    with pytest.raises(KvshimError, match=pattern(wording("backup_prune.pinned", pins="before"))):
        backup.run([*prune, "--yes"])
    with pytest.raises(KvshimError, match=pattern(wording("restore.unknown_pin", pin="after"))):
        backup.run(["unpin", "after", str(place)])
    output_of(capsys, "unpin", "before", str(place))
    with pytest.raises(KvshimError, match=pattern(wording("backup_prune.last_copy", "--force"))):
        backup.run([*prune, "--yes"])
    prune.append("--force")
    monkeypatch.setattr(backup_source, "node_at", lambda _: Node(place))
    with pytest.raises(KvshimError, match=pattern(wording("backup_prune.running"))):
        backup.run(["prune", *prune[2:], "--yes"])
    with pytest.raises(
        KvshimError,
        match=pattern(wording("recover.no_terminal", "--yes", outcome="nothing was deleted")),
    ):
        backup.run(prune)
    lines = output_of(capsys, *prune, "--dry-run")
    assert says(lines[-1], wording("backup_prune.deleted", copies=4, changes=5))
    assert manifest.exists()
    output_of(capsys, *prune, "--yes")
    assert not (place / cluster_folder(CLUSTER)).exists()
    output_of(capsys, "verify", str(place), "--all")


async def test_prune_refuses_a_running_cluster_and_an_id_that_two_share(monkeypatch) -> None:
    place = MemoryDestination()
    running = Writer(place, seconds=time.time() - T0 / 1000).begin()
    Writer(place, founding=2).begin()

    async def opened(_url: str) -> MemoryDestination:
        return place

    async def sends_meanwhile(_seconds: float) -> None:
        running.idle(4)

    monkeypatch.setattr(backup_prune, "open_backups", opened)
    monkeypatch.setattr(backup_prune.asyncio, "sleep", sends_meanwhile)
    source = backup_source.BackupSource("", ())
    label = (await read_histories(place))[0].label
    for cluster, cause in (
        ("a", wording("backup_prune.several")),
        (label, wording("backup_prune.running")),
    ):
        with pytest.raises(KvshimError, match=pattern(cause)):
            await backup_prune.remove(source, cluster, dry_run=False, yes=True, force=True)
    assert len(await read_histories(place)) == 2


def test_verify_accepts_changes_deleted_by_retention(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for changes in sorted(place.glob("*/000001-*/changes/*.zst"))[:4]:
        changes.unlink()
    lines = output_of(capsys, "verify", str(place), "--all")
    assert sum(says(line, wording("backup_verify.changes_not_kept")) for line in lines) == 2


def test_encrypted_backup_is_listed_without_its_key_and_verified_with_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def write() -> None:
        place = await Folder.open(tmp_path / "place")
        source = Source(tmp_path / "source", place, cipher=cipher_for(SECRET, CLUSTER))
        await source.copy()
        source.write(10)
        await source.send()
        source.close()

    (tmp_path / "place").mkdir()
    asyncio.run(write())
    url = str(tmp_path / "place")
    assert says(output_of(capsys, "list", url)[1], wording("backup_list.encrypted"))
    (line,) = output_of(capsys, "verify", url, "--all", code=1)
    assert says(line, wording("backup_file.needs_key", "--key-file"))
    key = tmp_path / "key"
    key.write_text(SECRET)
    (line,) = output_of(capsys, "verify", url, "--key-file", str(key))
    assert says(line, wording("backup_verify.changes_apply", entries=10))
    key.write_text(SECRET + "!")
    (line,) = output_of(capsys, "verify", url, "--key-file", str(key), code=1)
    assert says(line, wording("backup_file.wrong_key"))


class Node(AdminClient):
    """A node that answers on its admin socket."""

    def __init__(self, place: Path, cluster_id: int = CLUSTER) -> None:
        self.cluster_id = cluster_id
        self.place = place
        self.calls: list[str] = []

    def call_json(self, name: str, _arguments: Any = None) -> dict[str, Any]:
        self.calls.append(name)
        if name == "backup":
            return to_json(BackupSettings(str(self.place), "", self.cluster_id, 0, 0, 0))
        return {"name": "copies/x", "revision": 7, "proved": False, "place": "/b", "reason": "full"}


def test_backup_commands_without_a_url_ask_the_local_node(
    backups: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(backups)
    for module in (backup, backup_source):
        monkeypatch.setattr(module, "node_at", lambda *_: node)
    assert output_of(capsys, "list")[0] == wording(
        "backup_list.cluster", cluster_id="c1", origin=""
    )
    assert len(output_of(capsys, "verify")) == 1
    assert output_of(capsys, "now", code=1) == [
        wording("backup_now.sent", revision=7, place="/b"),
        wording("backup_now.not_verified", pinned="", reason="full"),
    ]
    assert node.calls == ["backup", "backup", "backup-now"]
    with pytest.raises(KvshimError, match=pattern(wording("backup_now.pin_invalid"))):
        backup.run(["now", "--pin", "../x"])


def test_backup_list_without_a_node_advises_passing_the_destination(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["backup", "list", "--data-dir", str(tmp_path)]) == 1
    error = wording("admin_socket.no_node")
    assert says(capsys.readouterr().err, wording("backup_list.pass_destination", error=error))


@pytest.mark.parametrize("has_config_file", [False, True])
def test_list_and_verify_find_the_destination_of_a_stopped_service(
    has_config_file, place, tmp_path, capsys, monkeypatch
) -> None:
    (data := tmp_path / "service").mkdir()
    (tmp_path / "config").write_text(f"data-dir: {data}\nbackup-to: {place}\n")
    variables = f"ETCD_DATA_DIR={data}\nKVSHIM_BACKUP_TO={place}\n"
    (tmp_path / "variables").write_text(
        f"ETCD_CONFIG_FILE={tmp_path}/config\n" if has_config_file else variables
    )
    monkeypatch.setattr(service_variables, "VARIABLES", tmp_path / "variables")
    monkeypatch.chdir(tmp_path)
    for command in ("list", "verify"):
        assert main(["backup", command, "-o", "json"]) == 0
        out, err = capsys.readouterr()
        assert says(err, wording("backup_list.of_service", url=place))
        with_url = "".join(output_of(capsys, command, str(place), "-o", "json"))
        found, given = (re.sub(r'"age_seconds": \d+', '"age": 0', each) for each in (out, with_url))
        assert json.loads(found) == json.loads(given)

    # Without the node, nothing tells `prune` which cluster is its own.
    for refused in (["prune", "--cluster=c1", "--yes", "--force"], ["list", "--data-dir=."]):
        assert main(["backup", *refused]) == 1
        assert says(capsys.readouterr().err, wording("backup_list.pass_destination"))


def test_stopped_service_gives_its_key_and_credentials(tmp_path, monkeypatch) -> None:
    (tmp_path / "variables").write_text(
        f"ETCD_DATA_DIR={tmp_path}\nKVSHIM_BACKUP_TO=s3://b/p\nKVSHIM_BACKUP_KEY_FILE=/k\nAWS_A=1\n"
    )
    monkeypatch.setattr(service_variables, "VARIABLES", tmp_path / "variables")
    monkeypatch.setattr(os, "environ", {})
    source = backup_source.BackupSource.to_read(None, (), lambda: tmp_path)
    assert (source.url, source.key_files, os.environ) == ("s3://b/p", [Path("/k")], {"AWS_A": "1"})


def test_backup_commands_show_help_and_name_mistakes(
    capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["backup"]) == 0
    assert "verify" in capfd.readouterr().out
    for argv, sentence in (
        (["bakcup"], wording("command.unknown", guess="backup")),
        (["restor"], wording("command.unknown", guess="restore")),
        (["backup", "lst"], "No such command 'lst'"),
    ):
        assert main(argv) == 2
        assert says(capfd.readouterr().err, sentence)
    assert main(["backup", "list", str(tmp_path)]) == 1
    assert capfd.readouterr().err == f"kvshim: {tmp_path} {wording('backup_list.no_backups')}\n"
    assert main(["backup", "now", "--data-dir", str(tmp_path)]) == 1
    assert says(capfd.readouterr().err, wording("admin_socket.no_node"))
