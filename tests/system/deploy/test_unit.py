"""The service's unit, tested without a running systemd."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
UNIT = ROOT / "deploy/systemd/kvshim.service"
EXPOSURE_MAX = 2.0


def run(*command):
    done = subprocess.run(
        [*map(str, command)], cwd=ROOT, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd")
def test_systemd_unit_is_valid_and_well_confined(tmp_path):
    program = tmp_path / "kvshim"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)
    unit = tmp_path / UNIT.name
    unit.write_text(UNIT.read_text().replace("/usr/bin/kvshim", str(program)))
    assert run("systemd-analyze", "verify", unit) == (0, "")
    code, said = run("systemd-analyze", "security", "--offline=true", unit)
    assert code == 0, said
    found = re.search(r"Overall exposure level for kvshim.service: ([\d.]+)", said)
    assert found is not None
    assert float(found[1]) <= EXPOSURE_MAX
