"""pip installs the project from a git URL, and the result needs no checkout."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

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
    assert (installed / "kvshim/cli/kvshim.service").is_file(), "join --install-service needs it"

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
