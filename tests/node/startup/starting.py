"""Prepares data directories, and starts on them."""

import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.cli.data import import_data, recover
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import Config
from kvshim.logs import open_logger
from kvshim.node.startup.forming import Formation, form
from kvshim.node.startup.storage import Storage
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.members import store_members
from kvshim.store.backend.datadir import DataDir
from raft.core.types import HardState
from raft.interface import Index, MemberId, Term
from raft.storage.log_storage import LogStorage
from raft.storage.summary import summarize
from tests.recovery.data_dirs import Life
from tests.store.exchange.support import open_store
from tests.support.importing import ACCEPT, instant_watch

FLAGS = ("--name=a", "--initial-advertise-peer-urls=http://10.0.0.1:2380")
RUN = HardState(Term(2), MemberId(0), Index(1))
"""What a sole member writes first when it runs: it elects itself."""


async def begin(path: Path, *flags: str, runs: bool = False) -> Formation:
    loaded = load(("--data-dir", str(path), *FLAGS, *flags), {})
    assert isinstance(loaded, LoadedConfig)
    config: Config = loaded.config
    directory = DataDir.open(path)
    try:
        storage = Storage.open(directory, config)
        try:
            formation = await form(storage, config, path, open_logger(config.log))
            if runs:
                storage.log.save_hard_state(RUN)
            return formation
        finally:
            storage.store.close()
            storage.log.close()
    finally:
        directory.close()


def import_store(source: Path, target: Path) -> Path:
    """The store need not have its log beside it."""
    with instant_watch():
        assert import_data.run([str(source), ACCEPT, f"--data-dir={target}"]) == 0
    return target / "kv-1.db"


def recover_member(source: Path, target: Path) -> Path:
    with closing(DataDir.open(target)) as directory:
        with closing(LogStorage.open(directory.raft_path)) as log:
            log.bootstrap(
                0xC1, 0xA1, compacted_index=Index(1), compacted_term=Term(1), term=Term(1)
            )
        shutil.copy(source, directory.kv_path)
        with closing(open_store(directory.kv_path)) as store, store.write() as batch:
            batch.meta_clear()
            store_members(batch, [Member(id=0xA1, name="a"), Member(id=0xA2, name="b")])
            batch.set_applied(1, 1)
    assert recover.run(["--from-this-node", "--yes", f"--data-dir={target}"]) == 0
    return target / "kv-2.db"


def contents(path: Path) -> dict[str, bytes]:
    """The files that hold something, without SQLite's shared memory and the lock."""
    files = (file for file in path.rglob("*") if file.is_file() and file.stat().st_size)
    return {
        str(file): file.read_bytes() for file in files if not file.name.endswith(("-shm", "lock"))
    }


async def refusal(path: Path, *flags: str) -> str:
    before = contents(path)
    with pytest.raises(StartupError) as refused:
        await Life.begin(path, *flags)
    assert contents(path) == before
    return str(refused.value)


async def rollback_refusal(path: Path, *flags: str) -> str:
    """A refusal that only records that the member may not vote."""
    file = path / "raft.db"
    before, log = contents(path), summarize(file)
    with pytest.raises(StartupError) as refused:
        await Life.begin(path, *flags)
    assert contents(path) == before | {str(file): file.read_bytes()}
    assert summarize(file) == replace(log, awaits_refill=True)
    return str(refused.value)


async def served(path: Path, *flags: str) -> set[str]:
    life = await Life.begin(path, *flags)
    try:
        return life.keys()
    finally:
        life.stop()
