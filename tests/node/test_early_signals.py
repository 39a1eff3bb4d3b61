"""A signal during the start ends the node quietly: exit code 0, and no traceback."""

import os
import random
import signal
import socket
import subprocess
import sys
import time

import pytest

from kvshim.base.errors import STOPPED_CODE
from tests.support.process import inherited_environment
from tests.support.program import KVSHIM

pytestmark = pytest.mark.long

TRIES = 4


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_during_the_start_ends_the_node_quietly(number, tmp_path, seed: int):
    delays = random.Random(seed)
    for attempt in range(TRIES):
        command = [KVSHIM, "--data-dir", tmp_path / "data"]
        command += ["--listen-client-urls", f"unix://{tmp_path}/clients"]
        command += ["--advertise-client-urls", "http://127.0.0.1:2379"]
        process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=inherited_environment()
        )
        try:
            # Before its first line the interpreter itself may still be loading.
            assert process.stdout is not None
            first = process.stdout.readline()
            assert b"starting kvshim" in first, first
            time.sleep(delays.random())
            process.send_signal(number)
            output, _ = process.communicate(timeout=10)
        finally:
            process.kill()
        assert b"Traceback" not in output, (attempt, output)
        assert process.returncode == 0, (attempt, output)


LATE = """
import os, signal, sys, time, weakref
from kvshim.cli import main

def tell():
    os.kill(os.getpid(), signal.SIGTERM)
    for _ in range(1000):  # where the interpreter looks for signals
        pass

class Told:
    def __set_name__(self, owner, name):
        tell()

def make_class():
    class Options:
        option = Told()

def drop_reference():
    whole = set()
    reference = weakref.ref(whole, lambda _: tell())
    del whole
    time.sleep(60)

def start(place):
    START()

sys.argv = ["kvshim"]
main._load = start
sys.exit(main.main())
"""
"""A start with a signal at places that may swallow exceptions: while a class is made, and in the
callback of a weak reference, as importlib has."""


@pytest.mark.parametrize("place", ["make_class", "drop_reference"])
def test_signal_ends_the_start_where_exceptions_get_lost(place):
    command = [sys.executable, "-c", LATE.replace("START", place)]
    ended = subprocess.run(command, capture_output=True, timeout=30, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"", b"")


def test_signal_during_another_command_is_a_failure(tmp_path):
    """A script must not take the command for done."""
    with socket.socket(socket.AF_UNIX) as node:  # one that never answers
        node.bind(str(tmp_path / "admin.sock"))
        node.listen()
        command = [KVSHIM, "status", "--check", "--data-dir", tmp_path]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        try:
            asked, _ = node.accept()
            with asked:
                time.sleep(0.3)  # until it waits: Python notices no signal that comes just before
                process.send_signal(signal.SIGTERM)
                output, _ = process.communicate(timeout=10)
        finally:
            process.kill()
    assert (process.returncode, output) == (130, b"")


def test_join_that_is_stopped_before_it_has_joined_fails(tmp_path):
    token_file = tmp_path / "token"
    os.mkfifo(token_file)
    command = [KVSHIM, "join", "127.0.0.1:1", f"--token-file={token_file}"]
    with subprocess.Popen(command, cwd=tmp_path, env=inherited_environment()) as join:
        with token_file.open("w"):
            join.terminate()
        assert join.wait(60) == STOPPED_CODE
