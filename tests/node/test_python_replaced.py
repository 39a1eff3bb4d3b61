"""An upgrade of the system replaces the Python of a node's virtual environment."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import REPOSITORY, Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.process import http_get
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import error_of, run

LOSES_ITS_LIBRARY = """
import os, sys
from kvshim.cli.main import main

class Removed:
    def find_spec(self, name, path, target=None):
        if name.split(".")[0] in sys.stdlib_module_names and not os.path.islink(sys.executable):
            raise ModuleNotFoundError(name)

sys.meta_path.insert(0, Removed())
sys.exit(main())
"""
"""A node whose standard library goes away with the link to its Python."""


def install(venv: Path) -> Path:
    """Make an environment with the libraries of the checkout. Returns its Python."""
    source = Path(sys.prefix)
    (venv / "bin").mkdir(parents=True)
    (venv / "lib").symlink_to(source / "lib")
    shutil.copy(source / "pyvenv.cfg", venv)
    (python := venv / "bin" / "python").symlink_to((source / "bin" / "python").resolve())
    return python


def replace(python: Path) -> None:
    """Put a Python there that does not find the environment's libraries."""
    python.unlink()
    python.write_text(f'#!/bin/sh\nexec "{sys.executable}" -I -S "$@"\n')
    python.chmod(0o755)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_node_names_a_replaced_python_and_keeps_serving(tmp_path: Path) -> None:
    python = install(tmp_path / "venv")
    (backups := tmp_path / "backups").mkdir()
    flags = [f"--backup-to={backups}", "--backup-copy-interval=10s", "--backup-send-interval=1s"]
    cause = wording("backup_sender.python_replaced", path=python)
    program = [str(python), "-P", "-c", LOSES_ITS_LIBRARY]
    with Datastore(Kind.KVSHIM, tmp_path, flags, program=program) as store:
        here = f"--data-dir={store.data_dir}"
        wait_until(lambda: LogEvent.BACKUP_COPIED in store.log.read_text(), 60, store.tail)

        replace(python)
        etcd = EtcdClient(store.target)
        etcd.put(b"key")
        etcd.close()
        with grpc.insecure_channel(store.target) as channel, pytest.raises(grpc.RpcError) as failed:
            list(channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", timeout=60))
        assert says(failed.value.details(), cause)
        assert store.metrics()
        assert http_get(f"{store.client_url}/debug/vars", 60)[0] == 200
        assert says(error_of("backup", "now", here), cause)
        wait_until(lambda: says(run("status", here, code=None).stdout, cause), 60, every=2)

        shutil.rmtree(python.parent)
        assert says(error_of("backup", "now", here), cause)

        # As advised: reinstall, and restart
        (tmp_path / "venv").rename(tmp_path / "old")
        install(tmp_path / "venv")
        store.restart()
        run("backup", "now", here)


@pytest.mark.long
def test_status_warns_of_a_replaced_python_before_anything_fails(tmp_path: Path) -> None:
    python = install(tmp_path / "venv")
    program = [str(python), "-P", "-c", LOSES_ITS_LIBRARY]
    with Datastore(Kind.KVSHIM, tmp_path, program=program) as store:
        wait_for_verdict(store.data_dir, 0)
        replace(python)
        (cause,) = wait_for_verdict(store.data_dir, 0, "file-unusable", seconds=10)
        assert says(cause.text, wording("backup_sender.python_replaced", path=python))

        # As advised: reinstall, and restart
        (tmp_path / "venv").rename(tmp_path / "old")
        install(tmp_path / "venv")
        store.restart()
        wait_for_verdict(store.data_dir, 0)


def test_environment_of_the_manual_keeps_its_python_when_python3_changes(tmp_path: Path) -> None:
    manual = (REPOSITORY / "docs" / "deploying.md").read_text().splitlines()
    line = next(line for line in manual if line.endswith("-m venv /opt/kvshim"))
    (python3 := tmp_path / "python3").symlink_to(Path(sys.executable).resolve())
    command = ["sh", "-c", line.replace("/opt/kvshim", "--without-pip venv")]
    subprocess.run(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=True)
    replace(python3)
    assert (tmp_path / "venv/bin/python").resolve() == Path(sys.executable).resolve()
