#!/usr/bin/env python3
"""Renews the lock files in `requirements/`: what `make` installs, with the hashes of each package.

`make lock` calls this script from a virtual environment with uv. Installing from the files needs
only pip. The files hold the newest versions that pyproject.toml allows, one set for every supported
Python and machine. If a package has no wheel for one of them, the script names it and writes
nothing.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
UV = Path(sys.prefix) / "bin" / "uv"
FOLDER = Path("requirements")

FILES = {
    "dev": ("dev", "wheel"),
    "kvshim": ("backup", "dqlite", "notify", "postgres"),
    "conformance": ("conformance",),
    "browser": ("browser",),
    "docs": ("docs",),
}
"""The extras of each file. The other files take the versions of the first one."""

PYTHONS = ("3.14",)
MACHINES = ("x86_64", "aarch64")


def main() -> int:
    with tempfile.TemporaryDirectory() as draft:
        files = [Path(draft) / f"{name}.txt" for name in FILES]
        for file, extras in zip(files, FILES.values(), strict=True):
            resolve(file, extras, files[0])
        for file in files:
            for python in PYTHONS:
                for machine in MACHINES:
                    need_wheels(file, python, machine)
        for file in files:
            (ROOT / FOLDER / file.name).write_text(file.read_text())
    return 0


def resolve(file: Path, extras: tuple[str, ...], first: Path) -> None:
    """Write one lock file."""
    options = [f"--extra={extra}" for extra in extras]
    if file != first:
        options.append(f"--constraints={first}")
    compile_requirements(
        "pyproject.toml",
        *("--universal", f"--python-version={PYTHONS[0]}", "--generate-hashes", "--no-annotate"),
        *("--custom-compile-command=make lock", f"--output-file={file}"),
        *options,
    )


def need_wheels(file: Path, python: str, machine: str) -> None:
    """Fail if a package has no wheel for this Python and machine."""
    compile_requirements(
        str(file),
        *(f"--python-version={python}", f"--python-platform={machine}-unknown-linux-gnu"),
        *("--no-deps", "--only-binary=:all:", "--output-file=/dev/null"),
    )


def compile_requirements(*arguments: str) -> None:
    """Run uv, which prints its own errors."""
    done = subprocess.run([UV, "pip", "compile", "--quiet", *arguments], cwd=ROOT, check=False)
    if done.returncode:
        raise SystemExit(f"lock: uv could not do this: {' '.join(arguments)}")


if __name__ == "__main__":
    sys.exit(main())
