"""The child process that runs one job of a node's backups: `python -m kvshim.backup.worker`.

It exits when the node that started it does, and reads none of the node's data except the files that
its job names. It runs at a low priority, unless the sender waits for it.
"""

import asyncio
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.destination.opening import open_destination
from kvshim.backup.work.job_reports import (
    Failed,
    JobReport,
    OnReport,
    Rebuilt,
    encode_report,
)
from kvshim.backup.work.jobs import (
    AnyJob,
    ReadBackJob,
    RebuildJob,
    SenderJob,
    SurveyJob,
    UploadJob,
    decode_job,
)
from kvshim.backup.work.priority import lower_priorities, reset_oom_score
from kvshim.base.errors import KvshimError
from kvshim.base.heap import return_large_blocks, share_one_heap
from kvshim.base.shortage import is_shortage
from kvshim.base.threads import start_thread

_STDIN: Final = 0
_LARGE_BYTES: Final = 512 << 10
"""A buffer that grows beyond this leaves no holes in the heap."""


async def run_job(
    job: SenderJob, destination: Destination, report: OnReport, now: Callable[[], float]
) -> None:
    """Run a job; `now` is the monotonic clock. Raises `KvshimError` and `OSError`."""
    if isinstance(job, UploadJob):
        from kvshim.backup.work.full_backup_upload import (
            FullBackupUpload,  # a survey needs none of the store's code
        )

        await FullBackupUpload(job, destination, now).run(report)
    elif isinstance(job, ReadBackJob):
        from kvshim.backup.work.read_back import read_back

        report(await read_back(job, destination, now))
    else:
        from kvshim.backup.work.survey import survey

        await survey(job, destination, report, now)


def main() -> int:
    """Run the job on stdin. Returns the exit code."""
    reset_oom_score()
    share_one_heap()
    return_large_blocks(_LARGE_BYTES)
    job = decode_job(_read_job())
    prunes = isinstance(job, SurveyJob) and job.retention is not None
    if prunes or isinstance(job, UploadJob | ReadBackJob):
        lower_priorities()
    try:
        start_thread(_exit_with_node, "stdin")
        asyncio.run(_run(job))
    except KvshimError as error:
        _report(Failed(str(error)))
        return 1
    except OSError as error:
        _report(Failed(error.strerror or str(error)))
        return 1
    except RuntimeError as error:
        if not is_shortage(error):
            raise
        _report(Failed(str(error)))
        return 1
    return 0


async def _run(job: AnyJob) -> None:
    if isinstance(job, RebuildJob):
        from kvshim.backup.work.store_rebuild import rebuild_store

        _report(Rebuilt(await rebuild_store(job)))
        return
    await run_job(
        job, await open_destination(job.job.url, job.job.destination_id), _report, time.monotonic
    )


def _read_job() -> bytes:
    """Read without a buffer: a thread that still reads would hold its lock when Python exits."""
    text = b""
    while not text.endswith(b"\n") and (more := os.read(_STDIN, 1 << 16)):
        text += more
    return text


def _exit_with_node() -> None:
    while os.read(_STDIN, 1):
        pass
    os._exit(1)


def _report(report: JobReport) -> None:
    with suppress(BrokenPipeError):
        print(encode_report(report), flush=True)  # noqa: T201  # JSON for the node


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os.closerange(1, 3)  # tells the node, even if a thread on a hung share delays the exit
    os._exit(code)  # the object store library's threads outlive the interpreter
