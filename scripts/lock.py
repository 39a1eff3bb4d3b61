"""Renews the lock files in `requirements/`: what `make` installs, with the hashes of each package.

`make lock` calls this script. Installing from the files needs only pip. They hold the newest
versions that pyproject.toml allows, one set for all machines. If a package has no wheel for one
architecture, the script names it and writes nothing. python.txt locks the interpreter and OpenSSL.
"""

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path

from scripts import conda
from scripts.targets import GLIBC_MINOR, MACHINES, PYTHON, ROOT

UV = ROOT / "build/uv/bin/uv"
FOLDER = Path("requirements")

FILES = {
    "dev": ("dev", "wheel"),
    "kvshim": ("backup", "dqlite", "notify", "postgres"),
    "conformance": ("conformance",),
    "browser": ("browser",),
    "docs": ("docs",),
}
"""The extras of each file. The other files take the versions of the first one."""

FETCH = "fetch"
"""The group of dependencies with which `scripts.conda` runs before there is a `.venv`."""


def main() -> int:
    with tempfile.TemporaryDirectory() as draft:
        files = [Path(draft) / f"{name}.txt" for name in FILES]
        for file, extras in zip(files, FILES.values(), strict=True):
            resolve(file, files[0], "pyproject.toml", *(f"--extra={extra}" for extra in extras))
        files.append(Path(draft) / f"{FETCH}.txt")
        resolve(files[-1], files[0], f"--group={FETCH}")
        for file in files:
            for machine in MACHINES.values():
                need_wheels(file, machine)
        conda.LOCK_FILE.write_text(asyncio.run(conda.resolve(PYTHON, f"2.{GLIBC_MINOR}")))
        for file in files:
            (ROOT / FOLDER / file.name).write_text(file.read_text())
    return 0


def resolve(file: Path, first: Path, *wanted: str) -> None:
    """Write one lock file."""
    compile_requirements(
        *wanted,
        *("--universal", f"--python-version={PYTHON}", "--generate-hashes", "--no-annotate"),
        *("--custom-compile-command=make lock", f"--output-file={file}"),
        *([] if file == first else [f"--constraints={first}"]),
    )


def need_wheels(file: Path, machine: str) -> None:
    """Fail if a package has no wheel for this machine."""
    compile_requirements(
        str(file),
        f"--python-version={PYTHON}",
        f"--python-platform={machine}-manylinux_2_{GLIBC_MINOR}",
        *("--no-deps", "--only-binary=:all:", "--output-file=/dev/null"),
    )


def compile_requirements(*arguments: str) -> None:
    """Run uv, which prints its own errors."""
    done = subprocess.run([UV, "pip", "compile", "--quiet", *arguments], cwd=ROOT, check=False)
    if done.returncode:
        raise SystemExit(f"lock: uv could not do this: {' '.join(arguments)}")


if __name__ == "__main__":
    sys.exit(main())
