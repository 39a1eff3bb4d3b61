"""A command that works for long says so."""

import os
import sys
import time
from io import StringIO
from types import SimpleNamespace

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli import prompts
from kvshim.cli.commands import subcommands
from kvshim.cli.main import main
from kvshim.cli.output import say
from kvshim.cli.progress import progress_bar, working
from kvshim.cli.prompts import typed
from kvshim.cli.waiting import never_silent
from kvshim.store.backend.paged_reader import PagedReader
from tests.inspection.support import pod, write_store
from tests.support.messages import ANY, wording
from tests.support.waiting import wait_until

STILL = wording("waiting.still").partition(ANY)[0]


@pytest.fixture
def listen(monkeypatch):
    """Call it in the test: pytest replaces stderr after the fixtures."""
    monkeypatch.setattr("kvshim.cli.waiting.LINE_SECONDS", 0.01)

    def listen(*, is_terminal=False):
        monkeypatch.setattr(sys, "stderr", said := StringIO())
        said.isatty = lambda: is_terminal
        return said.getvalue

    return listen


def test_a_line_names_the_newest_part_and_its_share(listen):
    said = listen()
    with never_silent(), working("Reading"):
        with progress_bar("Comparing objects") as advance:
            advance(1, 4)
            wait_until(lambda: f"{STILL}: comparing objects, 25% (" in said(), 30)
        wait_until(lambda: f"{STILL}: reading (" in said().splitlines()[-1], 30)


@pytest.mark.parametrize(("terminal", "shown"), [("xterm", "Reading "), ("dumb", STILL)])
def test_a_terminal_gets_a_bar_if_it_can_draw_one(listen, monkeypatch, terminal, shown):
    monkeypatch.setenv("TERM", terminal)
    said = listen(is_terminal=True)
    with working("Reading"), never_silent():
        wait_until(lambda: said().count(shown) > 2, 30)
    assert (STILL in said()) == (shown == STILL)


def test_a_terminal_keeps_one_line_and_loses_it_before_other_output(listen, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    said = listen(is_terminal=True)
    with never_silent():
        wait_until(lambda: said().count(STILL) > 2, 30)
        say("the result", file=sys.stderr)
    before, _, after = said().partition("the result\n")
    assert before.endswith("\r\x1b[K")
    assert "\n" not in before + after


@pytest.mark.parametrize("wait", [typed, say], ids=["a question", "a pager"])
def test_waiting_for_the_user_is_no_silence(listen, monkeypatch, wait):
    said, lines = listen(), []

    def slow(*_arguments):
        before = said()
        time.sleep(0.1)
        lines.append(said().removeprefix(before))

    monkeypatch.setattr("builtins.input", slow)
    monkeypatch.setattr(sys, "stdout", SimpleNamespace(write=slow, flush=slow, isatty=bool))
    with never_silent():
        wait("text")
    assert set(lines) == {""}


@pytest.mark.parametrize(
    "command", [["sql"], ["import", "-"], ["join", "127.0.0.1:1"]], ids=" ".join
)
def test_waiting_for_a_pipe_is_no_silence(listen, monkeypatch, tmp_path, command):
    """The program before it, such as ssh, may be asking for a password."""
    said, meanwhile = listen(), []
    reading, writing = os.pipe()

    def select(*arguments, real=prompts.select.select):
        before = said()
        time.sleep(0.1)
        meanwhile.append(said().removeprefix(before))
        os.close(writing)
        return real(*arguments)

    monkeypatch.setattr(prompts, "select", SimpleNamespace(select=select))
    with open(reading) as pipe:
        monkeypatch.setattr(sys, "stdin", pipe)
        assert main([*command, "--data-dir", str(tmp_path / "data")]) != 0
    assert meanwhile == [""]


def test_a_monitors_check_prints_no_progress(listen, monkeypatch):
    said = listen()
    monkeypatch.setattr("kvshim.cli.cluster.status.run", lambda _: time.sleep(0.1) or 5)
    assert (main(["status", "--check"]), said()) == (5, "")


@pytest.mark.parametrize("command", subcommands().values(), ids=lambda command: command.name)
def test_no_command_is_silent_while_it_works(listen, monkeypatch, command):
    said = listen()

    def slow(_arguments):
        wait_until(lambda: STILL in said(), 10)
        return 0

    monkeypatch.setattr(f"kvshim.cli.{command.module}.run", slow)
    assert main([command.name]) == 0


@pytest.mark.parametrize(
    "command",
    [
        *("du", "history", "diff --since-revision 1", "show pods/shop/a", "sql SELECT(1)"),
        *("select pods -l a=b", "undo pods/shop/a", "ui"),
    ],
)
def test_an_inspecting_command_names_its_work(listen, monkeypatch, tmp_path, capsys, command):
    write_store(tmp_path, [(b"/registry/pods/shop/a", pod("shop", "a", "node"))])
    said = listen()

    def slow(*_arguments):
        wait_until(lambda: f"{STILL}: " in said(), 10)
        raise KvshimError("enough")

    monkeypatch.setattr(PagedReader, "entries", slow)
    assert main([*command.split(), "--data-dir", str(tmp_path)]) == 1
    assert said().endswith("enough\n")
    assert capsys.readouterr().out == ""
