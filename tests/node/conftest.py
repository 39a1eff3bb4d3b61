"""A node that is built and does not run."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import LogConfig, LogFormat, LogLevel
from kvshim.logs import open_logger
from kvshim.node.components import Components, build
from kvshim.node.startup.raft_log import found_or_join, open_or_repair
from kvshim.store.backend.datadir import DataDir


@pytest.fixture
async def parts(tmp_path: Path) -> AsyncIterator[Components]:
    """Every room of a new node."""
    loaded = load(["--data-dir", str(tmp_path / "data")], {})
    assert isinstance(loaded, LoadedConfig)
    data_dir = DataDir.open(loaded.config.data_dir)
    quiet = open_logger(LogConfig(LogLevel.ERROR, LogFormat.JSON, ("/dev/null",)))
    storage = await open_or_repair(loaded.config, data_dir, quiet)
    opened = await found_or_join(storage, loaded.config, quiet)
    built = build(loaded.config, opened, quiet, lambda _: None)
    yield built
    await built.context.log.stop()
    built.readers.shutdown()
    built.storage.store.close()
    data_dir.close()
