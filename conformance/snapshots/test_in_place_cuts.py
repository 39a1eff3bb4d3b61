"""A conversion in place loses its power before each of its file operations, and is repeated."""

import itertools
import os
import random
import shutil
import subprocess
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import pytest

from conformance.snapshots.in_place import restore_into, served
from kvshim.base.errors import KvshimError
from kvshim.config.loading import load
from kvshim.node.etcd_restore import convert_at_start
from kvshim.node.importing.earlier_data import read_earlier
from kvshim.node.importing.in_place import InPlaceRequest, convert_by_command
from kvshim.node.importing.options import ImportOptions
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.store.backend.datadir import DataDir
from tests.support.datastore import Datastore, Kind
from tests.system.real_cuts.disk import LoopDisk, Writeback, why_unavailable

pytestmark = [pytest.mark.nightly(part="conformance"), pytest.mark.timeout(600)]


@pytest.fixture
def disk(tmp_path):
    if reason := why_unavailable("ext4"):
        pytest.skip(reason)
    with closing(LoopDisk(tmp_path, "ext4")) as made:
        yield made


def by_start(path):
    convert_at_start(load([f"--data-dir={path}"], {}).config, Mock())


def by_import(path):
    convert_by_command(path, InPlaceRequest(), ImportOptions(), print)


def is_cut(work, operation, cut):
    """Call `cut` before the operation of that number, or else at the end."""
    counter = itertools.count()

    def counted(real, *arguments, **options):
        if next(counter) == operation:
            cut()
        return real(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch, suppress(KvshimError, OSError):
        for name in ("rename", "replace", "fsync", "unlink", "mkdir", "rmdir"):
            patch.setattr(os, name, partial(counted, getattr(os, name)))
        work()
    if finished := next(counter) <= operation:
        cut()
    return not finished


def contents(folder, *patterns):
    files = (file for each in patterns for file in folder.glob(each))
    return {file.name: file.read_bytes() for file in files if file.suffix != ".db-shm"}


@pytest.mark.parametrize("writeback", [Writeback.NOTHING, Writeback.METADATA])
@pytest.mark.parametrize("convert", [by_start, by_import])
def test_conversion_survives_a_power_cut_at_every_step(convert, writeback, disk, saved, seed):
    node = Datastore(Kind.KVSHIM, disk.root.parent)
    if convert is by_start:
        with node:
            node.etcdctl("put", "mistake", "1")
            node.kill()  # so its WALs have data
    restore_into(node.data_dir, saved)
    if convert is by_import:
        served(replace(node, kind=Kind.ETCD))
    os.truncate(next(node.data_dir.glob("member/wal/*.wal")), 1 << 16)  # of 64 MB of zeros
    own_names = "raft.db*", "kv-1.db*", "member.json"
    own, theirs = contents(node.data_dir, *own_names), contents(node.data_dir, "member/*/*[bl]")
    path, unneeded = disk.root / "data", shutil.ignore_patterns("admin.sock", "reserve", "*.tmp")

    def cut():
        disk.write_back(writeback, random.Random(seed))
        disk.cut()

    for operation in itertools.count():
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(node.data_dir, path, ignore=unneeded)
        # Unmounting syncs nothing while another test's mount namespace holds the disk.
        subprocess.run(["sync", "--file-system", path], check=True)
        disk.power_on()
        was_cut = is_cut(partial(convert, path), operation, cut)
        disk.power_on()
        if was_cut and (path / "member").exists():
            convert(path)
        with closing(DataDir.open(path)) as directory:
            assert check_start(gather(directory)) is DataDirContents.IMPORTED, operation
            assert read_earlier(directory).keys == 1, operation
        assert contents(path, "member.before-*/*/*[bl]") == theirs, operation
        kept = [contents(folder, *own_names) for folder in path.glob("backups/*")]
        assert not own or own in kept, operation
        if not was_cut:
            break
    print(f"cuts: {operation + 1}")
    assert operation > 30
    assert served(replace(node, directory=disk.root)) == ["saved"]
