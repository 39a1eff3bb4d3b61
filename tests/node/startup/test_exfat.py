"""A data directory on exFAT, which has no sockets, links, modes or owners, and ignores case."""

import gzip
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import Node, command, error_of, join_all, wait_on_nodes
from tests.system.cluster.roles import get, put

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        os.geteuid() != 0
        or not os.path.exists("/dev/fuse")
        or not all(map(shutil.which, ("mkfs.exfat", "mount.exfat-fuse", "losetup"))),
        reason="needs root with exfatprogs and exfat-fuse",
    ),
]


def system(*words: object) -> str:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, check=True)
    return done.stdout.strip()


@pytest.fixture
def exfat(tmp_path: Path) -> Iterator[Path]:
    image, mounted = tmp_path / "disk", tmp_path / "exfat"
    mounted.mkdir()
    system("truncate", "--size=1G", image)
    system("mkfs.exfat", image)
    loop = system("losetup", "--find", "--show", image)
    try:
        system("mount.exfat-fuse", loop, mounted)
        try:
            yield mounted
        finally:
            system("umount", "--lazy", mounted)
    finally:
        system("losetup", "--detach", loop)
        image.unlink()


def test_nodes_and_commands_work_on_exfat(exfat: Path) -> None:
    deep = exfat / ("too-long-for-a-socket-" * 5)
    (backups := deep / "backups").mkdir(parents=True)
    first, second = Node(deep, "a", f"--backup-to={backups}"), Node(exfat, "b")
    here = ("--data-dir", str(first.data))
    try:
        first.start()
        wait_on_nodes(lambda: put(first, b"key", b"kept"), first.log.read_text)
        join_all(first, [second])
        command("backup", "now", *here)
        first.kill()
        assert says(error_of("status", *here), wording("admin_socket.no_node"))
        first.start()
        wait_on_nodes(lambda: get(first, b"key") == b"kept" and first.status(), first.log.read_text)
        assert LogEvent.FOREIGN_FILES not in first.log.read_text()
    finally:
        first.kill()
        second.kill()
    command("recover", "--from-this-node", "--yes", *here)
    command("export", str(exfat / "snapshot"), *here)
    (exfat / "snapshot.gz").write_bytes(gzip.compress((exfat / "snapshot").read_bytes()))
    command("import", str(exfat / "snapshot.gz"), "--data-dir", str(exfat / "imported"))
    assert (exfat / "imported" / "kv-1.db").exists()


def test_name_of_ours_in_another_case_is_refused_on_exfat(exfat: Path) -> None:
    (exfat / "Reserve").write_text("another program's")
    assert says(
        error_of("--data-dir", str(exfat)), wording("data_dir.foreign_file", paths="Reserve")
    )
    assert os.listdir(exfat) == ["Reserve"]
