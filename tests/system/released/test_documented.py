"""A program that follows the user docs of the previous release keeps working."""

import re
from collections.abc import Mapping
from unittest.mock import patch

import pytest

import raft.core
from kvshim.cli.commands import COMMANDS
from kvshim.config.flag_tables import BY_NAME
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, NoHistory, find_commit
from tests.system.released import documented

pytestmark = [pytest.mark.long, pytest.mark.ci]

INTENDED: Mapping[str, str] = {
    "flag --cors defaults to '*'": "Add the page's origin to `--cors`",
    "Python name raft.interface.LogFault": "`UnexpectedLogError`",
    "Python name raft.node.Node": "`RaftLog`",
    "Python name raft.transport.CarriedClient": "`ForwardedClient`",
    "Python name raft.transport.ClientTaker": "`ForwardedClientServer`",
}
"""Facts that this version breaks on purpose, each with words of its step in the changelog."""


@pytest.fixture(autouse=True)
def history() -> None:
    try:
        find_commit(documented.COMMIT)
    except NoHistory as reason:
        pytest.skip(str(reason))


def offenders(lost: set[str], intended: Mapping[str, str], changelog: str) -> list[str]:
    unreleased = changelog.partition(f"\n## {PREVIOUS_RELEASE}")[0]
    section = "".join(re.findall(r"### Action required\n((?:(?!#).*\n)*)", unreleased))
    steps = " ".join(section.split())
    return [
        *(f"lost: {fact}" for fact in sorted(lost - intended.keys())),
        *(f"in INTENDED, but not lost: {fact}" for fact in sorted(intended.keys() - lost)),
        *(
            f"no step under 'Action required': {fact}"
            for fact, words in intended.items()
            if not words or words not in steps
        ),
    ]


def test_all_that_the_previous_docs_show_still_works():
    facts = [fact for check in documented.CHECKS for fact in check()]
    kinds = {fact.split()[0] for fact, _ in facts}
    expected = "command option flag feature variable config page metric status log JSON make"
    assert kinds == {*expected.split(), "Python", "pytest", "Helm", "Ansible"}, "a page has changed"
    lost = {fact for fact, holds in facts if not holds}
    found = offenders(lost, INTENDED, (REPOSITORY / "CHANGELOG.md").read_text())
    assert not found, "\n".join(["see CONTRIBUTING.md, 'What the previous docs show'", *found])


@patch.dict(COMMANDS)  # unlike monkeypatch, it also restores their order
@patch.dict(BY_NAME)
def test_removed_command_flag_and_name_are_all_found(monkeypatch):
    del COMMANDS["backup now"], BY_NAME["backup-to"]
    monkeypatch.delattr(raft.core, "Proposal")
    checks = (documented.commands, documented.node_flags, documented.variables)
    lost = {fact for check in (*checks, documented.python_names) for fact, ok in check() if not ok}
    assert lost >= {
        "command backup now",
        "flag --backup-to",
        "variable KVSHIM_BACKUP_TO",
        "Python name raft.core.Proposal",
    }


@pytest.mark.parametrize(
    ("words", "is_excused"),
    [("Pass --new instead", True), ("A fix", False), ("An older step", False), ("", False)],
)
def test_intended_break_needs_a_step_in_the_changelog(words: str, is_excused: bool):
    changelog = (
        "\n## 99.0.0\n### Action required\nPass --new\n  instead.\n### Fixed\nA fix.\n"
        f"\n## {PREVIOUS_RELEASE}\n### Action required\nAn older step.\n"
    )
    assert bool(offenders({"flag --old"}, {"flag --old": words}, changelog)) is not is_excused
    assert offenders(set(), {"flag --old": words}, changelog)
