"""Threads and children that hang stay few, do no harm later, and do not block a new mount."""

import asyncio
import errno
import sys
import threading
from contextlib import AsyncExitStack

import pytest

from kvshim.backup.ballots import folder_box
from kvshim.backup.destination import folder
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import Folder
from kvshim.base import child
from pglog import url_file
from pglog.connection_string import with_defaults
from raft import reread
from raft.hung_work import HANGING_MAX
from tests.support.hung_share import needs_share
from tests.support.waiting import async_wait_until, wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci, needs_share]


@pytest.fixture
def new_threads():
    before = set(threading.enumerate())
    return lambda: len(set(threading.enumerate()) - before)


@pytest.mark.parametrize("name", ["share", "link"])
@pytest.mark.parametrize("user", [folder, folder_box], ids=["backups", "ballots"])
async def test_share_that_is_mounted_afresh_is_used_again(
    share, monkeypatch, new_threads, name, user
):
    tmp_path = share.path.parent
    (tmp_path / "link").symlink_to("share")
    (share.server / folder.ID_NAME).write_text("id")
    box = folder_box.FolderBallotBox(tmp_path / name, "box/", tmp_path)
    use = box.ballots if user is folder_box else lambda: Folder(tmp_path / name).folders()
    share.hang()
    with monkeypatch.context() as impatient:
        impatient.setattr(user, "SECONDS_MAX", 0.05)
        for _ in range(5 * HANGING_MAX):
            with pytest.raises(DestinationError):
                await use()
    assert new_threads() <= 2 * HANGING_MAX  # a link's mount is found during the first round

    share.mount_afresh()

    assert await use() == []


async def test_threads_that_wake_late_leave_newer_files_alone(share, new_threads):
    destination = await Folder.open(share.path)
    share.hang()
    for call in (destination.put("written", b"old"), destination.delete(["deleted"])):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(call, 0.1)
    files = [share.server / "written", share.server / "deleted"]
    for file in files:
        file.write_bytes(b"new")

    share.resume()
    await async_wait_until(lambda: not new_threads())

    assert [file.read_bytes() for file in files] == [b"new", b"new"]


async def test_children_that_cannot_exit_are_limited_for_each_mount(share, monkeypatch):
    monkeypatch.setattr(child, "_REAP_SECONDS", 0.01)
    command = [sys.executable, "-uc", "file = open(input(), 'w'); print('open'); input()"]

    async def start(children):
        line = bytes(share.path / "file") + b"\n"
        started = await children.enter_async_context(child.running_child(command, line, share.path))
        assert await started.stdout.readline() == b"open\n"

    async with AsyncExitStack() as children:
        for _ in range(HANGING_MAX):
            await start(children)
        share.hang()
    async with AsyncExitStack() as children:
        with pytest.raises(OSError, match=rf"Errno {errno.EBUSY}"):
            await asyncio.wait_for(start(children), 30)
        share.mount_afresh()
        await start(children)


def test_password_file_that_hangs_keeps_its_last_value(share, monkeypatch, new_threads):
    parameters = {url_file.PARAMETER: str(share.path / "url")}
    (share.server / "url").write_text("postgresql://user:first@localhost/db")
    wait_until(lambda: "password=first" in with_defaults(parameters, {}))
    (share.server / "url").write_text("postgresql://user:second@localhost/db")

    share.hang()
    with monkeypatch.context() as impatient:
        for name in ("WAIT_SECONDS_MAX", "UNAWAITED_SECONDS", "HUNG_SECONDS"):
            impatient.setattr(reread, name, 0)
        for _ in range(100):
            assert "password=first" in with_defaults(parameters, {})
    assert new_threads() == HANGING_MAX

    share.mount_afresh()
    wait_until(lambda: "password=second" in with_defaults(parameters, {}))
