"""Identifies the versions being measured. Writes nothing to the checkout except bytecode.

kvshim runs from its sources, or from a build that make compiles from them. A measurement therefore
describes one version only if the sources do not change between its first and last round.
"""

import compileall
import hashlib
import subprocess
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Self

from bench.load import MODULE_DIR, ROOT
from tests.support.program import KVSHIM

ETCD_MODULE = "go.etcd.io/etcd/server/v3"
KINE_MODULE = "github.com/k3s-io/kine"
PACKAGES = ("kvshim", "pglog", "raft")


class VersionError(Exception):
    """The measured version cannot be determined."""


@dataclass(frozen=True, slots=True)
class Program:
    """The state of kvshim's sources at one point in time."""

    version: str
    digest: str
    root: Path

    @classmethod
    def now(cls, root: Path = ROOT) -> Self:
        """Describe the sources in this checkout."""
        return cls(_kvshim_version(root), _digest(root), root)

    def compile(self) -> None:
        """Compile to bytecode, as pip does. Otherwise every start might recompile the sources."""
        for package in PACKAGES:
            compileall.compile_dir(self.root / package, quiet=1)

    def require_unchanged(self) -> None:
        """Raise VersionError if the sources have changed."""
        if _digest(self.root) != self.digest:
            raise VersionError(
                "kvshim's sources changed during the measurement, so its rounds do not compare: "
                "nothing is kept; measure in a clone that nobody edits"
            )


def etcd() -> str:
    """Return the etcd version that go.mod pins and build.py builds."""
    return _pinned(MODULE_DIR, ETCD_MODULE)


def kine() -> str:
    """Return the kine version, pinned and built in the same way."""
    return _pinned(MODULE_DIR.parent / "kine", KINE_MODULE)


def about(program: Path) -> dict[str, str]:
    """Return the fields that `kvshim version` prints."""
    said = subprocess.run([program, "version"], capture_output=True, text=True, check=True).stdout
    return dict(line.split(": ", 1) for line in said.splitlines())


def _pinned(directory: Path, module: str) -> str:
    for line in (directory / "go.mod").read_text().splitlines():
        words = line.replace("require ", "").split()
        if len(words) > 1 and words[0] == module:
            return words[1].removeprefix("v")
    raise VersionError(f"{module} is not in go.mod")


def _kvshim_version(root: Path) -> str:
    """Describe the package's version, its commit and local changes, and whether it is compiled."""
    version = metadata.version("kvshim")
    if commit := _git(root, "rev-parse", "--short", "HEAD"):
        changed = _git(root, "status", "--porcelain", "--", *PACKAGES)
        version += f" at {commit}" + (" with changes" if changed else "")
    said = about(KVSHIM)
    compiled = ", compiled" if said["Compiled"] == "yes" else ""
    return f"{version}{compiled}, Python {said['Python Version']}"


def _git(root: Path, *arguments: str) -> str:
    """Return git's output; empty outside a checkout or without git."""
    command = ["git", *arguments]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def _digest(root: Path) -> str:
    digest = hashlib.sha256()
    for package in PACKAGES:
        for path in sorted((root / package).rglob("*.py")):
            digest.update(f"{path.relative_to(root)}\n".encode())
            digest.update(path.read_bytes())
    return digest.hexdigest()
