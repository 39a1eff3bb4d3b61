"""The compiled wheels that a part of `make test-all` has built, and packages made of them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.datastore import BUILD_DIR, REPOSITORY
from tests.support.debian import succeed


def wheel(python: str, architecture: str) -> Path:
    folder = BUILD_DIR.relative_to(REPOSITORY) / f"wheels/{python}-{architecture}"
    found = list((REPOSITORY / folder).glob("*.whl"))
    if len(found) != 1:
        pytest.fail(f"run `make {folder}/.built` first", pytrace=False)
    return found[0]


def package(architecture: str, pythons: tuple[str, ...], folder: Path) -> Path:
    wheels = [wheel(python, architecture) for python in pythons]
    build = [sys.executable, "-m", "scripts.deb", f"--architecture={architecture}"]
    succeed(*build, "--python", *pythons, "--wheel", *wheels, f"--into={folder}", cwd=REPOSITORY)
    (built,) = folder.glob("*.deb")
    return built


def described(version: str) -> tuple[str, str, str]:
    """From the output of `kvshim version`: whether compiled, on which Python, and which machine."""
    lines = dict(line.split(": ") for line in version.splitlines())
    return lines["Compiled"], lines["Python Version"].rpartition(".")[0], lines["OS/Arch"]


def run_api_tests(program: Path, folder: Path) -> None:
    """Run tests/serving/api in a pytest of its own, since the program is chosen at import."""
    workers = [f"-n{os.environ.get('JOBS', '2')}", "--dist=loadgroup"]
    tests = ["tests/serving/api", "-m", "not nightly", *workers, f"--basetemp={folder}"]
    command = ["env", f"KVSHIM_PROGRAM={program}", sys.executable, "-m", "pytest", "-q", *tests]
    subprocess.run(command, cwd=REPOSITORY, check=True)
