"""The files of kvshim that the nodes install: today's release, and the one before."""

import os
import tempfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.instructions.releases import PACKAGED_PYTHON
from conformance.real_cluster import host
from tests.support.datastore import BUILD_DIR, REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES

IMAGE = "kvshim_*_amd64.oci.tar"
PACKAGE = "kvshim_*_amd64.deb"


@dataclass(frozen=True, slots=True)
class Release:
    folder: Path

    @property
    def image(self) -> Path:
        return self._only(IMAGE)

    @property
    def deb(self) -> Path:
        return self._only(PACKAGE)

    @property
    def files(self) -> list[Path]:
        return [*self.folder.glob(IMAGE), *self.folder.glob(PACKAGE)]

    @property
    def version(self) -> str:
        return self.image.name.split("_")[1]

    def _only(self, pattern: str) -> Path:
        found = list(self.folder.glob(pattern))
        if len(found) != 1:
            pytest.fail(
                f"{self.folder} must have one {pattern}, and has {len(found)}: run `make release`,"
                " or name another folder in REAL_CLUSTER_RELEASE",
                pytrace=False,
            )
        return found[0]


def current() -> Release:
    return Release(Path(os.environ.get("REAL_CLUSTER_RELEASE") or BUILD_DIR / "release").resolve())


def previous() -> Release:
    return Release(host.cached(f"kvshim-{PREVIOUS_RELEASE}", _build_previous))


def _build_previous(into: Path) -> None:
    """In a clone, by that commit's own Makefile."""
    without_make = {name: value for name, value in os.environ.items() if "MAKE" not in name}
    with tempfile.TemporaryDirectory(dir=into) as clone:
        host.run("git", "clone", "--quiet", "--shared", "--no-checkout", REPOSITORY, clone)
        host.run("git", "-C", clone, "checkout", "--quiet", RELEASES[PREVIOUS_RELEASE])
        host.run("make", "-C", clone, "deb", "image", f"PYTHON={PACKAGED_PYTHON}", env=without_make)
        for file in Release(Path(clone, "build/release")).files:
            file.rename(into / file.name)
