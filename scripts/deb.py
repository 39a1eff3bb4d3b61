"""Builds a Debian package: kvshim and its libraries under /usr/lib/kvshim, and the service.

    python -m scripts.deb --architecture arm64 --python 3.11 3.13 --wheel *.whl --into build/release

`make deb` calls this script. The builds for all Pythons share one folder, in which each Python
finds its own extensions by their names (docs/adr/0034-packages.md). Data and /etc/default/kvshim
stay when the package is removed.
"""

import argparse
import filecmp
import gzip
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from scripts.lock import ROOT
from scripts.targets import MACHINES, Target, require, run

DEPLOY: Final = ROOT / "deploy"

GLIBC_MINOR: Final = 36
"""Debian 12's, the oldest of the systems that the package is for."""

UNUSED: Final = ("bin", "apsw/sqlite_extra_binaries", "apsw/tests", "zstandard/_cffi.*.so")
"""Unused parts of the libraries: programs, tests, and code for PyPy."""

FILES: Final = {
    "lib/systemd/system/kvshim.service": "systemd/kvshim.service",
    "usr/lib/sysusers.d/kvshim.conf": "debian/kvshim.sysusers",
    "usr/share/kvshim/default": "debian/default",
    "DEBIAN/triggers": "debian/triggers",
}

SCRIPTS: Final = {
    "usr/bin/kvshim": "debian/kvshim",
    **{f"DEBIAN/{name}": f"debian/{name}" for name in ("preinst", "postinst", "prerm")},
}

GENERATED: Final = {
    "usr/share/man/man1/kvshim.1.gz": ("help", "man"),
    "usr/share/bash-completion/completions/kvshim": ("completion", "bash"),
    "usr/share/zsh/vendor-completions/_kvshim": ("completion", "zsh"),
    "usr/share/fish/vendor_completions.d/kvshim.fish": ("completion", "fish"),
}
"""Files that kvshim prints, with the arguments for each."""

LACKING: Final = (
    "this package is built for Python @PYTHONS@, but /usr/bin/python3 is another version."
    " Install a package that has a build for it: that of the newest release, or the one that"
    " 'make deb' builds on this machine."
)

LAUNCHER: Final = """#!/usr/bin/python3 -I
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib" / "kvshim"))
from kvshim.cli.main import main

sys.exit(main())
"""
"""The command in the container images, which have one Python."""

CONTROL: Final = """Package: kvshim
Version: {version}
Architecture: {architecture}
Maintainer: kvshim maintainers <maintainers@kvshim.invalid>
Installed-Size: {size}
Depends: libc6 (>= 2.{glibc_minor}), libstdc++6, passwd, python3 (>= 3.11)
Section: database
Priority: optional
Description: etcd v3 server that stores in SQLite
 Serves Kubernetes and every other client of etcd, alone or as a cluster that fails over by itself.
 {kind} for Python {pythons}.
"""


def main() -> int:
    os.umask(0o022)
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--architecture", choices=MACHINES, required=True)
    parser.add_argument("--python", nargs="+", required=True, help="versions, such as 3.11")
    parser.add_argument("--wheel", type=Path, nargs="+", required=True, help="of one version")
    parser.add_argument("--pure", action="store_true", help="take the uncompiled wheel")
    parser.add_argument("--into", type=Path, required=True)
    wanted = parser.parse_args()
    for wheel in wanted.wheel:
        if not wheel.is_file():
            parser.error(f"{wheel} does not exist")
    if len(set(map(version_of, wanted.wheel))) > 1:
        parser.error("the wheels are of different versions of kvshim")
    targets = [Target.parse(f"{python}-{wanted.architecture}") for python in wanted.python]
    wheels = {target: wheel_for(target, wanted.wheel, pure=wanted.pure) for target in targets}
    require("dpkg-deb", "to build a Debian package", "install dpkg")
    with tempfile.TemporaryDirectory() as draft:
        root = Path(draft, "root")
        for target, wheel in wheels.items():
            install(target, wheel, Path(draft, str(target)))
            merge(Path(draft, str(target)), root / "usr/lib/kvshim")
        place_files(root, wanted.python)
        control = CONTROL.format(
            version=version_of(wanted.wheel[0]),
            architecture=wanted.architecture,
            size=sum(file.stat().st_size for file in root.rglob("*") if file.is_file()) // 1024,
            glibc_minor=max(map(glibc_minor, wheels.values())),
            kind="Not compiled, and only" if wanted.pure else "Compiled",
            pythons=", ".join(wanted.python),
        )
        (root / "DEBIAN/control").write_text(control)
        wanted.into.mkdir(parents=True, exist_ok=True)
        run("dpkg-deb", "--root-owner-group", "-Zxz", "-z1", "--build", root, wanted.into)
    return 0


