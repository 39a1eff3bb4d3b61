"""A command that works for long says so."""

import sys
from io import StringIO

import pytest

from kvshim.admin.calls import BACKUP_NOW
from kvshim.base.errors import KvshimError
from kvshim.cli.main import main
from kvshim.cli.waiting import working
from kvshim.cluster.operator.admin_socket import AdminClient
from kvshim.store.backend.paged_reader import PagedReader
from tests.inspection.support import pod, write_store
from tests.support.messages import wording
from tests.support.waiting import wait_until

STILL = wording("waiting.still").partition(":")[0]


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
    with working("Reading") as progress:
        with progress("Comparing objects") as advance:
            advance(1, 4)
            wait_until(lambda: f"{STILL}: comparing objects, 25%.\n" in said(), 30)
        wait_until(lambda: said().endswith(f"{STILL}: reading.\n"), 30)


@pytest.mark.parametrize(("terminal", "shown"), [("xterm", "Reading "), ("dumb", STILL)])
def test_a_terminal_gets_a_bar_if_it_can_draw_one(listen, monkeypatch, terminal, shown):
    monkeypatch.setenv("TERM", terminal)
    said = listen(is_terminal=True)
    with working("Reading"):
        wait_until(lambda: shown in said(), 30)
    assert (STILL in said()) == (shown == STILL)


@pytest.mark.parametrize(
    "command",
    [
        *("du", "history", "diff --since-revision 1", "show pods/shop/a", "sql SELECT(1)"),
        *("select pods -l a=b", "undo pods/shop/a", "ui", "backup now"),
    ],
)
def test_no_command_is_silent_while_it_waits(listen, monkeypatch, tmp_path, capsys, command):
    write_store(tmp_path, [(b"/registry/pods/shop/a", pod("shop", "a", "node"))])
    said, call = listen(), AdminClient.call

    def slow(*_arguments):
        wait_until(lambda: STILL in said(), 10)
        raise KvshimError("enough")

    monkeypatch.setattr(PagedReader, "entries", slow)
    monkeypatch.setattr(
        AdminClient, "call", lambda *given: slow() if given[1] is BACKUP_NOW else call(*given)
    )
    assert main([*command.split(), "--data-dir", str(tmp_path)]) == 1
    assert said().endswith("enough\n")
    assert capsys.readouterr().out == ""
