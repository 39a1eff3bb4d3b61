"""Ballots in a folder, on shares that lack features, hang or are unmounted."""

import asyncio
import errno
import os
import shutil
import stat
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from kvshim.backup.ballots import folder_box
from kvshim.backup.destination import folder
from kvshim.backup.destination.destinations import DestinationError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.ballots import CLAIM, VALID, VOID, write_mark
from tests.support.ballot_boxes import (
    BALLOT,
    BALLOT_FOLDER,
    box_at,
    check_life_of_ballot,
    claim_as,
    issued,
    winners_of_races,
)
from tests.support.messages import pattern, wording
from tests.support.waiting import wait_until


@pytest.fixture
def share(tmp_path: Path) -> Path:
    path = tmp_path / "my share"
    path.mkdir()
    (path / folder.ID_NAME).touch()
    return path


def failing(code: int):
    def fail(*_, **__):
        raise OSError(code, os.strerror(code))

    return fail


def raises(expected: str):
    return pytest.raises(DestinationError, match=pattern(expected))


def is_folder(handle: int) -> bool:
    return stat.S_ISDIR(os.fstat(handle).st_mode)


@pytest.mark.parametrize("lacking", [(), ("link", "fchmod")])
async def test_each_ballot_has_one_winner(share, lacking, monkeypatch):
    share.chmod(0o777)
    for call in lacking:
        monkeypatch.setattr(os, call, failing(errno.EPERM))
    await check_life_of_ballot(f"file://{share}")
    assert await winners_of_races(share, 7) == {1: 7}
    assert not list(share.rglob("draft-*"))


async def test_share_need_not_sync_folders(share, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda handle: is_folder(handle) and failing(errno.EINVAL)())
    await check_life_of_ballot(share)


async def test_bare_mount_point_stays_empty_until_the_advice_is_followed(share):
    (share / folder.ID_NAME).unlink()
    box = await box_at(share)
    for request in (box.is_local(), box.ballots(), box.delete(BALLOT), box.add(BALLOT)):
        with raises(wording("backup_folder.unmounted")) as caught:
            await request
    async with box.open(BALLOT) as files:
        for write in (files.create, files.overwrite):
            with raises(wording("backup_folder.ballot_missing")):
                await write(CLAIM, b"1\n")
    assert os.listdir(share) == []
    advice = str(caught.value).rpartition("run: ")[2]
    await asyncio.to_thread(subprocess.run, ["sh", "-c", advice], check=True)
    await issued(box)


async def test_missing_destination_is_not_created(tmp_path):
    box = await box_at(tmp_path / "absent")
    with raises(wording("backup_folder.not_a_directory")):
        await box.add(BALLOT)
    assert await claim_as(1, box) is BallotState.MISSING


async def test_folder_on_the_data_disk_is_refused(share, tmp_path):
    with raises(wording("backup_folder.ballots_on_data_disk")):
        await (await box_at(share, tmp_path)).is_local()


async def test_open_ballot_keeps_its_folder_when_another_takes_the_path(share, tmp_path):
    async with (await issued(await box_at(share))).open(BALLOT) as files:
        shutil.copytree(share.rename(tmp_path / "old"), share)
        await files.overwrite("ticket-2", VOID)
        assert await files.read("ticket-2") == VOID
        shutil.rmtree(tmp_path / "old")
        assert await files.read("ticket-1") is None
        with raises(wording("backup_folder.ballot_missing")):
            await files.create(CLAIM, b"1\n")
    assert (share / BALLOT_FOLDER / "ticket-2").read_bytes() == VALID


async def test_client_that_cached_the_name_of_its_ticket_reads_the_void(share):
    box = await issued(await box_at(share))
    with (share / BALLOT_FOLDER / "ticket-2").open("rb") as cached:
        await claim_as(1, box)
        assert cached.read() == VOID


async def test_claim_is_synced_before_it_appears_and_the_void_before_the_win(share, monkeypatch):
    box, ballot, synced = await issued(await box_at(share)), share / BALLOT_FOLDER, []

    def sync(handle: int) -> None:
        ticket = (ballot / "ticket-2").read_bytes()
        synced.append(
            ("folder" if is_folder(handle) else "file", (ballot / CLAIM).exists(), ticket)
        )

    monkeypatch.setattr(os, "fsync", sync)
    await claim_as(1, box)
    assert synced[:3] == [("file", False, VALID), ("folder", True, VALID), ("file", True, VOID)]


async def test_claim_needs_no_reserve_and_a_full_disk_does_not_spend_the_ballot(share, monkeypatch):
    monkeypatch.setattr(folder, "SPARE_BYTES", 1 << 62)
    box = await issued(await box_at(share))
    with monkeypatch.context() as full, raises(wording("backup_folder.disk_full")):
        full.setattr(os, "fsync", failing(errno.ENOSPC))
        await claim_as(1, box)
    assert sorted(os.listdir(share / BALLOT_FOLDER)) == ["ticket-1", "ticket-2"]
    assert await claim_as(2, box) is BallotState.CLAIMED


