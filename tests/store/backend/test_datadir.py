"""The data directory is created privately, locked, and refused when it is another program's."""

import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.store.backend.datadir import DataDir
from tests.support.findings import as_shown
from tests.support.messages import pattern, wording

SERVICE_USER = 65534


def test_new_data_directory_is_private(tmp_path: Path) -> None:
    directory = DataDir.open(tmp_path / "deep" / "data")
    assert stat.S_IMODE(directory.path.stat().st_mode) == 0o700
    assert directory.kv_path.name == "kv-1.db"
    assert directory.raft_path.name == "raft.db"
    directory.close()


def test_data_directory_opens_once_at_a_time(tmp_path: Path) -> None:
    first = DataDir.open(tmp_path / "data")
    with pytest.raises(StartupError, match=pattern(wording("data_dir.in_use"))):
        DataDir.open(tmp_path / "data")
    first.close()
    DataDir.open(tmp_path / "data").close()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_files_that_root_makes_belong_to_the_owner_of_the_data_directory(tmp_path: Path) -> None:
    data, outside = tmp_path / "data", tmp_path / "outside"
    data.mkdir()
    outside.touch()
    os.chown(data, SERVICE_USER, SERVICE_USER)
    directory = DataDir.open(data)
    (data / "pki").mkdir()
    (data / "pki" / "joining.key").touch()
    (data / "lost+found").mkdir()
    (data / "reserve").symlink_to(outside)
    (data / "raft.db").hardlink_to(outside)
    directory.close()
    owners = {path.name: path.lstat().st_uid for path in data.rglob("*")}
    roots = {"lost+found", "raft.db"}
    given = {"lock", "pki", "joining.key", "reserve"}
    assert owners == dict.fromkeys(roots, 0) | dict.fromkeys(given, SERVICE_USER)
    assert outside.stat().st_uid == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_directory_that_root_has_restored_names_the_user_who_must_own_it() -> None:
    condition = wording("data_dir.advice_owner", user=SERVICE_USER)
    advice = pattern(condition + ", " + wording("data_dir.advice_chown"))
    with tempfile.TemporaryDirectory() as directory:
        os.seteuid(SERVICE_USER)
        try:
            with pytest.raises(StartupError, match=advice):
                DataDir.open(Path(directory))
        finally:
            os.seteuid(0)


def test_killed_process_releases_data_directory_lock(tmp_path: Path) -> None:
    program = (
        "import os, sys; from pathlib import Path;"
        "from kvshim.store.backend.datadir import DataDir;"
        "DataDir.open(Path(sys.argv[1])); os.kill(os.getpid(), 9)"
    )
    subprocess.run([sys.executable, "-c", program, str(tmp_path / "data")], check=False, timeout=30)
    DataDir.open(tmp_path / "data").close()


def test_mount_point_is_accepted_as_data_directory(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    DataDir.open(tmp_path).close()


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("member", wording("data_dir.holds_etcd_data") + "…kvshim import"),
        ("raft.db", wording("data_dir.foreign_file", paths="raft.db")),
    ],
)
def test_foreign_directory_is_refused_and_unchanged(
    tmp_path: Path, content: str, message: str
) -> None:
    (tmp_path / content).mkdir()
    with pytest.raises(StartupError, match=pattern(message)), as_shown():
        DataDir.open(tmp_path)
    assert [entry.name for entry in tmp_path.iterdir()] == [content]


def test_file_as_data_directory_is_refused(tmp_path: Path) -> None:
    (tmp_path / "data").write_bytes(b"content")
    with pytest.raises(StartupError, match=pattern(wording("data_dir.not_a_directory"))):
        DataDir.open(tmp_path / "data")
    assert (tmp_path / "data").read_bytes() == b"content"


def test_data_directory_without_permission_is_refused() -> None:
    user = os.geteuid()
    with tempfile.TemporaryDirectory() as directory:  # other users cannot enter pytest's own
        os.chmod(directory, 0o555)
        os.seteuid(user or SERVICE_USER)  # root may write everywhere
        try:
            with pytest.raises(StartupError, match="Permission denied"):
                DataDir.open(Path(directory, "data"))
        finally:
            os.seteuid(user)


def test_disk_is_measured_while_the_path_cannot_be_searched(tmp_path: Path) -> None:
    directory = DataDir.open(tmp_path / "data")
    total = directory.disk_usage().total
    directory.path.rename(tmp_path / "renamed")
    directory.path.touch()  # a stand-in for a lost permission, which root cannot lose
    assert directory.disk_usage().total == total
    directory.close()
