"""A node that keeps crashing warns, sends a message, and withholds its heartbeat."""

import asyncio
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kvshim.base.errors import StartupError, StorageError
from kvshim.logs import LogEvent
from kvshim.notifications.unclean_starts import UncleanStarts, counted_run
from kvshim.store.backend.member_file import MemberNote, read_member, write_member
from tests.support.datastore import Datastore, Kind
from tests.support.postgres import find_programs
from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until

nightly = pytest.mark.nightly(part="clusters")
CRASHED = MemberNote(running=True, unclean_starts=2)

KILLED_WHILE_OPENING = """
import os
from kvshim.cli.main import main
from kvshim.node import start_progress
from kvshim.node.startup.storage import Storage
start_progress.HEAD_START_SECONDS = 60
Storage.open = lambda *_, **__: os.kill(os.getpid(), 9)
main()
"""


def crash(node, times):
    for _ in range(times):
        node.kill()
        node.start()


@pytest.mark.parametrize(("error", "count"), [(None, 0), (StartupError, 2), (StorageError, 3)])
def test_stop_clears_the_count_and_a_refusal_does_not_change_it(tmp_path, error, count):
    write_member(tmp_path, CRASHED)
    with suppress(StartupError, StorageError), counted_run(tmp_path, Mock()):
        if error:
            raise error("no")
    assert read_member(tmp_path) == replace(CRASHED, unclean_starts=count)


@pytest.mark.virtual_time
async def test_warning_ends_after_ten_minutes_and_the_count_after_an_hour(tmp_path, monkeypatch):
    async def inline(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", inline)
    write_member(tmp_path, replace(CRASHED, unclean_starts=3))
    starts = UncleanStarts(Mock(data_dir=tmp_path, config=Mock(notify=None)))
    running, seen = asyncio.create_task(starts.run()), []
    for minutes in (9, 2, 48, 2):
        await asyncio.sleep(60 * minutes)
        seen.append((len(starts.causes()), read_member(tmp_path).unclean_starts))
    assert running.cancel()
    assert seen == [(1, 3), (0, 3), (0, 3), (0, 0)]


@pytest.mark.long
@pytest.mark.parametrize("kind", [Kind.KVSHIM, pytest.param(Kind.FRONT_END, marks=nightly)])
def test_third_crash_is_a_warning_and_a_message_until_the_node_stays_up(receiver, tmp_path, kind):
    if kind is Kind.FRONT_END and find_programs() is None:
        pytest.skip("needs PostgreSQL")
    with Datastore(kind, tmp_path, receiver.flags("1h")) as node:
        crash(node, 2)
        wait_for_verdict(node.data_dir, 0)
        assert LogEvent.UNCLEAN_STARTS not in node.log.read_text()
        assert not receiver.messages

        node.flags = [*node.flags, f"--heartbeat-url-file={receiver.heartbeat_file}"]
        crash(node, 1)
        [cause] = wait_for_verdict(node.data_dir, 0, "unclean-starts")
        receiver.wait("problem", cause.text)
        assert LogEvent.UNCLEAN_STARTS in node.log.read_text()
        assert not receiver.heartbeats

        node.flags = [*node.flags, "--notify-delay=1s"]
        crash(node, 1)
        receiver.wait("resolved")
        wait_for_verdict(node.data_dir, 0)
        wait_until(lambda: receiver.heartbeats, 60)


@pytest.mark.long
def test_node_that_is_killed_before_it_serves_sends_once(receiver, tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, receiver.flags("1h")) as node:
        node.kill()
    node.program, sent = [sys.executable, "-c", KILLED_WHILE_OPENING], []
    for _ in range(4):
        done = subprocess.run(node.command(), capture_output=True, timeout=100, check=False)
        assert done.returncode == -signal.SIGKILL, done.stderr
        sent.append(len(receiver.of("problem")))
    assert sent == [0, 0, 1, 1]
