"""The guard, in a process on a real terminal. `test_procedures.py` adds a real systemd."""

import os
import re
import subprocess
import sys

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.terminal import TERMINAL
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.services.guard import guarded, refuse_running_procedure
from tests.project.sources import modules
from tests.support.messages import pattern, says, wording
from tests.support.ssh_terminal import SshTerminal

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")

FILES = ("NOTE", "RESTORE", "LOCK", "OUTPUT")
NOTE = Unfinished("the trial", "kvshim setup --move")
PROCEDURE = f"""
import subprocess, sys
from pathlib import Path
from kvshim.cli.terminal import TERMINAL
from kvshim.machine.dialog import Said
from kvshim.machine.facts import unfinished
from kvshim.machine.facts.unfinished import Unfinished
from kvshim.machine.services.guard import guarded

folder = Path(sys.argv[1])
for name in {FILES}:
    setattr(unfinished, name, folder / name)

def step(name):
    wait = "touch $0.began; while [ -e $0.began -a ! -e $0.may-end ]; do sleep 0.05; done; touch $0"
    subprocess.run(["sh", "-c", wait, name], cwd=folder, check=True)

with guarded(TERMINAL) as guard:
    guard.begin({NOTE!r})
    guard.on_undo(lambda: step("undo"))
    step("work")
    guard.say(*["a line"] * 20_000)
    guard.say("Warning: the end", kind=Said.ASIDE)
    guard.finish()
"""


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    for name in FILES:
        monkeypatch.setattr(unfinished, name, tmp_path / name)


@pytest.fixture
def terminal(tmp_path):
    """The procedure is in the middle of its work."""
    colours = {**os.environ, "TERM": "xterm", "NO_COLOR": ""}
    with SshTerminal(sys.executable, "-c", PROCEDURE, tmp_path, env=colours) as made:
        made.wait_for((tmp_path / "work.began").exists)
        yield made
        for name in ("work", "undo"):
            (tmp_path / f"{name}.may-end").touch()


def test_it_finishes_after_a_hangup_and_keeps_its_output_private(terminal, tmp_path):
    terminal.hang_up()
    (tmp_path / "work.may-end").touch()
    assert terminal.exit_code() == 0
    assert unfinished.noted() is None
    assert unfinished.OUTPUT.read_text().endswith("the end\n")
    assert unfinished.OUTPUT.stat().st_mode & 0o777 == 0o600


def test_it_finishes_and_unlocks_while_nobody_reads_and_loses_no_output(terminal, tmp_path):
    terminal.stop_reading()
    (tmp_path / "work.may-end").touch()
    terminal.wait_for(lambda: not unfinished.is_running())
    assert unfinished.noted() is None
    terminal.read_again()
    assert terminal.exit_code() == 0
    assert terminal.shown == "a line\n" * 20_000 + "\x1b[33mWarning:\x1b[0m the end\n"


@pytest.mark.parametrize("key", ["\x03", "\x1c"], ids=["Ctrl-C", "Ctrl-backslash"])
def test_second_interrupt_does_not_stop_the_way_back(terminal, tmp_path, key):
    terminal.press(key)
    terminal.wait_for((tmp_path / "undo.began").exists)
    terminal.press(f"{key}typed")
    terminal.wait_for(lambda: "typed" in terminal.shown)
    (tmp_path / "undo.may-end").touch()
    assert terminal.exit_code() == 130
    assert (tmp_path / "undo").exists()
    assert unfinished.noted() is None


def test_second_procedure_is_refused_and_a_killed_one_is_noted(terminal):
    assert says(unfinished.warning()[0], wording("procedure.still_running"))
    beside = pattern(wording("procedure.beside_another"))
    with pytest.raises(KvshimError, match=beside):
        refuse_running_procedure(TERMINAL)
    with pytest.raises(KvshimError, match=beside), guarded(TERMINAL):
        pass
    terminal.kill()
    finding, (step, forget) = unfinished.warning()
    assert says(finding, wording("procedure.unfinished", what=NOTE.what))
    assert step.command == NOTE.command
    subprocess.run(forget.command, shell=True, check=True)
    assert unfinished.warning() is None


def test_redirected_streams_stay_apart(tmp_path):
    (tmp_path / "work.may-end").touch()
    command = [sys.executable, "-c", PROCEDURE, tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("a line\n" * 20_000, "Warning: the end\n")


def fail_after(steps):
    def run():
        with guarded(TERMINAL) as guard:
            guard.begin(NOTE)
            steps(guard)
            raise ZeroDivisionError("the cause")

    with pytest.raises(ZeroDivisionError):
        run()


def test_any_error_undoes_the_latest_change_first_and_puts_back_an_earlier_note():
    unfinished.NOTE.write_text("the join\n\n")
    undone = []
    fail_after(lambda guard: [guard.on_undo(lambda n=n: undone.append(n)) for n in (1, 2)])
    assert undone == [2, 1]
    assert unfinished.noted() == Unfinished("the join")
    assert "the cause" in "".join(f.read_text() for f in unfinished.OUTPUT.parent.glob("OUT*"))


def test_nothing_is_undone_after_the_commit(capsys):
    fail_after(lambda guard: (guard.on_undo(pytest.fail), guard.commit()))
    assert unfinished.noted() == NOTE
    assert f"`{NOTE.command}`" in capsys.readouterr().err


def test_failed_way_back_continues_and_keeps_the_note(capsys):
    undone = []
    fail_after(
        lambda guard: (guard.on_undo(lambda: undone.append(1)), guard.on_undo(lambda: 1 / 0))
    )
    assert (undone, unfinished.noted()) == ([1], NOTE)
    assert says(capsys.readouterr().err, wording("procedure.cannot_go_back"))


def test_restore_that_0_8_0_has_left_is_finished_by_setup():
    unfinished.RESTORE.touch()
    assert unfinished.warning()[1][0].command == "kvshim setup"


def test_procedures_leave_the_terminal_and_the_environment_to_their_owners():
    owners = {
        r"os\.environ(\.(update|pop|setdefault)|\[.*\] = )|del os\.environ": ["store_credentials"],
        r"\binput\(|getpass|sys\.std(in|out|err)": ["detached_output"],
        r"signal\.signal": ["guard"],
    }
    sources = [path for name, path in modules() if name.startswith("kvshim.machine.")]
    found = {use: [p.stem for p in sources if re.search(use, p.read_text())] for use in owners}
    assert found == owners
