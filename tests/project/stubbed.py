"""Runs the real Makefile and scripts of .ci in an empty project, where every program is a stub."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
STUB = """#!/bin/sh
case "$1 $2" in
"-m scripts.parts" | "-m scripts.gate") exec "$REAL_PYTHON" -S "$@" ;;
"-c import ensurepip"*) echo "$0"; exit ;;
"-V ") echo "Python $(cat .python-version).0"; exit ;;
esac
command="${0##*/} $*"
last=${command##* }
echo "$command" >> commands
echo "${TEST_SEED:-0}" >> seeds
(printf '%s\\t' "${KVSHIM_PROGRAM:-}" "$@"; echo) >> calls
[ -z "$NICED" ] || echo "$command" >> niced
case "$command" in $FAILING) echo "FAILED in $command"; exit "${CODE:-1}" ;; esac
case "$command" in
*"-m venv"* | micromamba* | "uv venv"*)
    for word; do case $word in .venv | *build/*) venv=$word ;; esac; done
    mkdir -p "$venv/bin"
    for name in python ruff mypy uv; do ln -sf "$STUB" "$venv/bin/$name"; done ;;
*"-m pytest"*) echo "needs root" >> "${TEST_SKIPS:-/dev/null}" ;;
*"-m build"* | *"-m scripts.wheel"*) mkdir -p "$last"; touch "$last/kvshim-${last##*/}.whl" ;;
*"-m scripts."*) mkdir -p build/python build/runtimes build/trees ;;
esac
"""
EMPTY_FILES = (
    *("pyproject.toml", "kvshim/a.py", "pglog/a.py", "raft/a.py"),
    *("tests/backup/test_a.py", "tests/cli/test_restore.py", "conformance/backup/test_b.py"),
    *re.findall(r"(?:requirements|scripts)/\w+\.\w+", (ROOT / "Makefile").read_text()),
    *(f"requirements/{path.name}" for path in ROOT.glob("requirements/*.txt")),
)
COPIED = (
    *("Makefile", ".python-version", ".ci/run", ".ci/tests", ".ci/parts.toml"),
    *("scripts/parts.py", "scripts/gate.py"),
)
PYTHON = f"python{(ROOT / '.python-version').read_text().strip()}"
PROGRAMS = ("gcc", "go", "java", "micromamba", "mvn", "node", "npm", PYTHON)
STUBBED = (".ci/install", *(f"bin/{name}" for name in PROGRAMS))
SCRIPTS = {
    "bin/python": STUB,
    "bin/git": '#!/bin/sh\n[ "$3" != HEAD ] || echo 1a2b3c\n',
    # On a busy machine, a stub at the lowest priority may wait long for a core.
    "bin/nice": '#!/bin/sh\nshift 2\nNICED=1 exec "$@"\n',
}


def run(project: Path, *command: str, failing: str = "") -> tuple[int, list[str]]:
    """The exit code of a command in a new project, and the commands that the stubs received.

    Commands that match the shell pattern `failing` fail. The output is kept in the file `output`.
    """
    stub = project / "bin" / "python"
    for name in (*EMPTY_FILES, *STUBBED, *COPIED):
        (project / name).parent.mkdir(parents=True, exist_ok=True)
    for name in (*EMPTY_FILES, "commands"):
        (project / name).touch()
    for name, text in SCRIPTS.items():
        (project / name).write_text(text)
        (project / name).chmod(0o755)
    for name in STUBBED:
        (project / name).symlink_to(stub)
    for name in COPIED:
        shutil.copy(ROOT / name, project / name)
    environment = {
        "PATH": f"{stub.parent}{os.pathsep}{os.environ['PATH']}",
        "REAL_PYTHON": sys.executable,
        "STUB": str(stub),
        "FAILING": failing,
    }
    with (project / "output").open("wb") as output:
        ended = subprocess.run(
            command, cwd=project, env=environment, stdout=output, timeout=300, check=False
        )
    return ended.returncode, (project / "commands").read_text().splitlines()


def pytest_calls(project: Path) -> list[tuple[str, list[str]]]:
    """The calls of pytest in a project: each one's `KVSHIM_PROGRAM`, and its arguments."""
    calls = [line.split("\t")[:-1] for line in (project / "calls").read_text().splitlines()]
    return [
        (words[0], words[3:])
        for words in calls
        if words[1:3] == ["-m", "pytest"] and "--collect-only" not in words
    ]
