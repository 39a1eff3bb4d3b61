"""Backups on the disk of the data."""

import pytest

from kvshim.backup.destination import data_disk
from kvshim.backup.destination.data_disk import DataDisk
from kvshim.backup.destination.destinations import DestinationError
from kvshim.store.backend.disk_reserve import DiskUsage
from tests.support.messages import pattern, wording


def test_backup_folder_in_the_data_directory_is_refused(tmp_path):
    (tmp_path / "data" / "backups").mkdir(parents=True)
    (tmp_path / "link").symlink_to(tmp_path / "data" / "backups")
    for place in ("data", "data/backups", "link"):
        with pytest.raises(
            DestinationError, match=pattern(wording("backup_folder.inside_data_dir"))
        ):
            DataDisk(str(tmp_path / place), tmp_path / "data").check()


def test_backups_on_the_data_disk_leave_room_for_data(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    (tmp_path / "place").mkdir()
    disk = DataDisk(str(tmp_path / "place"), tmp_path / "data")
    disk.check()
    assert disk.shared
    monkeypatch.setattr(data_disk, "disk_usage", lambda _: DiskUsage(900 << 20, 100 << 30))
    with pytest.raises(
        DestinationError, match=pattern(wording("backup_folder.data_disk_low", free=900))
    ):
        disk.check_free_space()
    monkeypatch.setattr(data_disk, "disk_usage", lambda _: DiskUsage(900 << 20, 2 << 30))
    disk.check_free_space()


def test_object_store_is_not_on_the_data_disk(tmp_path):
    disk = DataDisk("s3://bucket/path", tmp_path)
    disk.check()
    disk.check_free_space()
    assert not disk.shared
