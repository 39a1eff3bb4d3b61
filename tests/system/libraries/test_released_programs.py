"""Programs that were written against a release of `raft` or `pglog` run on the present one."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.pglog.conftest import postgres, url  # noqa: F401 - fixtures
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import RELEASES, NoHistory, previous_version
from tests.support.program import KVSHIM

pytestmark = [pytest.mark.long, pytest.mark.ci]

PROGRAMS = Path(__file__).with_name("programs")
PYTHON = KVSHIM.with_name("python")
"""It imports the compiled packages, if those are under test."""

INTERNAL = (
    # Only the library calls these, and by position.
    "raft.node.Node.looked",
    "raft.transport.TransportHooks.removed(",
    "pglog.database.Database.__init__(",
    "pglog.database.Database.open_session(",
    "pglog.postgres_log.PostgresLog.database(",
    "pglog.postgres_log.PostgresLog.entry_missing",
    "pglog.postgres_log.PostgresLog.history_lost(",
)


def run(directory, *words, python=PYTHON, environment=None):
    done = subprocess.run(
        [python, *words],
        cwd=directory,
        env=os.environ | (environment or {}),
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def unpacked(release, directory):
    try:
        return previous_version(directory, RELEASES[release])
    except NoHistory as error:
        pytest.skip(str(error))


def run_on(release, directory, program):
    environment = unpacked(release, directory).environment
    return run(directory, program, python=sys.executable, environment=environment)


def file_of(release, path, directory):
    name = f"{unpacked(release, directory).commit}:{path}"
    return subprocess.check_output(["git", "-C", REPOSITORY, "show", name], text=True)


@pytest.mark.parametrize("release", RELEASES)
def test_no_released_name_or_parameter_is_gone(release, tmp_path):
    released = run_on(release, tmp_path, PROGRAMS / "interface.py").splitlines()
    present = run(tmp_path, PROGRAMS / "interface.py", python=sys.executable).splitlines()
    assert "raft.core.Node.step(message)" in released
    gone = [each for each in set(released) - set(present) if not each.startswith(INTERNAL)]
    assert not gone, "\n".join(sorted(gone))


@pytest.mark.parametrize("release", [*RELEASES, "present"])
def test_documented_example_of_the_core_commits_a_command(release, tmp_path):
    page = (REPOSITORY / "docs/dev/raft.md").read_text()
    if release in RELEASES:
        has_dev_folder = tuple(map(int, release.split("."))) >= (0, 7)
        page = file_of(release, "docs/dev/raft.md" if has_dev_folder else "docs/raft.md", tmp_path)
    page = page.replace("# the\nresult", "# the result")  # 0.3.0 wrapped a comment
    (example,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    run(tmp_path, PROGRAMS / "core_example.py", example)


def test_raft_program_runs_on_0_2_0_and_on_the_present_version(tmp_path, tmp_path_factory):
    run_on("0.2.0", tmp_path_factory.mktemp("release"), PROGRAMS / "raft_0_2_0.py")
    run(tmp_path, PROGRAMS / "raft_0_2_0.py")


def test_front_ends_of_0_2_0_share_a_log(tmp_path, url):  # noqa: F811
    (tmp_path / "members.py").write_text(file_of("0.2.0", "tests/pglog/members.py", tmp_path))
    run(tmp_path, PROGRAMS / "pglog_0_2_0.py", "members.py", url)


def test_hard_state_is_still_a_dataclass_as_in_0_3_0(tmp_path):
    program = (
        "from dataclasses import asdict, replace; from raft.core import HardState;"
        "assert asdict(replace(HardState(1), vote=2)) == dict(term=1, vote=2, commit=0)"
    )
    run(tmp_path, "-c", program)
