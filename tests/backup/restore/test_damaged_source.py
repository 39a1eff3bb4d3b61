"""A full backup of a damaged store matches its manifest. A restore uses it only if told to."""

import asyncio
from contextlib import closing

import apsw
import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.base.errors import KvshimError
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from tests.backup.restore.commands import run
from tests.support.backups import Source, content
from tests.support.messages import pattern, says, wording


@pytest.fixture
def place(tmp_path):
    (tmp_path / "place").mkdir()
    return tmp_path / "place"


@pytest.fixture
def source(tmp_path, place):
    """An intact full backup, changes, a damaged full backup, and more changes."""

    def shift_checksum(source, by):
        source.store.commit_pending()
        with closing(apsw.Connection(str(source.directory / "kv-1.db"))) as outside:
            change = "UPDATE history SET crc = crc + ? WHERE id = (SELECT max(id) FROM history)"
            outside.execute(change, (by,)).fetchall()

    async def back_up():
        with closing(Source(tmp_path / "source", await Folder.open(place))) as source:
            await source.copy()
            source.write(40)
            source.apply([Command(id=1, put=rpc_pb2.PutRequest(key=b"victim", value=b"value"))])
            await source.send()
            shift_checksum(source, 1)
            await source.copy()
            shift_checksum(source, -1)
            source.write(40)
            await source.send(20)
        return source

    return asyncio.run(back_up())


def intact_content(data_dir):
    with opened_store(data_dir / "kv-1.db") as store:
        assert not find_damage(store)
        return content(store)


def test_previous_full_backup_is_used(source, place, tmp_path, capsys):
    assert run(place, tmp_path / "new") == 0
    assert intact_content(tmp_path / "new") == source.contents[source.index]
    printed = capsys.readouterr().out
    assert says(printed, wording("restore.damaged"), wording("restore.nothing_missing"))


def test_damage_is_not_accepted_where_it_gains_nothing(source, place, tmp_path):
    max(place.glob("*/*/changes/*")).write_bytes(b"damaged")
    assert run(place, tmp_path / "new", "--allow-missing") == 0
    assert intact_content(tmp_path / "new") == source.contents[source.index - 20]


@pytest.mark.parametrize("lost", ["copies/*.db.zst", "changes/*"])
def test_last_copy_of_the_newest_state_needs_the_flag(source, place, tmp_path, capsys, lost):
    min(place.glob(f"*/*/{lost}")).write_bytes(b"damaged")
    with pytest.raises(KvshimError, match=pattern(wording("restore.only_damaged"))):
        run(place, tmp_path / "new")
    assert not (tmp_path / "new").exists()

    assert run(place, tmp_path / "new", "--allow-missing") == 0
    printed = capsys.readouterr().out
    assert says(printed, wording("restore.done", index=source.index), "victim")
    assert not says(printed, wording("restore.nothing_missing"))
