"""Commands say that a backup destination hangs."""

import threading
from types import SimpleNamespace

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.data import backup
from kvshim.cli.main import main
from kvshim.cli.terminal import TERMINAL
from kvshim.machine.backups import slow_destination
from tests.support.messages import says, wording
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(slow_destination, "NOTE_SECONDS", 0.01)
    monkeypatch.setattr(slow_destination, "SECONDS_MAX", 0.02)


@pytest.mark.parametrize(
    "command",
    [
        "backup list",
        "backup verify",
        "backup unpin name",
        "backup prune --cluster=c1",
        "restore --dry-run --from",
        "du --from",
    ],
)
def test_command_gives_up_on_a_hung_folder(command, tmp_path, monkeypatch, capfd):
    resumed = threading.Event()
    monkeypatch.setattr(slow_destination, "disk_usage", lambda _path: resumed.wait(60))
    code = main([*command.split(), str(tmp_path)])
    resumed.set()
    note, error = capfd.readouterr().err.splitlines()
    assert code == 1
    assert str(tmp_path) in note
    assert says(error, wording("backup_folder.hangs", path=tmp_path))


@pytest.mark.parametrize("command", ["now", "prune", "dismiss"])
def test_command_says_that_it_waits_for_the_node(command, tmp_path, monkeypatch):
    said = []

    def call(*_):
        wait_until(lambda: said, 30)
        raise KvshimError("hangs")

    monkeypatch.setattr(TERMINAL, "say", lambda line, kind: said.append(line))
    monkeypatch.setattr(backup, "node_at", lambda *_: SimpleNamespace(call=call))
    assert main(["backup", command, f"--data-dir={tmp_path}"]) == 1
    assert says(said[0], wording("backup_sender.still_waiting"))
