"""Builds `etcdctl` and `etcdutl` for the `etcd` image, and collects the licences of their code.

The versions are those of conformance/etcd/go.mod, against which kvshim is tested. Go verifies every
module against go.sum, cross-compiles without a C compiler, and gives the same bytes each time.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

MODULE: Final = Path(__file__).resolve().parent.parent / "conformance/etcd"

TOOLS: Final = {name: f"go.etcd.io/etcd/{name}/v3" for name in ("etcdctl", "etcdutl")}

PROGRAMS: Final = "usr/local/bin"
"""Their paths in etcd's image."""

LICENCES: Final = "usr/share/doc/etcd-tools"

_LICENCE: Final = re.compile(r"(licen[cs]e|copying)(?!.*\.go$)", re.IGNORECASE)
_NOTICE: Final = re.compile(r"(notice|patents|authors)(?!.*\.go$)", re.IGNORECASE)


def install(architecture: str, root: Path) -> None:
    """Build the tools into the tree `root`. Raises `SystemExit` if that fails."""
    for name, package in TOOLS.items():
        options = ["-trimpath", "-buildvcs=false", "-ldflags=-s -w"]
        _go(architecture, "build", *options, "-o", str(root / PROGRAMS / name), package)
    for module, (folder, packages) in _linked_modules(architecture).items():
        copy_licences(module, folder, packages, root / LICENCES)


def _linked_modules(architecture: str) -> dict[str, tuple[Path, list[Path]]]:
    """Return the folders of each linked module and its linked packages, including Go itself."""
    version, goroot = _go(architecture, "env", "GOVERSION", "GOROOT").splitlines()
    modules: dict[str, tuple[Path, list[Path]]] = {version.split()[0]: (Path(goroot), [])}
    row = "{{if .Module}}{{.Module.Path}}@{{.Module.Version}}\t{{.Module.Dir}}\t{{.Dir}}{{end}}"
    for line in _go(architecture, "list", "-deps", "-f", row, *TOOLS.values()).splitlines():
        module, folder, package = line.split("\t")
        modules.setdefault(module, (Path(folder), []))[1].append(Path(package))
    return modules


def copy_licences(module: str, folder: Path, packages: list[Path], into: Path) -> None:
    """Copy a module's licences and notices, also those that only cover a linked package.

    Raises `SystemExit` for a module without a licence, which must not be distributed.
    """
    parents = {parent for package in packages for parent in (package, *package.parents)}
    folders = {folder} | {parent for parent in parents if parent.is_relative_to(folder)}
    files = [file for each in folders for file in each.iterdir() if file.is_file()]
    licences = [file for file in files if _LICENCE.match(file.name)]
    if not licences:
        raise SystemExit(f"image: found no licence of {module} in {folder}")
    for file in (*licences, *(file for file in files if _NOTICE.match(file.name))):
        target = into / module / file.relative_to(folder)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, target)


def _go(architecture: str, *arguments: str) -> str:
    target = {"GOOS": "linux", "GOARCH": architecture, "CGO_ENABLED": "0"}
    done = subprocess.run(
        ["go", *arguments],
        cwd=MODULE,
        env={**os.environ, **target, "GOFLAGS": "-mod=readonly"},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if done.returncode:
        raise SystemExit(f"image: this failed in {MODULE}: go {' '.join(arguments)}")
    return done.stdout


if __name__ == "__main__":  # for the Dockerfile: ARCHITECTURE ROOT
    install(sys.argv[1], Path(sys.argv[2]))
