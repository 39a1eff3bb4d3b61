"""The files that `make release` has built."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from kvshim import __version__
from scripts.targets import MACHINES, PYTHON
from tests.support.datastore import BUILD_DIR, REPOSITORY

RELEASE = BUILD_DIR / "release"

ARCHITECTURES = (
    pytest.param("amd64", marks=pytest.mark.nightly(part="packages")),
    pytest.param("arm64", marks=pytest.mark.nightly(part="arm64")),
)


def file(architecture: str, ending: str) -> Path:
    path = RELEASE / f"kvshim_{__version__}_{architecture}.{ending}"
    if not path.exists():
        pytest.fail(f"{path.name} is missing: run `make release` first", pytrace=False)
    return path


def require_compiled(version: str, architecture: str) -> None:
    """Check the output of `kvshim version`."""
    lines = dict(line.split(": ") for line in version.splitlines())
    found = lines["Compiled"], lines["Python Version"].rpartition(".")[0], lines["OS/Arch"]
    assert found == ("yes", PYTHON, f"linux/{MACHINES[architecture]}")


def run_api_tests(program: Path, folder: Path) -> None:
    """Run tests/serving/api in a pytest of its own, since the program is chosen at import."""
    workers = [f"-n{os.environ.get('JOBS', '2')}", "--dist=loadgroup"]
    tests = ["tests/serving/api", "-m", "not nightly", *workers, f"--basetemp={folder}"]
    command = ["env", f"KVSHIM_PROGRAM={program}", sys.executable, "-m", "pytest", "-q", *tests]
    subprocess.run(command, cwd=REPOSITORY, check=True)
