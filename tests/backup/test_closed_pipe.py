"""`restore`, `import` and `backup` finish when nobody reads their output, as with `| head`."""

import asyncio
import os
from contextlib import closing, contextmanager, redirect_stdout

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.cli.data import backup
from kvshim.cli.main import main
from kvshim.cli.output import say
from kvshim.store.backend.member_file import read_member
from tests.backup.restore import commands
from tests.support.backups import Source
from tests.support.importing import instant_watch


@contextmanager
def closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as stream, redirect_stdout(stream):
        yield


@pytest.fixture
def nas(tmp_path):
    async def make():
        with closing(Source(tmp_path / "source", await Folder.open(tmp_path / "nas"))) as source:
            await source.copy()

    (tmp_path / "nas").mkdir()
    asyncio.run(make())
    return tmp_path / "nas"


def test_restore_replaces_the_data_although_its_reader_has_gone(nas, tmp_path):
    commands.run(nas, data := tmp_path / "data")
    old = read_member(data).cluster_id
    with closed_pipe():
        assert commands.run(nas, data, "--replace", "--allow-running") == 0
    assert read_member(data).cluster_id != old


def test_import_succeeds_although_its_reader_has_gone(nas, tmp_path):
    commands.run(nas, data := tmp_path / "data")
    with closed_pipe(), instant_watch():
        assert main(["import", str(data / "kv-1.db"), f"--data-dir={tmp_path / 'new'}"]) == 0
    assert (tmp_path / "new" / "kv-1.db").exists()


def test_exit_code_of_verify_tells_only_of_the_backups(nas):
    with closed_pipe():
        assert backup.run(["verify", str(nas)]) == 0
    next(nas.rglob("*.db.zst")).write_bytes(b"damaged")
    with closed_pipe():
        assert backup.run(["verify", str(nas)]) == 1


def test_other_output_still_ends_with_its_reader():
    with pytest.raises(BrokenPipeError), closed_pipe():
        say("a line")
