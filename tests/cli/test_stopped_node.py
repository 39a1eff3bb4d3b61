"""`kvshim status` without a running node. tests/system/deploy/test_screens.py has the service."""

import fcntl
from dataclasses import replace

import pytest

from kvshim.cli.main import main
from kvshim.store.backend.member_file import change_member
from tests.support.messages import says, wording
from tests.support.terminal import lines_in


def status_with(directory, capsys, **recorded):
    with (directory / "lock").open("w") as lock:  # as a node that is starting holds it
        change_member(directory, lambda note: replace(note, member_id=1, cluster_id=2, **recorded))
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert main(["status", f"--data-dir={directory}"]) == 1
    return capsys.readouterr().err


def test_stopped_member_is_told_to_start_before_it_is_told_to_recover(tmp_path, capsys):
    (tmp_path / "raft.db").touch()
    start, recover = lines_in(status_with(tmp_path, capsys))
    assert says(start, wording("status.unless_restored"))
    assert "kvshim recover" in recover


@pytest.mark.parametrize(
    ("recorded", "finding"),
    [
        ({"removed": True}, "was permanently removed"),
        ({"overtaken": True}, "was also started on another machine"),
        ({"lost_wal": "raft.db-wal"}, "kvshim recover"),
        ({}, "kvshim recover"),  # without a log
    ],
)
def test_refused_member_is_not_told_to_start(tmp_path, capsys, recorded, finding):
    if recorded:
        (tmp_path / "raft.db").touch()
    said = status_with(tmp_path, capsys, **recorded)
    assert finding in said
    assert not says(said, wording("status.unless_restored"))
