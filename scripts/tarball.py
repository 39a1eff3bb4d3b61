"""Builds the tarball for any Linux: a tree, and the script that installs it.

    python -m scripts.tarball arm64 build/trees/arm64 build/release

`make tarball` calls this script. Every system can unpack gzip, and not every one xz.
"""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from scripts import tree
from scripts.targets import ROOT, run


def main(architecture: str, folder: str, into: str) -> None:
    os.umask(0o022)
    name = f"kvshim_{tree.version_of(Path(folder))}_{architecture}"
    file = Path(into, f"{name}.tar.gz")
    with tempfile.TemporaryDirectory() as draft:
        packed = tree.copy(Path(folder), Path(draft), name)
        shutil.copy(ROOT / "deploy/tarball/install", packed)
        owner = ["--owner=0", "--group=0", "--numeric-owner"]
        run("tar", f"--directory={draft}", *owner, "--sort=name", "-czf", file, name)
    print(f"tarball: {file}")


if __name__ == "__main__":
    main(*sys.argv[1:])
