"""The node ends on a signal though its event loop is blocked, and when it or a thread fails."""

import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.messages import wording
from tests.support.ports import free_ports

pytestmark = pytest.mark.long

BLOCKED = """
import sys, threading, time
from kvshim.cli.main import main
from kvshim.node import run, shutdown

shutdown.STOP_SECONDS_MAX = 1.0
run.tune_memory = lambda: threading.Timer(0.2, block).start()

def block():
    node.call_soon_threadsafe(lambda: (print("blocked", flush=True), time.sleep(3600)))

class Failures(run.LoopFailures):
    def __init__(self, logger):
        global node
        node = run.asyncio.get_running_loop()
        super().__init__(logger)

run.LoopFailures = Failures
sys.argv = ["kvshim", *sys.argv[1:]]
sys.exit(main())
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_node_with_a_hanging_event_loop_ends_on_a_signal(
    tmp_path: Path, number: signal.Signals
) -> None:
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-c", BLOCKED, f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "blocked\n"
        began = time.monotonic()
        process.send_signal(number)
        _, said = process.communicate(timeout=10)
    finally:
        process.kill()
        process.wait()
    assert process.returncode == 1
    assert time.monotonic() - began > 1
    assert said.splitlines()[-1] == f"kvshim: {LogEvent.STOP_FORCED}"


FAILING = """
import sys
from pkgutil import resolve_name
from kvshim.cli.main import main

module, owner, method = sys.argv.pop(1).split(":")
def fail(*_):
    raise ValueError("planted")
setattr(resolve_name(f"{module}.{owner}"), method, fail)
sys.argv = ["kvshim", *sys.argv[1:]]
sys.exit(main())
"""


@pytest.mark.parametrize(
    ("method", "waits"),
    [
        ("kvshim.store.backend.checkpointer:Checkpointer:_run", False),
        ("kvshim.store.backend.checkpointer:Checkpointer:_run", True),
        ("kvshim.node.shutdown:Shutdown:_run", False),
        ("kvshim.node.shutdown:Shutdown:_run", True),
        (
            "kvshim.node.front_ends.log_move:LogMove:confirm",
            False,
        ),  # a node that waits has no log yet
        ("raft:loop_caller:_resolve", False),  # a callback for which the start waits
    ],
)
def test_node_that_fails_beside_its_work_ends_with_the_reason(
    tmp_path: Path, method: str, waits: bool
) -> None:
    client, own, other = (f"http://127.0.0.1:{port}" for port in free_ports(3))
    command = [sys.executable, "-c", FAILING, method, f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
    if waits:  # for another first member
        command += [f"--initial-cluster=default={own},other={other}"]
        command += [f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}"]

    ended = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)

    assert ended.returncode == 1
    said = ended.stderr.splitlines()
    assert said[-1] == "kvshim: " + wording("command.node_failed", error="ValueError('planted')")
    assert "Traceback (most recent call last):" not in said


LOSING = """
import itertools, sys
from kvshim.cli.main import main
from raft.aio.scheduler import Scheduler

caller, method, number = sys.argv.pop(1).split(":")
real, calls = getattr(Scheduler, method), itertools.count(1)
def fail_once(*arguments):
    if sys._getframe(1).f_code.co_name == caller and next(calls) == int(number):
        raise MemoryError
    return real(*arguments)
setattr(Scheduler, method, fail_once)
sys.argv = ["kvshim", *sys.argv[1:]]
sys.exit(main())
"""


@pytest.mark.parametrize(
    "step", ["call_soon:_handle:5", "call_soon_threadsafe:_handle:1", "_poll_and_run:_run:1"]
)
def test_node_whose_event_loop_loses_a_callback_ends_with_the_reason(tmp_path, step):
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-c", LOSING, step, f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]

    ended = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)

    assert ended.returncode == 1
    said = ended.stderr.splitlines()
    assert said[-1] == "kvshim: " + wording("command.node_failed", error="MemoryError()")
    assert '"where":"the event loop"' in ended.stderr


NO_SUCCESSOR = """
import asyncio, os, signal, sys
from kvshim.cli.main import main
from kvshim.node import run
from raft.raft_log import RaftLog

RaftLog.resign = lambda _: asyncio.sleep(3600)
run.tune_memory = lambda: os.kill(os.getpid(), signal.SIGTERM)
sys.argv = ["kvshim", *sys.argv[1:]]
sys.exit(main())
"""


def test_leader_stops_cleanly_if_no_successor_takes_over(tmp_path):
    """When all members stop together, the successor may start its election and then exit."""
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-c", NO_SUCCESSOR, f"--data-dir={tmp_path}/data"]
    command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]

    ended = subprocess.run(command, capture_output=True, text=True, timeout=40, check=False)

    assert ended.returncode == 0, ended.stderr
    assert f'"msg":"{LogEvent.STOPPED}"' in ended.stderr
