"""Which history the members continue after a rollback."""

from dataclasses import replace

import pytest

from kvshim.backup.sending.resuming import resume
from kvshim.backup.work.job_reports import Surveyed
from kvshim.backup.work.jobs import SurveyJob
from raft.interface import Membership


@pytest.fixture
async def held(pair):
    """A history whose last entry is in the log."""
    await pair.write()
    await pair.member.kill()
    result = await pair.member.run_job(SurveyJob(pair.member.sender.progress.job()), lambda _: None)
    (history,) = result.require(Surveyed).histories
    return history


@pytest.fixture
def lost(held):
    """The same history, with entries that the log has lost."""
    at = replace(held.position.at, index=held.position.at.index + 10)
    return replace(held, position=replace(held.position, at=at))


async def test_members_that_notice_a_rollback_together_begin_one_history(pair, lost):
    restarted = await resume(pair.member, [lost], None)
    running = await resume(pair.member, [lost], lost.history)
    assert restarted.history == running.history != lost.history
    assert restarted.lost_revision == lost.revision_max


@pytest.mark.parametrize("has_full_backup", [False, True])
async def test_member_that_notices_later_continues_it(pair, held, lost, has_full_backup):
    history = (await resume(pair.member, [lost], None)).history
    position = held.position if has_full_backup else None
    begun = replace(held, history=history, number=2, position=position)
    later = await resume(pair.member, [lost, begun], lost.history)
    assert (later.history, later.position) == (history, position)


async def test_second_rollback_begins_a_third_history(pair, lost):
    second = replace(lost, history=(await resume(pair.member, [lost], None)).history, number=2)
    for known in (None, lost.history, second.history):
        third = await resume(pair.member, [lost, second], known)
        assert third.history not in (lost.history, second.history)


async def test_two_copies_of_a_sole_member_stay_apart(pair, lost):
    status = pair.member.log_status()
    status.membership = Membership(frozenset({pair.member.number}))
    pair.member.log_status = lambda: status
    one, other = [await resume(pair.member, [lost], None) for _ in range(2)]
    assert one.history != other.history
