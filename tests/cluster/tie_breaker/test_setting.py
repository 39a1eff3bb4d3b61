"""When `kvshim roles --tie-breaker` returns. All times are virtual."""

from asyncio import create_task
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.admin.calls import RolesRequest
from kvshim.base.errors import KvshimError
from kvshim.cluster.tie_breaker.setting import EFFECT_SECONDS, TieBreakerSetting
from kvshim.store.apply.versions import TIE_BREAKER_VERSION
from tests.cluster.tie_breaker.support import on_a_pair
from tests.support.waiting import within


async def turn_on(voter):
    context = Mock(registry=voter, proposer=AsyncMock())
    context.config.datastore_endpoint, context.version.current = "", TIE_BREAKER_VERSION
    peers = Mock(announced=lambda: dict.fromkeys((1, 2), TIE_BREAKER_VERSION))
    setting = TieBreakerSetting(context, peers, voter.tie_breaker, AsyncMock())
    return await setting.admin(RolesRequest(tie_breaker=True))


@on_a_pair
async def test_roles_waits_until_the_new_voter_has_the_ca_key(pair, leader, follower):
    leader.has_ca_key = True
    command = create_task(turn_on(leader))
    assert not await within(EFFECT_SECONDS / 2, command.done)
    follower.has_ca_key = True
    assert (await command).has_two_voters


@on_a_pair
async def test_roles_names_the_voter_that_gets_no_ca_key(pair, leader, follower):
    leader.has_ca_key = True
    with pytest.raises(KvshimError, match=follower.own.name):
        await turn_on(leader)


@on_a_pair
async def test_roles_does_not_wait_for_a_key_that_nobody_has(pair, leader, follower):
    assert (await turn_on(leader)).has_two_voters
