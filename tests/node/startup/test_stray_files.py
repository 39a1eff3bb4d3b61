"""A start with more stores than the log names, or with only traces of a member's data.

A start deletes a store only if the member or its cluster has that data in a later state. It never
begins an empty cluster where there was data. A refusal changes no file.
"""

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.pki.files import Pki
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start, recover_command
from kvshim.store.apply.members import store_members
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import read_member
from tests.node.startup.starting import refusal, rollback_refusal, served
from tests.recovery.data_dirs import ISSUED_AT, KEYS, KINDS, Life, Made
from tests.support.messages import pattern, says, wording

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Made]:
    root = tmp_path_factory.mktemp("made")
    kinds = ("plain", "formed", "recovered")
    return {kind: asyncio.run(KINDS[kind](root / kind)) for kind in kinds}


@pytest.mark.long
@pytest.mark.parametrize("stray", ["another cluster's", "newer than the log", "unreadable"])
async def test_start_keeps_a_store_that_may_be_the_last_copy(
    made: dict[str, Made], tmp_path: Path, stray: str
) -> None:
    path = shutil.copytree(made["plain"].early, tmp_path / "data")
    data = {
        "another cluster's": (made["formed"].early / "kv-1.db").read_bytes(),
        "newer than the log": (made["plain"].clean / "kv-1.db").read_bytes(),
        "unreadable": b"not a database" * 1000,
    }
    (path / "kv-2.db").write_bytes(data[stray])

    assert says(await refusal(path), wording("data_dir.stray_store", path=path / "kv-2.db"))

    (path / "kv-2.db").rename(tmp_path / "elsewhere.db")
    assert await served(path) == set(sorted(KEYS)[:10])


async def test_start_deletes_a_store_that_the_log_supersedes(
    made: dict[str, Made], tmp_path: Path
) -> None:
    path = shutil.copytree(made["plain"].clean, tmp_path / "data")
    shutil.copyfile(made["plain"].early / "kv-1.db", path / "kv-2.db")
    assert await served(path) == KEYS
    assert not (path / "kv-2.db").exists()


async def test_start_deletes_an_unused_snapshot_whose_sender_has_the_data(
    made: dict[str, Made], tmp_path: Path
) -> None:
    path = shutil.copytree(made["formed"].early, tmp_path / "data")
    shutil.copyfile(made["formed"].clean / "kv-1.db", path / "kv-2.db")
    assert await served(path, *made["formed"].flags) == set(sorted(KEYS)[:10])
    assert not (path / "kv-2.db").exists()


async def test_start_deletes_a_damaged_store_that_was_replaced(
    made: dict[str, Made], tmp_path: Path
) -> None:
    path = shutil.copytree(made["recovered"].clean, tmp_path / "data")
    (path / "kv-1.db").write_bytes(b"not a database" * 1000)
    assert await served(path) == KEYS
    assert not (path / "kv-1.db").exists()


async def test_start_does_not_rebuild_a_store_that_has_another_name(
    made: dict[str, Made], tmp_path: Path
) -> None:
    path = shutil.copytree(made["plain"].clean, tmp_path / "data")
    (path / "kv-1.db").rename(path / "kv-2.db")
    reason = wording("data_dir.store_has_another_name", others="kv-2.db")
    expected = wording("data_dir.store_missing", path=path / "kv-1.db", reason=reason)
    assert says(await refusal(path), expected)


@pytest.mark.parametrize("trace", ["member.json", "pki", "raft.db-entries"])
async def test_start_begins_no_empty_cluster_beside_a_trace_of_data(
    made: dict[str, Made], tmp_path: Path, trace: str
) -> None:
    whole = shutil.copytree(made["plain"].clean, tmp_path / "whole")
    note = read_member(whole)
    Pki.of(whole).found(note.cluster_id, note.member_id, [], ISSUED_AT)
    path = tmp_path / "data"
    path.mkdir(mode=0o700)
    Backend.open(path / "kv-1.db").close()  # empty, as on a new node
    (whole / trace).rename(path / trace)

    said = await refusal(path)

    assert says(said, wording("data_dir.log_missing", path=path, raft_name="raft.db"))
    assert (f"{note.member_id:x}" in said) == (trace != "raft.db-entries")


async def test_start_begins_no_empty_cluster_on_an_unreadable_store(tmp_path: Path) -> None:
    (tmp_path / "kv-1.db").write_bytes(b"not a database" * 1000)
    assert str(tmp_path / "kv-1.db") in await refusal(tmp_path)


async def test_only_a_sole_member_may_go_back_to_older_databases(
    made: dict[str, Made], tmp_path: Path
) -> None:
    """One of several has acknowledged entries to the others that it now lacks."""
    for kind in ("plain", "formed"):
        shutil.copytree(made[kind].early, tmp_path / kind)
        shutil.copyfile(made[kind].clean / "member.json", tmp_path / kind / "member.json")
    assert await served(tmp_path / "plain") == set(sorted(KEYS)[:10])
    path = tmp_path / "formed"
    expected = wording("data_dir.log_older_than_last_run", path=path / "raft.db")
    assert says(
        await rollback_refusal(path, *made["formed"].flags, "--self-repair=false"), expected
    )


def test_start_refuses_a_store_whose_last_entry_has_another_term(
    made: dict[str, Made], tmp_path: Path
) -> None:
    directory = DataDir.open(shutil.copytree(made["formed"].clean, tmp_path / "data"))
    facts = gather(directory)
    directory.close()
    assert check_start(facts) is DataDirContents.MEMBER
    expected = wording("data_dir.store_of_another_term", raft_name="raft.db")
    with pytest.raises(StartupError, match=pattern(expected)):
        check_start(replace(facts, log_term=facts.log_term + 1))


@pytest.mark.parametrize("other", ["voter", "standby"])
async def test_damaged_log_is_kept_if_no_leader_could_refill_it(
    made: dict[str, Made], tmp_path: Path, other: str
) -> None:
    """With three voters the same damage is dropped: see `test_start_check.py`."""
    flags = made["formed"].flags
    path = shutil.copytree(made["formed"].clean, tmp_path / "data")
    life = await Life.begin(path, *flags)
    own, second, _ = sorted(life.storage.members(), key=lambda m: m.id != life.formation.member_id)
    second.learner = other == "standby"
    with life.storage.store.write() as batch:
        store_members(batch, [own, second])
    life.stop()
    shutil.copyfile(made["formed"].early / "raft.db-entries", path / "raft.db-entries")

    said = await refusal(path, *flags)

    assert "raft.db-entries" in said
    if other == "voter":
        assert says(said, wording("data_dir.log_damaged_of_two_voters"))
    # The other member may have every acknowledged write, so it comes first.
    assert says(said, wording("recover.start_others", members=f"{second.id:x}"))
    assert recover_command(path) in said
