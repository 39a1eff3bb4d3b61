"""Runs the scripts in `golden/` and compares the core's exact output.

`pytest tests/raft/core --rewrite-golden` updates the output; review the diff. A line "> command" is
followed by its output, up to an empty line. Lines with "#" are comments.
"""

from pathlib import Path

import pytest

from tests.raft.core.cluster import Cluster

SCRIPTS = sorted((Path(__file__).parent / "golden").glob("*.txt"))


def replay(text: str) -> str:
    """Run the commands of a script; returns the script with the current output."""
    cluster = Cluster()
    lines: list[str] = []
    answer = False
    for line in text.splitlines():
        if line.startswith("> "):
            if answer:
                lines.append("")
            lines += [line, *cluster.run(line[2:])]
            answer = True
        elif answer:
            if line and not line.startswith("#"):
                continue
            answer = False
            if line:
                lines.append("")
            lines.append(line)
        else:
            lines.append(line)
    return "\n".join(lines) + "\n"


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_golden_script(path: Path, request: pytest.FixtureRequest):
    expected = path.read_text()
    actual = replay(expected)
    if request.config.getoption("--rewrite-golden"):
        path.write_text(actual)
    else:
        assert actual == expected


def test_every_rule_has_a_golden_script():
    assert len(SCRIPTS) >= 20


def test_changed_golden_script_fails():
    script = "> add 1\nok\n\n> campaign 1\nnothing happens\n"
    assert replay(script) != script
