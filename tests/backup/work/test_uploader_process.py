"""The process that sends copies, and how its end is noticed."""

import sys
from unittest.mock import patch

from kvshim.backup.work import jobs
from kvshim.backup.work.job_reports import (
    Uploaded,
)
from kvshim.backup.work.jobs import Job, SurveyJob, UploadJob
from tests.support.messages import wording

JOB = SurveyJob(Job("/nowhere", "", (), 1, 1, None, 0, None))
LINES = '{"sent": "5", "stamp_ms": 7}\n{"of_a_later_version": 1}'
DIES = f"import sys; sys.stdin.readline(); print({LINES!r}, flush=True); sys.exit(9)"


async def test_process_that_dies_while_it_proves_a_copy_leaves_a_reason(monkeypatch):
    monkeypatch.setattr(jobs, "python_command", lambda _: [sys.executable, "-c", DIES])
    sent = []
    result = await jobs.run_in_child(JOB, sent.append)
    assert sent == [Uploaded("5", 7)]
    assert result.require(Uploaded) == Uploaded("5", 7)
    assert result.error == wording("backup_sender.uploader_ended", code=9)


async def test_backup_process_is_followed_without_a_new_thread(monkeypatch):
    monkeypatch.setattr(jobs, "python_command", lambda _: [sys.executable, "-c", DIES])
    with patch("threading.Thread.start", side_effect=RuntimeError("can't start new thread")):
        result = await jobs.run_in_child(JOB, lambda _: None)
    assert result.error == wording("backup_sender.uploader_ended", code=9)


async def test_killed_process_points_to_a_lack_of_memory(monkeypatch):
    monkeypatch.setattr(jobs, "python_command", lambda _: ["/bin/sh", "-c", "read job; kill -9 $$"])
    result = await jobs.run_in_child(JOB, lambda _: None)
    assert result.error == wording("backup_sender.uploader_killed")


async def test_node_returns_free_memory_before_the_upload_and_the_verification(monkeypatch):
    steps = []
    upload = UploadJob(JOB.job, 1, (1, 0), (5, 1, 0), 0, "/nowhere/copy", ())
    monkeypatch.setattr(jobs, "python_command", lambda _: [sys.executable, "-c", DIES])
    with patch("kvshim.base.heap._LIBC") as library:
        library.malloc_trim = lambda _: steps.append("trim")
        await jobs.run_in_child(upload, steps.append)
    assert steps == ["trim", Uploaded("5", 7), "trim"]
