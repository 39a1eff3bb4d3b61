"""Old backups cost the node nothing, by counts. `make bench-backup-age` measures the times."""

import os
import threading
import time
from types import SimpleNamespace

import pytest

from kvshim.backup.destination import object_clients
from kvshim.backup.destination.destinations import PAGE_FILES
from kvshim.backup.destination.folder import Folder
from kvshim.backup.destination.opening import open_destination
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.histories import read_histories
from kvshim.backup.layout.names import ChangesName, EntryName
from kvshim.backup.layout.spans import read_runs
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.sending import configured_destination
from kvshim.backup.work.jobs import Job, SurveyJob
from kvshim.backup.work.survey import survey
from tests.backup.generated_backups import HOUR, Writer
from tests.backup.memory_destination import MemoryDestination
from tests.backup.mock_s3 import URL, mock_s3

pytestmark = [pytest.mark.long, pytest.mark.ci]

FILES_AN_HOUR = 900
FILE_ENTRIES = 40


def backups_of(hours: int) -> Writer:
    """A full backup an hour. Only the last file of changes has content."""
    writer = Writer(MemoryDestination()).begin()
    for _ in range(hours):
        for _ in range(FILES_AN_HOUR):
            first, writer.index = writer.index + 1, writer.index + FILE_ENTRIES
            now_ms = writer.wait(HOUR / FILES_AN_HOUR).now_ms
            writer.put(ChangesName(first, EntryName(writer.index, 2), now_ms).file, b"-" * 10)
        writer.copy()
    return writer.run(1)


async def test_node_never_lists_the_destination(pair, monkeypatch):
    place = pair.member.place
    without_listing = SimpleNamespace(id=place.id, put=place.put, exists=place.exists)

    async def opened(_url, **_node):
        return without_listing

    monkeypatch.setattr(configured_destination, "open_destination", opened)
    for _ in range(2):  # a first start, and one that finds backups
        await pair.restart()
        await pair.write()
        sender = pair.member.sender
        assert (await sender.back_up_now()).verified
        await sender.prune(dry_run=False)
        await sender.flush()
        assert (sender.failures_total, sender.report().not_deleted) == (0, "")


async def test_requests_of_retention_and_of_a_restore_plan_do_not_grow_with_age(monkeypatch):
    async def requests(hours):
        writer = backups_of(hours)
        job = Job(URL, URL, (), writer.cluster_id, writer.founding, 0, 0, None)
        all_but_an_hour = ((hours - 1) * HOUR * 1000, 0)
        with mock_s3(monkeypatch) as s3:
            s3.files.update(writer.place.data)
            reports, place = [], await open_destination(URL)
            await survey(SurveyJob(job, all_but_an_hour), place, reports.append, time.monotonic)
            assert reports[-1].pruned.changes == FILES_AN_HOUR
            await plan_restore(await open_destination(URL), RestorePoint(), Keyring(()))
            return s3.requests

    assert await requests(3) == await requests(9)


async def test_bucket_is_opened_with_one_client_that_is_made_off_the_loop(monkeypatch):
    made_on, from_url = [], object_clients.from_url

    def noted(*arguments, **options):
        made_on.append(threading.current_thread())
        return from_url(*arguments, **options)

    monkeypatch.setattr(object_clients, "from_url", noted)
    with mock_s3(monkeypatch):
        await (await open_destination(URL)).put("name", b"")
    (thread,) = made_on
    assert thread is not threading.current_thread()


async def test_list_asks_a_folder_for_a_sample_of_sizes(tmp_path, monkeypatch):
    data = backups_of(3).place.data
    for name, content in data.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    folder = await Folder.open(tmp_path)
    (history,) = await read_histories(folder)
    asked, stat = [], os.stat
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", lambda *given, **named: asked.append(1) or stat(*given, **named))
        (run,) = await read_runs(folder, history.latest)
    assert (run.first, run.last) == (2, history.newest.index)
    assert run.size == sum(len(content) for name, content in data.items() if "changes/" in name)
    assert len(asked) < PAGE_FILES
