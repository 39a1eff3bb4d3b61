"""A skipped test is named in one line, and fails in CI unless its reason is on the list."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.skips import ALLOWED

pytestmark = [pytest.mark.long, pytest.mark.ci]

ROOT = Path(__file__).parents[2]
WITHOUT = [f"-pno:{plugin}" for plugin in ("cacheprovider", "hypothesispytest", "asyncio")]
TESTS = """
import pytest

@pytest.fixture
def server():
    pytest.skip("needs PostgreSQL")

def test_by_fixture(server): ...

@pytest.mark.skipif(True, reason="needs root")
def test_by_mark(): ...

def test_by_call():
    pytest.skip("needs root")

@pytest.mark.xfail
def test_by_xfail():
    assert False

def test_allowed():
    pytest.skip("etcd behaves differently")
"""


def run(directory, tests, strict):
    (directory / "test_sample.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-q", "-ptests.support.skips", *WITHOUT]
    environment = {**os.environ, "STRICT_SKIPS": strict, "PYTHONPATH": str(ROOT)}
    environment["TEST_SKIPS"] = str(directory / "skips")
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout.splitlines()


def test_skips_are_listed_in_one_line(tmp_path):
    code, lines = run(tmp_path, TESTS, strict="")
    assert code == 0
    assert lines[-2] == (
        "left out: needs root (2), needs PostgreSQL (1), etcd behaves differently (1)"
    )
    assert (tmp_path / "skips").read_text().splitlines().count("needs root") == 2


@pytest.mark.parametrize(
    ("tests", "result"),
    [
        (TESTS, "2 failed, 1 skipped, 2 errors"),
        ("import pytest\npytest.importorskip('missing')", "1 error"),
    ],
    ids=["tests", "file"],
)
def test_unlisted_skip_fails_in_ci(tmp_path, tests, result):
    code, lines = run(tmp_path, tests, strict="1")
    assert code != 0
    assert lines[-1].startswith(result)


def test_suites_page_lists_the_allowed_skips():
    rows = "".join(f"| {reason} | {why} |\n" for reason, why in ALLOWED.items())
    assert f"|---|---|\n{rows}\n" in (ROOT / "docs/dev/suites.md").read_text()
