"""The search for the newest data leaves no thread that could outlive the interpreter."""

import asyncio
import threading
import time
from contextlib import closing

from kvshim.advice.node_setup import NodeSetup
from kvshim.recovery.comparison import data_survey
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.local_data import read_local
from kvshim.store.backend.datadir import DataDir
from tests.recovery.data_dirs import formed


class SlowToClose(asyncio.Runner):
    def close(self) -> None:
        time.sleep(0.1)
        super().close()


async def test_comparison_returns_after_its_thread_has_ended(tmp_path, monkeypatch):
    path = (await formed(tmp_path / "data")).clean
    before = set(threading.enumerate())
    with closing(DataDir.open(path)) as directory, monkeypatch.context() as patch:
        patch.setattr(asyncio, "Runner", SlowToClose)
        patch.setattr(data_survey, "CLOSE_SECONDS_MAX", 60)
        data_survey.compare_now(read_local(gather(directory)), NodeSetup.recorded(path))
        assert "survey" not in {thread.name for thread in set(threading.enumerate()) - before}
