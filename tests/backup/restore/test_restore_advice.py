"""A restore from the wrong folder, an import of backups, and a restore in the place of old data."""

import asyncio
import itertools
import shlex
import shutil
from contextlib import closing

import pytest

from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.folder import Folder
from kvshim.base.errors import CommandUsageError, KvshimError, StartupError
from kvshim.cli.data import import_data, recover, restore
from kvshim.config import service_variables
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.offline import second_writer
from kvshim.recovery.offline.offline_member import opened_store
from kvshim.store.apply.members import store_members
from kvshim.store.backend import kept_files
from kvshim.store.backend.datadir import DataDir
from tests.node.startup.starting import contents
from tests.support.backups import Source, content
from tests.support.importing import ACCEPT, instant_watch
from tests.support.messages import pattern, wording
from tests.support.terminal import command_in, commands_in, paste_all, restore_in

pytestmark = pytest.mark.long


@pytest.fixture
def nas(tmp_path, monkeypatch):
    """Backups, and in `stale` an older copy of their member."""
    monkeypatch.setattr(second_writer, "WATCH_SECONDS", 0)

    async def make():
        with closing(Source(tmp_path / "source", await Folder.open(path))) as source:
            with source.store.write() as batch:
                store_members(batch, [Member(id=7, name="a", peer_urls=["http://127.0.0.1:1"])])
            source.write(5)
            await source.copy()
            source.store.commit_pending()
            shutil.copytree(source.directory, tmp_path / "stale")
            (tmp_path / "stale/lock").touch()
            source.write(5)
            await source.send()

    path = tmp_path / "mnt" / "nas"
    path.mkdir(parents=True)
    asyncio.run(make())
    return path


def restore_into(path, source):
    restore.run([f"--from={source}", f"--data-dir={path}", "--address=127.0.0.1", "--replace"])


def keys_in(path):
    with opened_store(path / "kv-1.db") as store:
        return content(store)


def start(path):
    with closing(DataDir.open(path)) as directory:
        return check_start(gather(directory))


def test_restore_from_a_folder_too_high_or_low_names_the_right_one(nas, tmp_path):
    (copies,) = nas.glob("*/*/copies")
    for wrong in (nas.parent, copies, *copies.parents[:2]):
        with pytest.raises(KvshimError) as refusal:
            restore_into(tmp_path / "data", wrong)
        assert str(refusal.value).endswith(f" {nas}?")


def test_import_of_backups_names_the_restore(nas, tmp_path):
    for source in (nas, *nas.rglob("*.db.zst")):
        with pytest.raises(KvshimError) as refusal:
            import_data.run([str(source), f"--data-dir={tmp_path}/data"])
        expected = f"kvshim restore --from {nas} --data-dir {tmp_path}/data"
        assert commands_in(str(refusal.value)) == [expected]


@pytest.mark.parametrize(("command", "option"), [(import_data, ""), (restore, "--from=")])
def test_import_of_a_stale_store_names_the_newer_backups(nas, tmp_path, capsys, command, option):
    NodeSetup(backup_to=str(nas)).record(tmp_path / "stale")
    arguments = [f"{option}{tmp_path}/stale/kv-1.db", f"--data-dir={tmp_path}/data"]
    with pytest.raises(KvshimError, match=f"backups.*{ACCEPT}"):
        command.run(arguments)
    with instant_watch():
        command.run([*arguments, ACCEPT])
    written = keys_in(tmp_path / "source")
    assert keys_in(tmp_path / "data") != written

    compared = paste_all(command_in(capsys.readouterr().err, "recover"))
    paste_all(*restore_in(compared))

    assert keys_in(tmp_path / "stale") == written


def test_replacement_remembers_which_problems_were_sent(nas, tmp_path):
    (ledger := tmp_path / "stale/notified.json").touch()
    restore_into(ledger.parent, nas)
    assert ledger.exists()


def test_recover_names_the_backups_of_a_service_without_data(nas, tmp_path, monkeypatch):
    (path := tmp_path / "emptied").mkdir()
    monkeypatch.setattr(service_variables, "VARIABLES", tmp_path / "default")
    service_variables.VARIABLES.write_text(f"ETCD_DATA_DIR={path}\nKVSHIM_BACKUP_TO={nas}\n")
    with pytest.raises(KvshimError) as refusal:
        recover.run([f"--data-dir={path}"])
    assert not list(path.iterdir())
    restore.run([*shlex.split(commands_in(str(refusal.value))[-1])[2:], "--address=127.0.0.1"])
    assert (path / "raft.db").exists()


def test_replacement_that_fails_changes_nothing(nas, tmp_path):
    path = tmp_path / "stale"
    before = contents(path)
    with closing(DataDir.open(path)), pytest.raises(KvshimError):
        restore_into(path, nas)
    next(nas.rglob("*.db.zst")).write_bytes(b"damaged")
    with pytest.raises(KvshimError):
        restore_into(path, nas)
    assert contents(path) == before


@pytest.mark.parametrize("option", ["--start", "--rehearse"])
def test_replacement_is_no_way_to_start_a_node(tmp_path, option):
    with pytest.raises(CommandUsageError, match="--replace"):
        restore.run([f"--from={tmp_path}/nas", f"--data-dir={tmp_path}/data", "--replace", option])


def test_interrupted_replacement_starts_no_node_and_can_be_repeated(nas, tmp_path, monkeypatch):
    rename = kept_files.rename_unsynced
    for allowed in itertools.count():
        path, steps = shutil.copytree(tmp_path / "stale", tmp_path / str(allowed)), [0] * allowed
        old = set(contents(path).values())
        with monkeypatch.context() as patched:
            patched.setattr(
                kept_files, "rename_unsynced", lambda *a, s=steps: s.pop() or rename(*a)
            )
            try:
                restore_into(path, nas)
                break
            except IndexError:
                pass
        with pytest.raises(StartupError, match=pattern(wording("data_dir.import_interrupted"))):
            start(path)
        restore_into(path, nas)
        assert start(path) is DataDirContents.MEMBER
        assert old <= set(contents(path).values())
    assert allowed > 5


def test_restore_of_a_store_behind_its_backups_advises_a_comparison(nas, tmp_path):
    NodeSetup(backup_to=str(nas)).record(tmp_path / "stale")
    with pytest.raises(KvshimError) as refusal:
        restore.run([f"--from={tmp_path}/stale/kv-1.db", f"--data-dir={tmp_path}/data"])
    assert commands_in(str(refusal.value)) == [f"kvshim recover --data-dir {tmp_path}/stale"]
