"""Help, the man page and colour, which all follow from the table of commands."""

import re
import shlex
import subprocess
import sys
from importlib import import_module

import click
import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.cli.bars import lasting_bar
from kvshim.cli.commands import COMMANDS, asks_for_help, find, subcommands
from kvshim.cli.main import main
from kvshim.cli.output import say
from kvshim.cli.status_text import STYLES
from kvshim.cli.syntax import FLAGS, SUPPORTED_FLAGS, syntax_of
from kvshim.config.flag_tables import BY_NAME
from tests.support.messages import says, wording

SGR = re.compile(r"\x1b\[\d+m")


@pytest.fixture
def printed(capsys, monkeypatch):
    """Runs a command in 80 columns, on a terminal if asked to, and returns its output."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)

    def printed(*arguments, terminal=False):
        monkeypatch.setattr(sys.stdout, "isatty", lambda: terminal)
        assert main(arguments) == 0
        return capsys.readouterr().out

    return printed


def flags_in(text):
    return re.findall(r"(?m)^  --([\w-]+)", SGR.sub("", text))


@pytest.mark.parametrize("word", ["--help", "-h", "help"])
def test_help_on_a_terminal_fits_one_screen_and_names_every_command(word, printed):
    text = SGR.sub("", printed(word, terminal=True))
    assert len(text.splitlines()) < 24
    assert max(map(len, text.splitlines())) <= 80
    assert [name for name in subcommands() if f" {name} " not in text] == []
    assert "kvshim help flags" in text
    assert COMMANDS["undo"].summary in text


def test_help_on_a_tall_terminal_says_what_each_command_does(printed, monkeypatch):
    monkeypatch.setenv("LINES", "40")
    text = printed("--help", terminal=True)
    unexplained = {name for name, each in subcommands().items() if each.summary not in text}
    assert unexplained == {"help", "version"}


def test_help_explains_every_status_code_in_plain_text(printed):
    for code in map(str, StatusCode):
        page = printed("help", code)
        assert page.splitlines()[0].split()[-1] == code  # no command has its name
        assert len(re.findall(r"(?m)^\w.*:\n  \S", page)) == 4
        assert not re.search(r"\]\(|\*\*|.{81}", page), page


def test_help_takes_a_code_as_status_prints_it_and_suggests_a_similar_one(printed, capsys):
    assert printed("help", "[no-quorum]") == printed("help", "no-quorum")
    assert main(["help", "noquorum"]) == 2
    assert says(capsys.readouterr().err, wording("help.similar_topic", guess="no-quorum"))


def test_help_takes_an_alarm_as_etcdctl_prints_it(printed):
    assert printed("help", "NOSPACE") == printed("help", "nospace")


def test_help_lists_every_flag_on_a_terminal_when_called_as_etcd(printed, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/usr/local/bin/etcd"])
    assert sorted(flags_in(printed("--help", terminal=True))) == sorted(f.name for f in FLAGS)


def test_help_flags_lists_those_without_effect_after_all_others(printed):
    listed = flags_in(printed("help", "flags"))
    assert sorted(listed) == sorted(flag.name for flag in FLAGS)
    assert set(listed[: len(SUPPORTED_FLAGS)]) == {flag.name for flag in SUPPORTED_FLAGS}


def test_every_command_has_one_page_by_h_help_and_the_help_command(printed):
    for name, command in COMMANDS.items():
        words = name.split()
        page = printed("help", *words)
        assert page.startswith(f"Usage: kvshim {name}")
        assert printed(*words, "-h") == printed(*words, "--data-dir=x", "--help") == page
        assert command.examples
        assert all(example in page for example in command.examples)
        assert max(map(len, page.splitlines())) <= 80, name
        assert [each for each in syntax_of(command).options if not each.help] == []


def test_examples_use_only_options_that_exist():
    for example in (each for command in COMMANDS.values() for each in command.examples):
        words = shlex.split(re.search(r"kvshim (.*?)( -- |[|>]|\)?$)", example)[1])
        syntax = syntax_of(find(words))
        known = {name for option in syntax.options for name in option.spellings}
        known |= {f"--{name}" for name in BY_NAME if syntax.takes_node_flags}
        assert {word.partition("=")[0] for word in words if word[0] == "-"} <= known, example


def test_table_has_every_subcommand_of_backup():
    (group,) = (
        each
        for each in vars(import_module("kvshim.cli.data.backup")).values()
        if isinstance(each, click.Group)
    )
    assert group.commands.keys() == subcommands("backup").keys()


@pytest.mark.parametrize(
    ("line", "is_asked"),
    [
        ("with-server -h", True),
        ("with-server pytest -h", False),
        ("with-server --name=a -- pytest --help", False),
    ],
)
def test_help_option_of_a_wrapped_command_is_passed_on(line, is_asked):
    assert asks_for_help(line.split()) is is_asked


def test_help_on_an_unknown_topic_suggests_the_similar_one(capsys):
    assert main(["help", "stauts"]) == 2
    assert says(capsys.readouterr().err, wording("help.similar_topic", guess="status"))


def test_usage_error_names_the_help_of_its_subcommand(capsys):
    assert main(["backup", "now", "--bogus"]) == 2
    assert "kvshim backup now --help" in capsys.readouterr().err


def test_man_page_has_every_command_and_flag(printed):
    page = printed("help", "man", terminal=True).replace(r"\-", "-")
    assert [name for name in COMMANDS if f"\n.SS kvshim {name}" not in page] == []
    assert [flag.name for flag in FLAGS if rf"\fB--{flag.name}\fR" not in page] == []
    assert not SGR.search(page)


def test_colour_adds_only_styles_and_obeys_no_color(printed, monkeypatch):
    plain, coloured = printed("help", "status"), printed("help", "status", terminal=True)
    assert coloured != plain == SGR.sub("", coloured)
    monkeypatch.setenv("NO_COLOR", "1")
    assert printed("help", "status", terminal=True) == plain


def test_status_is_coloured_and_names_are_still_escaped(printed, capsys, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    say("CRITICAL   Writes: NO   Reads: yes", "Warning: \x1b[2J", styles=STYLES)
    assert capsys.readouterr().out.splitlines() == [
        "\x1b[31mCRITICAL\x1b[0m   Writes: \x1b[31mNO\x1b[0m   Reads: yes",
        "\x1b[33mWarning:\x1b[0m \\x1b[2J",
    ]


def test_progress_bar_ends_at_100_percent_although_its_total_was_too_high(capsys, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")
    with lasting_bar("Writing") as advance:
        advance(88, 100)
    assert "100%" in capsys.readouterr().err


def test_a_node_loads_neither_the_table_of_commands_nor_help():
    program = (
        "import sys; from kvshim.cli.main import main; main(['--bogus']);"
        "print(*sorted(name for name in sys.modules if name.startswith('kvshim.cli.')))"
    )
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    names = [name.removeprefix("kvshim.cli.") for name in loaded.stdout.decode().split()]
    assert names == ["banner", "main", "output", "signal_exit", "start", "sudo", "waiting"]
