"""Commands in a container find the data directory of the node that is its main process."""

from contextlib import closing
from pathlib import Path

import click
import pytest

from kvshim.cli.admin_options import data_dir_option
from kvshim.cluster.operator import local_nodes
from kvshim.store.backend.datadir import DataDir


def chosen(*arguments):
    """The directory on which a command would act."""
    command = click.command()(data_dir_option(lambda data_dir: data_dir))
    return command.main(arguments, standalone_mode=False).absolute()


@pytest.fixture
def unused(tmp_path, monkeypatch):
    """The directory of an earlier node, in the working directory. The test is the main process."""
    process = tmp_path / "proc/1"
    process.mkdir(parents=True)
    (process / "comm").write_text("etcd\n")
    (process / "fd").symlink_to("/proc/self/fd")
    monkeypatch.setattr(local_nodes, "PROCESSES", process.parent)
    monkeypatch.delenv("ETCD_DATA_DIR", raising=False)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "default.kvshim").mkdir()
    return tmp_path / "default.kvshim"


@pytest.mark.parametrize("name", ["var/lib/etcd", "named.kvshim"])
def test_commands_take_the_data_dir_of_the_main_process_unless_told(tmp_path, unused, name):
    with closing(DataDir.open(tmp_path / name)) as running:
        assert chosen() == running.path
        assert chosen(f"--data-dir={unused}") == unused
    assert chosen() == unused


def test_commands_ignore_the_lock_of_another_program(tmp_path, unused):
    (local_nodes.PROCESSES / "1/comm").write_text("systemd\n")
    with (tmp_path / "lock").open("w"):
        assert chosen() == unused


def test_commands_ignore_a_path_that_leads_to_another_directory_here(tmp_path, unused, monkeypatch):
    """As in a debugging container, which shares the node's processes but not its mounts."""
    other = tmp_path / "other"
    other.mkdir()
    (other / "lock").touch()
    monkeypatch.setattr(Path, "readlink", lambda _: other / "lock")
    assert chosen() == unused
