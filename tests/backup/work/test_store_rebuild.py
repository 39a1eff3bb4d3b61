"""A store is rebuilt only from backups that its log continues, and then lacks no write."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import cipher_for, key_of
from kvshim.backup.work import store_rebuild
from kvshim.backup.work.jobs import RebuildJob
from kvshim.backup.work.store_source import rebuild_from_backups
from kvshim.config.model import BackupConfig
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.interface import Index
from tests.support.backups import CLUSTER, Source, content
from tests.support.messages import pattern, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[Source]:
    (tmp_path / "nas").mkdir()
    with closing(Source(tmp_path / "member", await Folder.open(tmp_path / "nas", ""))) as source:
        source.write(20)
        yield source


async def assert_rebuilds(member: Source, key_file: str = "") -> None:
    home = member.directory.parent
    log, target = member.directory / "raft.db", home / "new.db"
    job = RebuildJob(str(home / "nas"), key_file, str(log), CLUSTER, member.index, str(target))
    await store_rebuild.rebuild_store(job)
    with closing(Store(Backend.open(target))) as store:
        assert (store.applied_index, store.revision) == (member.index, member.store.revision)
        assert content(store) == content(member.store)


async def assert_refuses(member: Source, message: str, key_file: str = "") -> None:
    with pytest.raises(DestinationError, match=pattern(message)):
        await assert_rebuilds(member, key_file)


async def back_up(member: Source) -> None:
    """A full backup at entry 21, changes up to 41, and ten entries that only the log has."""
    await member.begin_timeline()
    member.write(20)
    await member.send(10)
    member.write(10)


@pytest.mark.parametrize("truncated", [1, 21, 40])
async def test_log_supplies_the_writes_that_were_not_sent(member: Source, truncated: int) -> None:
    await back_up(member)
    member.log.compact(Index(truncated))
    await assert_rebuilds(member)


@pytest.mark.parametrize("truncated", [41, 45])
async def test_backups_without_an_entry_of_the_log_are_refused(
    member: Source, truncated: int
) -> None:
    await back_up(member)
    member.log.compact(Index(truncated))
    await assert_refuses(member, wording("store_rebuild.gap"))


@pytest.mark.parametrize("empty_entries", [0, 1])
async def test_other_history_with_the_same_index_and_term_is_refused(
    member: Source, tmp_path: Path, empty_entries: int
) -> None:
    with closing(Source(tmp_path / "twin", member.place, seed=2)) as twin:
        twin.write(20)
        for each in (member, twin):
            each.apply([Command()] * empty_entries)
        await back_up(twin)
    member.write(30)
    await assert_refuses(member, wording("store_rebuild.other_history"))


async def test_log_that_was_rolled_back_is_refused(member: Source, tmp_path: Path) -> None:
    with closing(Source(tmp_path / "later", member.place)) as later:
        later.write(20)
        await back_up(later)
    await assert_refuses(member, wording("store_rebuild.newer"))


async def test_backup_of_a_damaged_store_is_skipped(member: Source) -> None:
    await back_up(member)
    member.store.commit_pending()
    with closing(apsw.Connection(str(member.directory / "kv-1.db"))) as outside:
        outside.execute("UPDATE history SET crc = crc + 1").fetchall()
        await member.copy()
        member.store.commit_pending()
        outside.execute("UPDATE history SET crc = crc - 1").fetchall()  # for the comparison
    await assert_rebuilds(member)
    with closing(Store(Backend.open(member.directory.parent / "new.db"))) as store:
        assert not store_rebuild.find_damage(store)


async def test_member_with_a_key_takes_only_encrypted_files(member: Source, tmp_path: Path) -> None:
    key = key_of("a long passphrase", CLUSTER)
    key_file = tmp_path / "key"
    key_file.write_text(key)
    await back_up(member)
    await assert_refuses(member, wording("store_rebuild.unencrypted"), str(key_file))
    member.cipher = cipher_for(key, CLUSTER)
    await member.begin_timeline()
    await assert_rebuilds(member, str(key_file))
    member.cipher = None
    member.write(10)
    await member.send()
    member.log.compact(Index(member.index - 5))
    await assert_refuses(member, wording("store_rebuild.gap"), str(key_file))


async def test_destination_that_hangs_is_given_up(member: Source, monkeypatch) -> None:
    monkeypatch.setattr(store_rebuild, "ANSWER_SECONDS_MAX", 0.01)
    monkeypatch.setattr(Folder, "folders", lambda *_: asyncio.Event().wait())
    await assert_refuses(member, wording("store_rebuild.no_answer"))


async def test_error_of_the_child_names_the_destination(member: Source, tmp_path: Path) -> None:
    config = BackupConfig(str(tmp_path / "unmounted"), None, 1, 1)
    with pytest.raises(DestinationError) as refused:
        await rebuild_from_backups(
            config, member.directory / "raft.db", CLUSTER, member.index, tmp_path / "new.db"
        )
    assert config.url in str(refused.value)
    assert not (tmp_path / "unmounted").exists()
