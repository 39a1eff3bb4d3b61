"""Builds the Debian package: a tree in /usr/lib/kvshim, and the service.

    python -m scripts.deb arm64 build/trees/arm64 build/release

`make deb` calls this script. Data and /etc/default/kvshim stay when the package is removed.
"""

import gzip
import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from scripts import tree
from scripts.targets import GLIBC_MINOR, ROOT, output, require, run

PREFIX: Final = "usr/lib/kvshim"

FILES: Final = {
    "lib/systemd/system/kvshim.service": "systemd/kvshim.service",
    "usr/lib/sysusers.d/kvshim.conf": "debian/kvshim.sysusers",
    "usr/share/kvshim/default": "debian/default",
}

SCRIPTS: Final = {f"DEBIAN/{name}": f"debian/{name}" for name in ("preinst", "postinst", "prerm")}

GENERATED: Final = {
    "usr/share/man/man1/kvshim.1.gz": ("help", "man"),
    "usr/share/bash-completion/completions/kvshim": ("completion", "bash"),
    "usr/share/zsh/vendor-completions/_kvshim": ("completion", "zsh"),
    "usr/share/fish/vendor_completions.d/kvshim.fish": ("completion", "fish"),
}
"""Files that kvshim prints, with the arguments for each."""

CONTROL: Final = """Package: kvshim
Version: {version}
Architecture: {architecture}
Maintainer: kvshim maintainers <maintainers@kvshim.invalid>
Installed-Size: {size}
Depends: ca-certificates, libc6 (>= 2.{glibc_minor}), libstdc++6, passwd
Section: database
Priority: optional
Description: etcd v3 server that stores in SQLite
 Serves Kubernetes and every other client of etcd, alone or as a cluster that fails over by itself.
 It includes its own Python.
"""


def main(architecture: str, folder: str, into: str) -> None:
    os.umask(0o022)
    require("dpkg-deb", "to build a Debian package", "install dpkg, or run make tarball")
    with tempfile.TemporaryDirectory() as draft:
        root = Path(draft, "root")
        installed = tree.copy(Path(folder), root, PREFIX)
        place_files(root)
        control = CONTROL.format(
            version=tree.version_of(installed),
            architecture=architecture,
            size=sum(file.lstat().st_size for file in root.rglob("*")) // 1024,
            glibc_minor=GLIBC_MINOR,
        )
        (root / "DEBIAN/control").write_text(control)
        run("dpkg-deb", "--root-owner-group", "-Zxz", "-z1", "--build", root, into)


def place_files(root: Path) -> None:
    """Add the command, the service and the documentation."""
    (root / "usr/bin").mkdir()
    (root / "usr/bin/kvshim").symlink_to("../lib/kvshim/bin/kvshim")
    documentation = root / "usr/share/doc/kvshim"
    for folder in (".", "dev"):
        (documentation / folder).mkdir(parents=True)
        for page in sorted((ROOT / "docs" / folder).glob("*.md")):
            shutil.copyfile(page, documentation / folder / page.name)
    shutil.copyfile(ROOT / "LICENSE", documentation / "copyright")
    with gzip.open(documentation / "changelog.gz", "wb") as log:
        log.write((ROOT / "CHANGELOG.md").read_bytes())
    for name, source in (FILES | SCRIPTS).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / "deploy" / source, root / name)
        (root / name).chmod(0o755 if name in SCRIPTS else 0o644)
    for name, arguments in GENERATED.items():
        printed = f"{output(sys.executable, '-m', 'kvshim.cli.main', *arguments)}\n".encode()
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        is_packed = name.endswith(".gz")
        (root / name).write_bytes(gzip.compress(printed, mtime=0) if is_packed else printed)


if __name__ == "__main__":
    main(*sys.argv[1:])