async def test_check_fails_where_only_existing_files_can_be_written(share, monkeypatch):
    def open_existing(name, flags, *rest, real=os.open, **at):
        if flags & os.O_CREAT and not (share / BALLOT_FOLDER / name).exists():
            failing(errno.ENOSPC)()
        return real(name, flags, *rest, **at)

    async with (await issued(await box_at(share))).open(BALLOT) as files:
        await write_mark(files, 1, [2], 0)
        with monkeypatch.context() as full, raises(wording("backup_folder.disk_full")):
            full.setattr(os, "open", open_existing)
            await write_mark(files, 1, [2], 1)


async def test_winner_on_a_full_disk_wins_again_if_its_void_can_be_synced(share, monkeypatch):
    box = await issued(await box_at(share))
    await claim_as(1, box)
    monkeypatch.setattr(folder_box, "_write", failing(errno.ENOSPC))
    assert await claim_as(1, box) is BallotState.CLAIMED
    assert await claim_as(2, box) is BallotState.LOST
    monkeypatch.setattr(os, "fsync", lambda handle: is_folder(handle) or failing(errno.EIO)())
    with raises(wording("backup_folder.disk_full")):
        await claim_as(1, box)


async def test_call_that_timed_out_keeps_its_handle_until_it_returns(share, monkeypatch):
    box = await issued(await box_at(share))
    awake, create, handles = threading.Event(), folder_box._create, []

    def slow_create(handle: int, *rest):
        handles.append(handle)
        awake.wait(60)
        return create(handle, *rest)

    monkeypatch.setattr(folder_box, "_create", slow_create)
    async with box.open(BALLOT) as files:
        with monkeypatch.context() as impatient, raises(wording("backup_folder.hangs")):
            impatient.setattr(folder_box, "SECONDS_MAX", 0)
            await files.create(CLAIM, b"1\n")
        await asyncio.to_thread(wait_until, lambda: handles)
    await box.add(7)  # would reuse the number of a closed handle
    awake.set()

    def is_closed() -> bool:
        with suppress(OSError):
            return not os.path.samestat(os.fstat(handles[0]), (share / BALLOT_FOLDER).stat())
        return True

    await asyncio.to_thread(wait_until, is_closed)
    assert await claim_as(2, box) is BallotState.LOST
    assert await claim_as(1, box) is BallotState.CLAIMED


@pytest.mark.parametrize(
    ("mode", "inherited"), [(0o700, 0o700), (0o770, 0o770), (0o777, 0o777), (0o1777, 0o700)]
)
async def test_ballots_are_as_accessible_as_the_destination(share, mode, inherited):
    share.chmod(mode)
    if os.geteuid() == 0 and mode == inherited:
        os.chown(share, 1234, 5678)
    await claim_as(1, await issued(await box_at(share)))
    for path in (share / "tie-breaker").rglob("*"):
        about = path.stat()
        assert about.st_mode & 0o777 == inherited & (0o777 if path.is_dir() else 0o666)
        assert (about.st_uid, about.st_gid) == (share.stat().st_uid, share.stat().st_gid)


async def test_group_of_the_share_gets_access_where_setgid_is_forbidden(share, monkeypatch):
    def restricted(handle, mode, real=os.fchmod):
        return failing(errno.EPERM)() if mode & stat.S_ISGID else real(handle, mode)

    if os.geteuid() == 0:
        os.chown(share, -1, 5678)
    share.chmod(0o2775)
    monkeypatch.setattr(os, "fchmod", restricted)
    await claim_as(1, await issued(await box_at(share)))
    found = [path.stat() for path in (share / "tie-breaker").rglob("*")]
    assert {about.st_mode & 0o777 for about in found} == {0o775, 0o664}
    assert {about.st_gid for about in found} == {share.stat().st_gid}


async def test_access_is_left_alone_where_it_suffices(share, monkeypatch):
    share.chmod(0o755)
    for call in ("fchmod", "fchown"):
        monkeypatch.delattr(os, call)
    await issued(await box_at(share))


async def test_write_follows_no_link(share, tmp_path):
    async with (await issued(await box_at(share))).open(BALLOT) as files:
        (share / BALLOT_FOLDER / "check-1").symlink_to(tmp_path / "outside")
        with pytest.raises(DestinationError):
            await files.overwrite("check-1", b"1\n")
    assert not (tmp_path / "outside").exists()


async def test_claim_is_deleted_last_and_folders_of_the_server_are_ignored(share, monkeypatch):
    box, unlink, deleted = await issued(await box_at(share)), os.unlink, []
    await claim_as(1, box)
    (share / BALLOT_FOLDER / "@eaDir").mkdir()
    (share / BALLOT_FOLDER).with_name("@eaDir").mkdir()
    assert await box.ballots() == [BALLOT]
    monkeypatch.setattr(os, "unlink", lambda name, **at: (unlink(name, **at), deleted.append(name)))
    await box.delete(BALLOT)
    assert deleted[2] == CLAIM
    assert await box.ballots() == []
