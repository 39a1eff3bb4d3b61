"""The view of the leader: callbacks for a missing leader, and tasks that wait for one."""

import asyncio

from kvshim.cluster.proposals.leadership import Leadership


def make(election_seconds: float = 0.05) -> tuple[Leadership, asyncio.Event]:
    leadership = Leadership(1, election_seconds)
    leaderless = asyncio.Event()
    leadership.on_leaderless(leaderless.set)
    return leadership, leaderless


async def test_leaderless_callback_comes_after_three_elections():
    leadership, leaderless = make()
    loop = asyncio.get_running_loop()
    leadership.observe(2, 1)
    lost = loop.time()
    leadership.observe(0, 2)
    await asyncio.wait_for(leaderless.wait(), 5)
    assert loop.time() - lost >= 3 * 0.05 - 0.005


async def test_leaderless_callback_uses_the_longer_timeout():
    leadership = Leadership(1, 0.01, stream_election_seconds=0.1)
    leaderless = asyncio.Event()
    leadership.on_leaderless(leaderless.set)
    leadership.observe(2, 1)
    loop = asyncio.get_running_loop()
    lost = loop.time()
    leadership.observe(0, 2)
    await asyncio.wait_for(leaderless.wait(), 5)
    assert loop.time() - lost >= 3 * 0.1 - 0.005


async def test_leaderless_callback_ignores_a_failover():
    leadership, leaderless = make()
    leadership.observe(2, 1)
    leadership.observe(0, 2)
    await asyncio.sleep(0.1)
    leadership.observe(3, 2)
    await asyncio.sleep(0.15)
    assert not leaderless.is_set()


async def test_new_terms_do_not_restart_the_leaderless_timer():
    leadership, leaderless = make()
    leadership.observe(2, 1)
    leadership.observe(0, 2)
    for term in range(3, 8):
        await asyncio.sleep(0.05)
        leadership.observe(0, term)
    assert leaderless.is_set()


async def test_leaderless_callback_comes_without_any_first_leader():
    leadership, leaderless = make()
    leadership.start()
    await asyncio.wait_for(leaderless.wait(), 5)


async def test_leader_changes_are_counted_and_wake_waiters():
    leadership, _ = make()
    waiting = asyncio.create_task(leadership.wait_for_leader())
    await asyncio.sleep(0)
    assert not waiting.done()
    leadership.observe(1, 1)
    await waiting
    assert leadership.leads
    leadership.observe(1, 1)  # nothing new
    leadership.observe(0, 2)
    leadership.observe(3, 3)
    assert leadership.changes_seen == 2
    assert not leadership.leads


async def test_failed_over_during_covers_only_the_failover():
    time = 100.0
    leadership = Leadership(1, 1.0, lambda: time)
    leadership.observe(2, 1)
    time = 200.0
    leadership.observe(0, 2)
    time = 201.0
    leadership.observe(3, 2)
    assert leadership.failed_over_during(199.5)
    assert not leadership.failed_over_during(198.0)
    assert not leadership.failed_over_during(201.5)
