"""A check can outlast a repair. What it found in the old store says nothing about the new one."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.backup.sending import member_host
from kvshim.backup.work.jobs import UploadJob
from kvshim.cluster.integrity.component import Integrity
from kvshim.store.mvcc.scrub import Damage

pytestmark = pytest.mark.parametrize("is_replaced", [False, True])


async def test_scrub_reports_only_the_store_in_use(is_replaced):
    context, handler = Mock(), Mock(on_scrub_damage=AsyncMock())
    context.config.scrub_interval_s = 0.001

    def step(_step):
        if context.reader.on_thread.await_count > 1:
            raise asyncio.CancelledError
        if is_replaced:
            context.store.backend = Mock()
        return [Damage("the file", "a bad page")]

    context.reader.on_thread = AsyncMock(side_effect=step)
    with pytest.raises(asyncio.CancelledError):
        await Integrity(context, Mock(), handler, Mock()).scrubber.run()
    assert handler.on_scrub_damage.called is not is_replaced


async def test_unverified_backup_reports_only_the_store_in_use(monkeypatch, is_replaced):
    async def check_store(context):
        if is_replaced:
            context.store.backend = Mock()
        return "a bad page"

    monkeypatch.setattr(member_host, "check_store", check_store)
    unverified = Mock(find=lambda _report: None)
    monkeypatch.setattr(member_host, "run_in_child", AsyncMock(return_value=unverified))
    host = Mock()
    await member_host.MemberHost._run_job(host, Mock(spec=UploadJob), Mock())
    assert host._corruption_handler.on_corrupt.called is not is_replaced
