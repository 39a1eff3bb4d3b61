"""The process that sends copies, and how its end is noticed."""

from __future__ import annotations

import sys

from kvshim.backup import jobs
from kvshim.backup.jobs import Job, SurveyJob
from tests.support.messages import wording

JOB = SurveyJob(Job("/nowhere", "", (), 1, 1, None, 0, None))
DIES = 'import sys; sys.stdin.readline(); print(\'{"sent": "5"}\', flush=True); sys.exit(9)'


async def test_process_that_dies_while_it_proves_a_copy_leaves_a_reason(monkeypatch):
    monkeypatch.setattr(jobs, "python_command", lambda _: [sys.executable, "-c", DIES])
    sent = []
    said = await jobs.run_in_child(JOB, sent.append)
    assert sent == [{"sent": "5"}]
    assert said == {"sent": "5", "error": wording("backup_sender.uploader_ended", code=9)}
