"""When a member concludes that Kubernetes is down, and when it must not."""

import asyncio
import shlex
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.base.errors import ClusterHasNoLeader, CorruptStore
from kvshim.cluster.operator.kubernetes_watch import LOOKS, KubernetesWatch
from kvshim.config.joiner_flags import shared_flags
from kvshim.config.loading import load
from tests.support.terminal import commands_in

NODE_LEASE = b"/registry/leases/kube-node-lease/one"
API_SERVER = b"/registry/masterleases/10.0.0.1"


class Member:
    def __init__(self, *flags):
        self.keys, self.revision = {NODE_LEASE: 1, API_SERVER: 2}, 2
        self.committed = self
        self.health = SimpleNamespace(can_write=True)
        self.status = AsyncMock(return_value=self)
        self.context = context = Mock(config=load(flags or ["--setup-for=k3s"], {}).config)
        context.registry.own.spare = context.proposals.is_withdrawn.return_value = False
        context.reader = AsyncMock(on_thread=AsyncMock(side_effect=lambda read: read()))
        context.store.read = lambda: nullcontext(self)
        context.store.read_committed = lambda: nullcontext(self.committed)
        self.is_rehearsal = False
        self.watch = KubernetesWatch(context, self.status, lambda: self.is_rehearsal)

    def versions_without_values(self, keys, _at, _limit):
        found = (at for key, at in self.keys.items() if keys.start <= key < keys.end)
        return [SimpleNamespace(mod_revision=at) for at in found]

    def put(self, key):
        self.keys[key] = self.revision = self.revision + 1

    async def warns_after(self, looks):
        for _ in range(looks):
            await self.watch.look()
        return bool(self.watch.causes())


@pytest.fixture
async def member():
    """It has seen Kubernetes run."""
    member = Member()
    await member.watch.look()
    member.put(API_SERVER)
    await member.watch.look()
    return member


@pytest.mark.parametrize("key", [NODE_LEASE, API_SERVER])
async def test_warning_lasts_from_the_last_look_until_a_lease_is_renewed(member, key):
    assert not await member.warns_after(LOOKS - 1)
    assert await member.warns_after(1)
    member.context.reader.confirmed.side_effect = [ClusterHasNoLeader, None]
    assert await member.warns_after(1)
    member.put(key)
    assert not await member.warns_after(1)


async def test_keys_that_expire_and_other_clients_do_not_postpone_the_warning(member):
    member.put(b"/registry/events/default/one")
    await member.warns_after(LOOKS - 1)
    del member.keys[API_SERVER], member.keys[b"/registry/events/default/one"]
    member.put(b"other")
    assert await member.warns_after(1)


async def test_restarted_member_warns_after_the_whole_time_since_the_store_has_leases():
    member = Member()
    assert not await member.warns_after(LOOKS)
    assert await member.warns_after(1)


async def test_member_neither_warns_nor_writes_before_the_first_lease():
    member = Member()
    member.keys = {b"/registry/namespaces/default": 1}
    assert not await member.warns_after(3 * LOOKS)
    member.status.assert_not_awaited()
    member.put(NODE_LEASE)
    assert await member.warns_after(1 + LOOKS)


async def test_rehearsal_never_warns():
    member = Member()
    member.is_rehearsal = True
    assert not await member.warns_after(3 * LOOKS)
    member.status.assert_not_awaited()


async def test_restarted_member_awaits_a_renewal_unless_the_warning_is_off():
    member = Member()
    await member.warns_after(2)
    assert member.watch.awaits_renewal
    member.put(NODE_LEASE)
    await member.warns_after(1)
    assert not member.watch.awaits_renewal
    assert not Member("--setup-for=k3s", "--kubernetes-down-after=0").watch.awaits_renewal


@pytest.mark.parametrize("failure", [None, ClusterHasNoLeader, CorruptStore("a bad page")])
async def test_outage_of_the_cluster_gives_kubernetes_the_whole_time_again(member, failure):
    await member.warns_after(LOOKS - 1)
    member.health.can_write = failure is not None
    member.context.reader.confirmed.side_effect = failure
    assert not await member.warns_after(2 * LOOKS)
    member.health.can_write, member.context.reader.confirmed.side_effect = True, None
    assert not await member.warns_after(LOOKS - 1)
    assert await member.warns_after(1)


@pytest.mark.parametrize("is_spare", [True, False], ids=["spare", "withdrawn"])
async def test_member_whose_store_is_out_of_use_forgets_kubernetes(member, is_spare):
    assert await member.warns_after(LOOKS)
    member.context.registry.own.spare = is_spare
    member.context.proposals.is_withdrawn.return_value = not is_spare
    assert not await member.warns_after(2 * LOOKS)


async def test_writes_that_wait_for_a_long_batch_interval_count(member):
    member.committed = Member()
    member.put(NODE_LEASE)
    assert not await member.warns_after(LOOKS)


@pytest.mark.virtual_time
async def test_ten_minutes_count_only_while_the_machine_is_awake(member):
    async def suspend():
        await asyncio.sleep(0 if member.context.reader.confirmed.await_count > 3 else 7200)

    member.context.reader.confirmed.side_effect = suspend
    running = asyncio.create_task(member.watch.run())
    await asyncio.sleep(7200 + 9 * 60)
    assert not member.watch.causes()
    await asyncio.sleep(60)
    assert member.watch.causes()
    running.cancel()


@pytest.mark.virtual_time
async def test_advised_flag_turns_it_off_also_on_new_members_and_so_does_a_lack_of_setup(member):
    await member.warns_after(LOOKS)
    flag = shlex.split(commands_in(member.watch.causes()[0].advice)[-1])[-1]
    for off in (Member("--name=plain"), last := Member("--setup-for=k3s", flag)):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(off.watch.run(), 3600)
        off.context.reader.confirmed.assert_not_awaited()
    assert flag in shared_flags(last.context.config)
