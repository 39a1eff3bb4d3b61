"""The local backups of a node from `kvshim setup` pause before the kubelet would evict pods."""

from dataclasses import replace

import pytest

from kvshim.backup.destination import data_disk
from kvshim.backup.destination.data_disk import DataDisk
from kvshim.backup.destination.destinations import DestinationError
from kvshim.config.loading import load
from kvshim.config.service_variables import SERVICE_BACKUP_DIR
from kvshim.store.backend.disk_reserve import DiskUsage
from tests.support import backup_senders
from tests.support.backup_senders import newest, settled
from tests.support.messages import pattern, says, wording
from tests.support.waiting import async_wait_until

GIB = 1 << 30
PAUSED = wording("backup_folder.paused", "kvshim setup --backup-to")


@pytest.fixture
def free_gib(tmp_path, monkeypatch):
    """Sets the free space of the backup folder's disk, which has 100 GiB."""

    def set_free(free):
        def usage(path):
            return DiskUsage(int((free if path == tmp_path / "place" else 100) * GIB), 100 * GIB)

        monkeypatch.setattr(data_disk, "disk_usage", usage)

    set_free(100)
    return set_free


def backup_config(*flags):
    return load(flags, {}).config.backup


@pytest.fixture
async def local(pair, free_gib, tmp_path, monkeypatch):
    """A sender with the settings of `kvshim setup --for k3s`, and a folder on the data disk."""
    config = backup_config("--setup-for=k3s", f"--backup-to={SERVICE_BACKUP_DIR}")
    config = replace(config, url=str(tmp_path / "place"), copy_interval_s=1e6, send_interval_s=0.01)
    monkeypatch.setattr(backup_senders, "BackupConfig", lambda *_: config)
    await pair.restart()
    await pair.write()
    return pair


@pytest.mark.parametrize(
    ("setup_for", "url", "percent"),
    [
        ("k3s", SERVICE_BACKUP_DIR, 5),
        ("k0s", f"{SERVICE_BACKUP_DIR}/", 15),
        ("kubeadm", f"file://{SERVICE_BACKUP_DIR}", 15),
        ("none", SERVICE_BACKUP_DIR, 0),
        ("k3s", "/mnt/nas/kvshim", 0),
    ],
)
def test_only_the_default_folder_of_setup_minds_the_kubelet(setup_for, url, percent):
    config = backup_config(f"--setup-for={setup_for}", f"--backup-to={url}")
    assert config.eviction_percent == percent


@pytest.mark.parametrize(("shared", "needed_gib"), [(True, 18 + 3), (False, 18 + 1)])
def test_scratch_copies_count_only_on_the_data_disk(tmp_path, free_gib, shared, needed_gib):
    disk = DataDisk(str(tmp_path / "place"), tmp_path / "data", eviction_percent=15)
    disk.shared = shared
    free_gib(needed_gib)
    disk.check_free_space(GIB)
    free_gib(needed_gib - 0.1)
    paused = wording("backup_folder.paused", needed=needed_gib << 10, percent=15)
    with pytest.raises(DestinationError, match=pattern(paused)):
        disk.check_free_space(GIB)


@pytest.mark.long
async def test_full_backup_pauses_before_the_changes_do(local, free_gib):
    local.member.store_bytes = GIB
    free_gib(10)
    with pytest.raises(DestinationError, match=pattern(PAUSED)):
        await local.member.sender.back_up_now()
    await local.write()


@pytest.mark.long
async def test_paused_backups_expire_and_resume(local, free_gib):
    async def full_backups():
        return sum(len(timeline.full_backups) for timeline in await local.timelines())

    async def only_one_is_left():
        return await full_backups() == 1

    member = local.member
    await local.write()
    await member.sender.back_up_now()
    free_gib(7)
    await async_wait_until(lambda: says(member.sender.report().error, PAUSED), 20)
    local.source.write(20)
    assert await full_backups() == 2

    member.uptime_skipped += 40 * 86_400
    await async_wait_until(only_one_is_left, 20)
    assert await newest(local.source) < local.source.index

    free_gib(9)
    await settled([member], local.source)
    await async_wait_until(lambda: not member.sender.report().error, 20)
