"""Advice can be pasted by a user who has run the command with sudo."""

import pytest

from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, printed
from kvshim.cli.output import say
from tests.support.terminal import paste, steps_in


@pytest.fixture
def shown(capsys, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "alice")

    def show(*lines, **options):
        say(*lines, **options)
        return capsys.readouterr().out.removesuffix("\n")

    return show


@pytest.mark.parametrize(
    ("command", "prefix"),
    [
        ("systemctl stop kvshim", "sudo "),
        ("kvshim select --name '*' -o - | kubectl delete -f -", "sudo "),
        ("sudo kvshim setup", ""),
        ("kubectl exec kv-0 -- kvshim recover", ""),
        ("etcdctl alarm disarm", ""),
    ],
)
def test_only_commands_that_need_root_get_sudo(shown, command, prefix):
    (step,) = steps_in(shown(*printed([Step("do it", command)])))
    assert step.command == prefix + command


def test_sentence_gets_sudo_only_for_a_command_to_run(shown):
    line = "kvshim: `kvshim setup` failed: run `{}kvshim status`"
    assert shown(line.format("")) == line.format("sudo ")


def test_data_and_output_without_sudo_stay_as_they_are(shown, monkeypatch):
    (line,) = printed([Step("do it", "kvshim recover")])
    assert shown(line, styles={}) == line
    monkeypatch.delenv("SUDO_USER")
    assert shown(line) == line


def test_root_runs_all_of_a_compound_command_and_expands_its_patterns(shown, tmp_path):
    (data := tmp_path / "my data").mkdir()
    (data / "raft.db").touch()
    (step,) = steps_in(shown(*printed([Machine(str(data), Runner.SERVICE).move_data_aside()])))
    as_root = 'sudo() { echo "$#"; "$@"; }; '
    assert paste(as_root + step.command).stdout.split() == ["3"]  # sh -c SCRIPT
    assert [file.name for file in tmp_path.glob("*.old-*/*")] == ["raft.db"]
