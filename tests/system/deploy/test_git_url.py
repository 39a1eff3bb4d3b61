"""pip installs the project from a git URL, and make sets up a clone on any Debian."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.targets import PYTHON
from tests.support.debian import succeed

ROOT = Path(__file__).parents[3]


@pytest.mark.nightly(part="packages")
@pytest.mark.skipif(not (shutil.which("git") and (ROOT / ".git").exists()), reason="needs git")
def test_pip_install_from_a_git_url_gives_a_node_that_serves(tmp_path):
    installed = tmp_path / "installed"
    # The libraries are installed already: only the project itself is tested.
    options = ["--no-deps", "--no-build-isolation", "--no-cache-dir", f"--target={installed}"]
    command = [sys.executable, "-m", "pip", "install", "--quiet", *options, f"git+file://{ROOT}"]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, check=False)
    assert done.returncode == 0, done.stderr
    assert (installed / "kvshim/machine/services/kvshim.service").is_file(), (
        "join --install-service needs it"
    )

    where = "import kvshim; print(kvshim.__file__)"
    for command, said in (
        ([sys.executable, "-c", where], str(installed / "kvshim/__init__.py")),
        ([installed / "bin/kvshim", "with-server", "--", "printenv", "ETCDCTL_ENDPOINTS"], "http:"),
    ):
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(installed)},
            check=False,
        )
        assert done.returncode == 0, done.stderr
        assert done.stdout.startswith(said)


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs git")
def test_make_fetches_python_and_replaces_the_environment_of_an_older_one(tmp_path):
    succeed("git", "clone", "--quiet", ROOT, tmp_path / "clone")
    (tools := tmp_path / "bin").mkdir()
    for program in Path("/usr/bin").iterdir():
        if not program.name.startswith(f"python{PYTHON}"):
            (tools / program.name).symlink_to(program)
    kept = {name: text for name, text in os.environ.items() if not re.match("MAKE|PYTHON", name)}
    on_debian = {"cwd": tmp_path / "clone", "env": kept | {"PATH": str(tools)}}
    succeed("python3", "-m", "venv", ".venv", **on_debian)

    succeed("make", "setup", **on_debian)
    assert f"Python Version: {PYTHON}." in succeed(".venv/bin/kvshim", "version", **on_debian)
    client = (".venv/bin/kvshim", "with-server", "--", "printenv", "ETCDCTL_ENDPOINTS")
    assert succeed(*client, **on_debian).startswith("http://")
