"""Which history the members continue after a rollback."""

import time
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.markers import HistoryId, TimelineOwner
from kvshim.backup.layout.names import TimelineName
from kvshim.backup.sending.resuming import resume
from kvshim.backup.work.job_reports import Surveyed
from kvshim.backup.work.jobs import Job, SurveyJob
from kvshim.backup.work.survey import survey
from kvshim.pb.kvshim.command_pb2 import Command
from raft.interface import Membership
from tests.support.backups import BEGIN_MS, CLUSTER, Source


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


FIRST, OF_COPY = HistoryId(5), HistoryId(5, 9)


async def back_up(source, history):
    await source.copy()
    await source.place.put(source.folder + TimelineOwner(history, BEGIN_MS, 1).file, b"")


async def resumed_by(source):
    """The history that a sole member with this log sends to."""
    reports, job = [], Job("", "", (), CLUSTER, FIRST.founding, None, 0, None)
    await survey(SurveyJob(job), source.place, reports.append, time.monotonic)
    status = SimpleNamespace(commit_index=source.index, membership=Membership(frozenset({7})))
    host = SimpleNamespace(
        cluster_id=0,
        left_histories=tuple,
        founding=lambda: FIRST.founding,
        log_status=lambda: status,
        log_path=source.directory / "raft.db",
    )
    return (await resume(host, reports[0].histories, None)).history


@pytest.mark.parametrize("file_entries", [1, 50])
async def test_last_command_proves_a_history_that_ends_in_empty_entries(tmp_path, file_entries):
    (nas := tmp_path / "nas").mkdir()
    place, later = await Folder.open(nas), TimelineName(2, BEGIN_MS)
    with (
        closing(Source(tmp_path / "real", place)) as real,
        closing(Source(tmp_path / "copy", place, seed=2, timeline=later)) as copy,
        closing(Source(tmp_path / "same-end", place, seed=3)) as same_end,
    ):
        await back_up(real, FIRST)
        for source in (real, same_end):
            source.write(5)
            source.apply([Command()] * 3)
        *_, last = await real.send(file_entries)
        copy.write(2)
        await back_up(copy, OF_COPY)

        assert await resumed_by(real) == FIRST
        assert await resumed_by(same_end) not in (FIRST, OF_COPY)
        (nas / real.folder / last.file).write_bytes(b"damaged")
        assert await resumed_by(real) not in (FIRST, OF_COPY)
