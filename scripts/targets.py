"""What packages are built for, and the tools that build them.

No program of the target runs during a build, so one machine builds for both architectures.
"""

import os
import platform
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent.parent
PYTHON: Final = (ROOT / ".python-version").read_text().strip()

MACHINES: Final = {"amd64": "x86_64", "arm64": "aarch64"}
"""Architectures by Debian's names and by Python's."""

NATIVE: Final = {machine: name for name, machine in MACHINES.items()}.get(platform.machine(), "")

GLIBC_MINOR: Final = 28
"""The oldest glibc 2 for which all libraries have wheels."""


def fetched_python(architecture: str) -> Path:
    """The folder that `scripts.conda` has filled."""
    return ROOT / "build/python" / architecture


def compiler(architecture: str) -> list[str]:
    """The C compiler's command. Raises `SystemExit` if it is not installed."""
    if architecture == NATIVE and (chosen := os.environ.get("CC")):
        return shlex.split(chosen)
    return [tool("gcc", architecture)]


def tool(name: str, architecture: str) -> str:
    """gcc or one of the binutils, for an architecture. Raises `SystemExit` if it is missing."""
    packages = "gcc libc6-dev"
    if architecture != NATIVE:
        triple = f"{MACHINES[architecture]}-linux-gnu"
        name = f"{triple}-{name}"
        packages = f"gcc-{triple.replace('_', '-')} libc6-dev-{architecture}-cross"
    require(name, f"to build for {architecture}", f"apt install {packages}")
    return name


def require(program: str, purpose: str, advice: str) -> None:
    """Raise `SystemExit` if the program is not in PATH."""
    if shutil.which(program) is None:
        raise SystemExit(f"{program} is needed {purpose}, and was not found: {advice}")


def run(*command: str | Path, folder: Path | None = None) -> None:
    """Run a command. Raises `SystemExit`, which names the command, if it fails."""
    sys.stdout.flush()
    if subprocess.run(command, cwd=folder, check=False).returncode:
        raise SystemExit(f"this failed: {shlex.join(map(str, command))}")


def output(*command: str | Path) -> str:
    """What a command prints, in English. It must succeed."""
    return subprocess.check_output(command, env=os.environ | {"LC_ALL": "C"}, text=True).strip()
