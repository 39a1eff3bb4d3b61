"""A start with a log that is older than the member's other files."""

import shutil
from pathlib import Path

import pytest

from kvshim.store.backend.repairs import (
    REPAIRS_MAX,
    Part,
    begin_repair,
    end_repair,
    recorded_repairs,
)
from raft.core.types import UNKNOWN_TERM
from raft.storage.summary import summarize
from tests.node.startup.starting import rollback_refusal, served
from tests.recovery.data_dirs import KEYS, Life, Made, formed, install, recover

pytestmark = pytest.mark.tiny_limits


async def with_old_log(tmp_path: Path, newer: str = "store") -> Made:
    made = await formed(tmp_path / "data")
    if newer == "generation":
        life = await Life.begin(made.clean, *made.flags)
        install(life, life.storage.store)
        life.stop()
    shutil.copytree(made.clean, tmp_path / "newer")
    old = {"store": ["member.json"], "member.json": ["kv-1.db"], "generation": []}[newer]
    for name in ("raft.db", "raft.db-entries", *old):
        shutil.copyfile(made.early / name, made.clean / name)
    return made


async def refill_term_at_start(made: Made) -> int:
    life = await Life.begin(made.clean, *made.flags)
    life.stop()
    return life.storage.log.refill_term


@pytest.mark.parametrize("newer", ["store", "member.json", "generation"])
async def test_member_starts_without_its_vote(tmp_path: Path, newer: str) -> None:
    made = await with_old_log(tmp_path, newer)

    for _ in range(2):
        assert await refill_term_at_start(made) == UNKNOWN_TERM

    assert len(await served(made.clean, *made.flags)) == (10 if newer == "member.json" else 20)
    assert [each.part for each in recorded_repairs(made.clean)] == [Part.LOG]
    kept = made.clean / "damaged" / "log" / "raft.db-entries"
    assert kept.read_bytes() == (made.early / kept.name).read_bytes()


@pytest.mark.parametrize("newer", ["store", "member.json", "generation"])
async def test_refused_start_remembers_until_the_log_is_put_back(
    tmp_path: Path, newer: str
) -> None:
    made = await with_old_log(tmp_path, newer)
    await rollback_refusal(made.clean, *made.flags, "--self-repair=false")
    for name in ("raft.db", "raft.db-entries"):
        shutil.copyfile(tmp_path / "newer" / name, made.clean / name)
    assert await refill_term_at_start(made) == 0
    assert await served(made.clean, *made.flags) == KEYS


async def test_later_damage_does_not_erase_the_rollback(tmp_path: Path) -> None:
    made = await with_old_log(tmp_path)
    life = await Life.begin(made.clean, *made.flags)
    life.write("last")
    life.stop()
    file = made.clean / "raft.db-entries"
    file.write_bytes(file.read_bytes().replace(b"value of last", b"value of lost"))
    assert await refill_term_at_start(made) == UNKNOWN_TERM


async def test_repeated_damage_is_refused(tmp_path: Path) -> None:
    made = await with_old_log(tmp_path)
    for _ in range(REPAIRS_MAX):
        begin_repair(made.clean, Part.LOG, "damaged")
        end_repair(made.clean, Part.LOG, "refilled")
    assert "repairs.json" in await rollback_refusal(made.clean, *made.flags)


async def test_recovery_gives_the_vote_back(tmp_path: Path) -> None:
    made = await with_old_log(tmp_path)
    await refill_term_at_start(made)
    assert recover(["--from-this-node", "--yes", "--data-dir", str(made.clean)]) == 0
    assert not summarize(made.clean / "raft.db").awaits_refill
    assert await served(made.clean) == KEYS
