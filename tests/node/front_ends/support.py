"""Reads what front ends report."""

import json
import subprocess

from kvshim.logs import LogEvent
from tests.node.front_ends.conftest import FrontEnd
from tests.support.program import KVSHIM


def last_words(end: FrontEnd) -> str:
    """The one sentence with which it ended."""
    lines = end.log.read_text(errors="replace").splitlines()
    assert not [line for line in lines if "Traceback" in line or LogEvent.STOP_FORCED in line]
    return next(line for line in reversed(lines) if line.startswith("kvshim: "))


def status(end: FrontEnd) -> tuple[int, dict]:
    command = [KVSHIM, "status", f"--data-dir={end.data_dir}", "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, json.loads(done.stdout)
