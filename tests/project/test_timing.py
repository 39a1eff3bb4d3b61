"""The ways in which a test becomes independent of the machine's load."""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.ci]

SAMPLE = """
import time, pytest

def test_starved():
    time.sleep(1)

def test_endless():
    while True:
        time.time()

@pytest.mark.alone
def test_promise():
    pass
"""


def test_cpu_timeouts_end_only_a_test_that_computes_and_alone_implies_long(tmp_path: Path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    options = ["-ptimeout", "-ptests.support.timing", "--timeout=0.5", "--cpu-timeouts"]
    ours = {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "-m", "not long"],
        cwd=tmp_path,
        env=os.environ | ours,
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    assert "FAILED test_sample.py::test_endless" in output
    assert "1 failed, 1 passed, 1 deselected" in output


@pytest.mark.virtual_time
async def test_virtual_time_ignores_a_stall_of_the_process():
    async with asyncio.timeout(0.01):
        time.sleep(0.05)  # noqa: ASYNC251
        await asyncio.sleep(0.001)
