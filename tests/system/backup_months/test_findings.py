"""Bugs that the generator found, each in a few steps. The checks run after every step."""

import asyncio

import pytest

from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from tests.system.backup_months.bucket import Outage
from tests.system.backup_months.generator import run
from tests.system.backup_months.steps import Steps
from tests.system.backup_months.virtual_time import HOUR_MS, SECOND_MS

pytestmark = [pytest.mark.long, pytest.mark.ci]


async def three_members(steps):
    cluster = steps.world.found(0xC1)
    for _ in range(2):
        cluster.join(cluster.members[0].flags, None, 0)
    await steps.writes()


async def cut_off_a_follower(steps):
    cluster = steps.real
    member = next(
        each for each in cluster.members if each not in (cluster.leader, *cluster.senders)
    )
    member.is_cut_off = True
    cluster.notice_changes()


async def kill_the_sender(steps):
    await steps.world.live(10, writes=1)
    await steps.real.senders[0].kill()
    steps.real.notice_changes()
    await steps.world.live(15, writes=1)


def test_member_that_was_cut_off_records_no_gap_over_what_others_sent():
    run(0, [three_members, cut_off_a_follower, Steps.hours, Steps.power_cut])


def test_successor_of_a_sender_whose_clock_was_behind_records_a_gap():
    async def sender_falls_behind_and_dies(steps):
        cluster, world = steps.real, steps.world
        (sender,) = cluster.senders
        sender.set_clock(-40 * SECOND_MS)
        cluster.life.excuse_gap()
        await world.live(30, writes=1)
        await sender.kill()
        cluster.notice_changes()

    run(0, [three_members, sender_falls_behind_and_dies])


def test_successor_continues_without_a_gap_after_the_key_file_was_replaced():
    run(0, [three_members, Steps.key_change, Steps.key_change, kill_the_sender])


def test_successor_reports_no_failure_of_an_outage_that_is_over():
    async def outage(steps):
        steps.world.bucket.begin(Outage.DOWN)
        await steps.hours()
        await steps.world.live(10)
        await steps.end_outage()

    async def successor_is_well(steps):
        await steps.real.senders[0].kill()
        steps.real.notice_changes()
        await steps.world.live(12, writes=1)
        (successor,) = steps.real.senders
        assert successor.sender.report().error == ""

    run(0, [three_members, outage, successor_is_well])


def test_moments_around_a_full_backup_with_a_wrong_time_are_restored():
    async def backup_now_with_a_clock_ahead(steps):
        cluster = steps.real
        member = next(each for each in cluster.members if each not in cluster.senders)
        member.set_clock(2 * HOUR_MS)
        await steps.world.live(1, writes=1)
        await member.call(member.sender.back_up_now())
        await steps.world.live(25, writes=1)

    async def backup_now_on_the_sender(steps):
        (sender,) = steps.real.senders
        await sender.call(sender.sender.back_up_now())

    run(0, [three_members, backup_now_with_a_clock_ahead, backup_now_on_the_sender])


def test_moments_of_changes_that_arrive_after_their_full_backup_are_restored():
    async def changes_follow_their_full_backup(steps):
        world, cluster = steps.world, steps.real
        member = next(each for each in cluster.members if each not in cluster.senders)
        cluster.write()
        await member.call(member.sender.back_up_now())
        await world.lose(cluster)

    run(0, [three_members, changes_follow_their_full_backup])


def test_successor_whose_clock_is_far_behind_records_no_gap_into_its_future():
    async def followers_fall_behind(steps):
        for member in steps.real.members:
            if member not in steps.real.senders:
                member.set_clock(-2 * HOUR_MS)
        steps.real.life.excuse_gap()
        await steps.world.live(8, writes=1)

    async def sender_is_removed(steps):
        await steps.real.remove(steps.real.senders[0])

    run(0, [three_members, followers_fall_behind, sender_is_removed, Steps.hours])


async def one_idle_member(steps):
    steps.world.found(0xC1)
    await steps.world.live(10)


async def back_up_between_uploads(steps, offset_ms, backups=1):
    """The clock jumps, and the member dies after full backups, before it sends anything else."""
    cluster = steps.real
    (member,) = cluster.members
    member.task.cancel()  # unlike `kill`, this leaves it connected
    await asyncio.wait([member.task])
    member.set_clock(offset_ms)
    cluster.life.excuse_gap()
    for _ in range(backups):
        await member.call(member.sender.back_up_now())
        cluster.write()
    return member


@pytest.mark.parametrize("backups", [1, 2])
@pytest.mark.parametrize("earlier", [[], [Steps.writes]], ids=["idle", "changes"])
def test_sender_that_resumes_after_a_full_backup_records_the_gap_before_it(earlier, backups):
    async def clock_jumps_ahead(steps):
        member = await back_up_between_uploads(steps, 2 * HOUR_MS, backups)
        member.start()
        steps.real.notice_changes()
        await steps.world.live(10, writes=1)

    run(0, [one_idle_member, *earlier, clock_jumps_ahead])


def test_sender_begins_a_timeline_if_the_clock_goes_back_after_a_full_backup():
    async def clock_jumps_ahead_and_back(steps):
        member = await back_up_between_uploads(steps, 2 * HOUR_MS)
        member.set_clock(0)
        member.start()
        steps.real.notice_changes()
        await steps.world.live(10, writes=1)
        assert member.sender.progress.position.timeline.number == 2

    run(0, [one_idle_member, Steps.writes, clock_jumps_ahead_and_back])


def test_changes_after_a_small_step_back_of_the_clock_are_dated_after_the_last_upload():
    async def clock_steps_back(steps):
        world, cluster = steps.world, steps.real
        (member,) = cluster.members
        await world.live(10)
        uploaded = member.sender.progress.position
        member.set_clock(-40 * SECOND_MS)
        cluster.life.excuse_gap()
        await world.live(60, writes=1)

        plan = await plan_restore(world.bucket, RestorePoint(uploaded.time_ms), world.keys)
        assert plan.target.index == uploaded.at.index < cluster.store.applied_index

    run(0, [one_idle_member, Steps.writes, clock_steps_back])
