"""The check of a whole store, which decides on a repair, reads it to its end."""

import asyncio
from contextlib import closing
from unittest.mock import Mock

import pytest

from kvshim.cluster.integrity.store_check import ROWS_DAMAGED, check_store
from tests.store.exchange.support import change, open_store

pytestmark = pytest.mark.tiny_limits


async def test_check_finds_damage_in_the_last_row(tmp_path):
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        for number in range(10):
            change(store, (b"key%d" % number, b"value %d" % number))
        context = Mock(store=store, reader=Mock(on_thread=asyncio.to_thread))
        assert await check_store(context) == ""

        with store.write():
            store.backend.writer.run("UPDATE kv SET create_id = 1 WHERE key = ?", (b"key9",))
        assert await check_store(context) == ROWS_DAMAGED
