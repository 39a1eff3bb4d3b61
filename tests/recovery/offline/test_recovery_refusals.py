"""`kvshim recover` refuses data that it cannot make a whole cluster of, and changes none of it."""

import shutil
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError, StartupError
from kvshim.cli.data.recover import run
from kvshim.recovery.directory.recovery_plan import PLAN_NAME
from kvshim.recovery.offline import recovery
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.store.apply.members import store_members
from tests.node.startup.starting import refusal, served
from tests.recovery.data_dirs import KEYS, Life, cut, formed
from tests.support.messages import says, wording


def refused(path: Path, kind: type[KvshimError]) -> str:
    before = {file.name: file.read_bytes() for file in path.glob("kv-*.db")}
    with pytest.raises(kind) as error:
        run(["--from-this-node", "--yes", "--data-dir", str(path)])
    assert {file.name: file.read_bytes() for file in path.glob("kv-*.db")} == before
    return str(error.value)


def test_recovery_of_etcds_data_names_the_conversion(tmp_path: Path) -> None:
    """The refusal of --force-new-cluster leads here."""
    (tmp_path / "member").mkdir()
    said = refused(tmp_path, StartupError)
    assert says(said, wording("data_dir.holds_etcd_data") + "…kvshim import")


async def test_recovery_refuses_a_log_without_its_store(tmp_path: Path) -> None:
    path = (await formed(tmp_path / "data")).clean
    (path / "kv-1.db").unlink()
    assert says(
        refused(path, RecoverError), wording("recover.store_missing", path=path / "kv-1.db")
    )


async def test_recovery_refuses_a_log_that_ends_before_the_store(tmp_path: Path) -> None:
    made = await formed(tmp_path / "data")
    shutil.copyfile(made.clean / "kv-1.db", made.early / "kv-1.db")
    said = refused(made.early, RecoverError)
    assert says(said, wording("recover.log_older_than_store", path=made.early / "raft.db"))
    assert f"kvshim restore --from {made.early / 'kv-1.db'}" in said


async def test_recovery_refuses_a_gap_between_store_and_log(tmp_path: Path) -> None:
    made = await cut(tmp_path / "data")
    shutil.copyfile(made.early / "kv-1.db", made.clean / "kv-1.db")
    assert says(refused(made.clean, RecoverError), wording("recover.store_older_than_log"))


async def test_recovery_refuses_a_store_with_a_changed_value(tmp_path: Path) -> None:
    store = (await formed(tmp_path / "data")).clean / "kv-1.db"
    store.write_bytes(store.read_bytes().replace(b"value of", b"VALUE of"))
    said = refused(store.parent, RecoverError)
    assert says(said, wording("recover.damaged", flag="--accept-data-loss"))
    first, _ = said.split("--from-this-node")
    assert says(first, wording("recover.start_others"))


async def test_recovery_refuses_a_removed_member(tmp_path: Path) -> None:
    made = await formed(tmp_path / "data")
    life = await Life.begin(made.clean, *made.flags)
    others = [member for member in life.storage.members() if member.id != life.formation.member_id]
    with life.storage.store.write() as batch:
        store_members(batch, others)
    life.stop()
    assert says(refused(made.clean, RecoverError), wording("recover.not_a_member", path=made.clean))


async def test_recovery_does_not_begin_without_its_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def disk_is_full(_source: Path, target: Path) -> None:
        target.write_bytes(b"half")
        raise OSError(28, "No space left on device")

    made = await formed(tmp_path / "data")
    monkeypatch.setattr(recovery, "copy_exactly", disk_is_full)
    expected = wording("recover.backup_failed", path=made.clean / "backups")
    assert says(refused(made.clean, RecoverError), expected)
    assert list((made.clean / "backups").iterdir()) == []
    assert await served(made.clean, *made.flags) == KEYS


async def test_unreadable_recovery_plan_stops_a_start_and_a_recovery(tmp_path: Path) -> None:
    made = await formed(tmp_path / "data")
    plan = made.clean / PLAN_NAME
    plan.write_text('{"old_cluster_id": 1')
    assert str(plan) in await refusal(made.clean, *made.flags)
    assert str(plan) in refused(made.clean, StartupError)
