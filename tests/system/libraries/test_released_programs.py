"""Programs that follow docs/dev/raft.md, of this release or the previous one, run."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, lines_of
from tests.support.program import KVSHIM

pytestmark = [pytest.mark.long, pytest.mark.ci]

PAGE = "docs/dev/raft.md"
PROGRAMS = Path(__file__).with_name("programs")
PYTHON = KVSHIM.with_name("python")
"""It imports the compiled packages, if those are under test."""


def run(directory, *words):
    done = subprocess.run(
        [PYTHON, *words], cwd=directory, capture_output=True, text=True, check=False, timeout=100
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("release", [PREVIOUS_RELEASE, "present"])
def test_documented_example_of_the_core_commits_a_command(release, tmp_path):
    page = (REPOSITORY / PAGE).read_text()
    if release in RELEASES:
        try:
            page = lines_of(RELEASES[release], "", PAGE)
        except NoHistory as error:
            pytest.skip(str(error))
    (example,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    run(tmp_path, PROGRAMS / "core_example.py", example)


def test_raft_log_runs_a_minimal_state_machine(tmp_path):
    run(tmp_path, PROGRAMS / "minimal_machine.py")
