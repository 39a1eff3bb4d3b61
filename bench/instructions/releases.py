"""Compiles an earlier release with its own Makefile and its own locked libraries."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.datastore import BUILD_DIR, REPOSITORY
from tests.support.previous_versions import RELEASES

COMPILED_PYTHON = Path("build/compiled/bin/python")
"""Where `make wheel` installs, in the checkout and in each release since 0.4.0."""

PACKAGED_PYTHON = "/usr/bin/python3"
"""The one on which the Debian package of 0.8.0 and earlier runs."""

_OF_THE_CALLER = ("MAKEFLAGS", "MFLAGS", "OPTIMIZE", "CFLAGS", "PYTHONPATH")


def compiled_release(version: str) -> Path:
    """The Python that has this release. The first call takes 5 minutes of CPU."""
    commit = RELEASES[version]
    tree = BUILD_DIR / "counted" / commit
    if not tree.exists():
        tree.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=tree.parent) as staging:
            archive, unpacked = Path(staging, "archive.tar"), Path(staging, "unpacked")
            git = ["git", "-C", str(REPOSITORY), "archive", f"--output={archive}", commit]
            subprocess.run(git, check=True)
            shutil.unpack_archive(archive, unpacked)
            unpacked.rename(tree)
    environment = {name: text for name, text in os.environ.items() if name not in _OF_THE_CALLER}
    make = ["make", "-C", str(tree), "wheel", f"PYTHON={PACKAGED_PYTHON}"]
    subprocess.run(make, check=True, env=environment, stdout=sys.stderr)
    return tree / COMPILED_PYTHON
