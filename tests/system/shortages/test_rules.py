"""Which errors pass, and the work that outlasts them."""

import asyncio
import errno
import threading
from unittest.mock import AsyncMock, Mock, patch

import pytest

from kvshim.base.errors import StorageError
from kvshim.base.files import write_text_durably
from kvshim.base.periodic import run_periodically
from kvshim.base.shortage import is_shortage, outlast_shortage
from kvshim.base.threads import start_pool

NO_DESCRIPTOR = OSError(errno.EMFILE, "Too many open files")


@pytest.fixture
async def reported() -> list[BaseException]:
    errors: list[BaseException] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))
    return errors


def test_reworded_failure_to_open_is_a_shortage(tmp_path):
    with patch("os.open", side_effect=NO_DESCRIPTOR), pytest.raises(StorageError) as raised:
        write_text_durably(tmp_path / "file", "")
    assert is_shortage(raised.value)


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOSPC, errno.ENOMEM, errno.EACCES])
async def test_failed_sync_is_never_repeated(tmp_path, code):
    with patch("os.fsync", side_effect=[OSError(code, ""), None]), pytest.raises(StorageError):
        await outlast_shortage(lambda: write_text_durably(tmp_path / "file", ""))


async def test_required_work_is_repeated_after_a_shortage(reported):
    assert await outlast_shortage(Mock(side_effect=[NO_DESCRIPTOR, 7])) == 7
    assert reported == [NO_DESCRIPTOR]


async def test_periodic_work_outlasts_a_shortage_but_not_a_bug(reported):
    with pytest.raises(KeyError):
        await run_periodically(AsyncMock(side_effect=[NO_DESCRIPTOR, KeyError()]), 0.001)
    assert reported == [NO_DESCRIPTOR]


def test_pool_has_all_its_threads_when_no_more_can_start():
    together = threading.Barrier(3, timeout=60)
    with start_pool(3, "test") as pool, patch("threading.Thread.start", side_effect=RuntimeError):
        assert sorted(pool.map(lambda _: together.wait(), range(3))) == [0, 1, 2]
