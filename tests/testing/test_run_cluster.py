"""`make run-cluster`, the README's trial of three nodes."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.run_cluster import PROMPT, operate
from tests.support.datastore import REPOSITORY
from tests.support.waiting import wait_until
from tests.testing.support import assert_nothing_left, keys, processes, put

pytestmark = pytest.mark.ci

SECONDS_MAX = 60


@pytest.mark.nightly(part="clusters")
def test_run_cluster_survives_a_stopped_member_and_leaves_nothing(tmp_path: Path):
    output = tmp_path / "output"
    with (
        output.open("w") as file,
        subprocess.Popen(
            [sys.executable, "-m", "scripts.run_cluster"],
            stdin=subprocess.PIPE,
            stdout=file,
            cwd=tmp_path,
            env={**os.environ, "TMPDIR": str(tmp_path), "PYTHONPATH": str(REPOSITORY)},
        ) as trial,
    ):
        wait_until(lambda: PROMPT in output.read_text(), SECONDS_MAX, output.read_text)
        endpoints = re.findall(r"ETCDCTL_ENDPOINTS=(\S+)", output.read_text())[0].split(",")
        assert "http://127.0.0.1:2379" not in endpoints  # the port of `make run`
        assert "member-3" in output.read_text()  # the table of `kvshim status`
        put(endpoints[0], "greeting")

        trial.stdin.write(b"1\n")
        trial.stdin.flush()
        wait_until(lambda: output.read_text().count(PROMPT) == 2, SECONDS_MAX, output.read_text)
        assert len(processes(tmp_path)) == 2
        assert [keys(endpoint) for endpoint in endpoints[1:]] == [1, 1]

        trial.send_signal(signal.SIGINT)
        assert trial.wait(SECONDS_MAX) == 0
    assert_nothing_left(tmp_path)
    assert list(tmp_path.iterdir()) == [output]


@pytest.mark.long
def test_run_cluster_restarts_members_and_keeps_the_last_one(monkeypatch: pytest.MonkeyPatch):
    calls = []

    class Member:
        def __init__(self, name):
            self.start = lambda: calls.append(f"start {name}")
            self.stop = lambda: calls.append(f"stop {name}")

    monkeypatch.setattr("scripts.run_cluster.show_status", lambda member: None)
    operate([Member(name) for name in "abc"], ["1\n", "\n", "4\n", "2\n", "3\n", "1\n", "3\n"])
    assert calls == ["stop a", "stop b", "start a", "stop c"]