def wheel_for(target: Target, wheels: Sequence[Path], *, pure: bool) -> Path:
    """The wheel compiled for the target, or the uncompiled one if `pure`. Raises `SystemExit`."""
    tags = "py3-none-any" if pure else f"{target.tag}-{target.tag}-*linux*_{target.machine}"
    for wheel in wheels:
        if wheel.match(f"*-{tags}.whl"):
            return wheel
    if pure:
        raise SystemExit("--pure needs the wheel whose name ends in py3-none-any.whl")
    raise SystemExit(
        f"none of the wheels is compiled for {target}. `make deb` and `make image` compile one;"
        " --pure (PURE=1 for make) takes the slower, uncompiled wheel for tests."
    )


def glibc_minor(wheel: Path) -> int:
    """The glibc that a package with this wheel depends on."""
    named = re.search(r"manylinux_2_(\d+)_", wheel.name)
    return max(GLIBC_MINOR, int(named[1]) if named else 0)


def install(target: Target, wheel: Path, folder: Path) -> None:
    """Install the locked libraries and kvshim for the target, without running its Python."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--no-deps"]
    pip += ["--disable-pip-version-check", "--root-user-action=ignore", f"--target={folder}"]
    pip += ["--only-binary=:all:", f"--python-version={target.python}"]
    manylinux = [f"manylinux_2_{minor}" for minor in range(glibc_minor(wheel), 16, -1)]
    pip += [f"--platform={tag}_{target.machine}" for tag in (*manylinux, "manylinux2014", "linux")]
    run(*pip, "--require-hashes", "-r", ROOT / "requirements/kvshim.txt")
    run(*pip, "--upgrade", "--no-index", wheel)
    # pip notes the wheel's path on this machine.
    for pattern in (*UNUSED, "*.dist-info/direct_url.json"):
        for path in list(folder.glob(pattern)):
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def merge(source: Path, shared: Path) -> None:
    """Merge one Python's files into the shared tree. Files with the same name must be identical."""
    for file in [path for path in source.rglob("*") if path.is_file()]:
        name = file.relative_to(source)
        other = shared / name
        if not other.exists():
            other.parent.mkdir(parents=True, exist_ok=True)
            file.rename(other)
        elif not (name.parts[0].endswith(".dist-info") or filecmp.cmp(file, other, shallow=False)):
            raise SystemExit(f"{name} differs between the Pythons, so they cannot share a package")


def place_files(root: Path, pythons: Sequence[str]) -> None:
    """Add the command, the service and the documentation."""
    documentation = root / "usr/share/doc/kvshim"
    for folder in (".", "dev"):
        (documentation / folder).mkdir(parents=True)
        for page in sorted((ROOT / "docs" / folder).glob("*.md")):
            shutil.copyfile(page, documentation / folder / page.name)
    shutil.copyfile(ROOT / "LICENSE", documentation / "copyright")
    with gzip.open(documentation / "changelog.gz", "wb") as log:
        log.write((ROOT / "CHANGELOG.md").read_bytes())
    for name, source in (FILES | SCRIPTS).items():
        text = (DEPLOY / source).read_text().replace("@LACKING@", LACKING)
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text.replace("@PYTHONS@", ", ".join(pythons)))
        (root / name).chmod(0o755 if name in SCRIPTS else 0o644)
    for name, arguments in GENERATED.items():
        printed = f"{output(sys.executable, '-m', 'kvshim.cli.main', *arguments)}\n".encode()
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        is_packed = name.endswith(".gz")
        (root / name).write_bytes(gzip.compress(printed, mtime=0) if is_packed else printed)


def version_of(wheel: Path) -> str:
    return wheel.name.split("-")[1]


def output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


if __name__ == "__main__":
    sys.exit(main())
