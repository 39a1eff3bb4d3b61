"""Tests of one xdist group run on one worker: they share servers, or must not overlap.

A pytest version that pytest-xdist does not support may ignore groups silently.
"""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.ci]

STORY = """
import pytest

@pytest.mark.parametrize("number", range(8))
@pytest.mark.xdist_group("one")
def test_member_of_a_group(number, worker_id):
    with open("workers", "a") as file:
        print(worker_id, file=file)
"""
WITHOUT = [f"-pno:{plugin}" for plugin in ("cacheprovider", "hypothesispytest", "asyncio")]


def test_group_stays_on_one_of_two_workers(tmp_path: Path):
    (tmp_path / "test_story.py").write_text(STORY)
    options = ["-n", "2", "--dist", "loadgroup", "-q", f"--rootdir={tmp_path}", *WITHOUT]
    subprocess.run(
        [sys.executable, "-m", "pytest", *options, "test_story.py"],
        cwd=tmp_path,
        check=True,
        timeout=60,
        stdout=subprocess.DEVNULL,
    )
    used = (tmp_path / "workers").read_text().split()
    assert len(used) == 8
    assert len(set(used)) == 1
