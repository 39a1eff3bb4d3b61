"""Other versions of kvshim, to run beside the present one: an earlier commit, or a made-up version.

Generated messages are committed, so the files of a commit and the present environment run it.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from tests.support.datastore import BUILD_DIR, REPOSITORY

GIT_SECONDS_MAX = 60
START = "import sys; from kvshim.cli.main import main; sys.exit(main())"
SHOW_VERSION = """
import importlib, sys
try:
    from kvshim import version  # up to 0.8.0
except ImportError:
    from kvshim.base import version
print(*(importlib.import_module(package).__file__ for package in sys.argv[1:]))
print(getattr(version, "FORMAT_VERSION", 1))
"""
SET_VERSION = """
import kvshim.base.version
kvshim.base.version.FORMAT_VERSION = kvshim.base.version.AUTOMATIC_VERSION = {version}
from kvshim.store.apply.versions import LEAST_VERSIONS
LEAST_VERSIONS.update({least})
"""
LAST_COMMIT = "HEAD~1"
OLDEST_RELEASE = "af1a34d41bbb93567f2e0f6286bec8394f1c243f"
RELEASES = {
    "0.1.0": OLDEST_RELEASE,
    "0.2.0": "1540d240985992015a303d1bdc861f4238d9095a",
    "0.3.0": "e4f27fa8a147024345f3baed6f8827f0854527fa",
    "0.4.0": "94b7f488ddd4ccecdb104cfa6efa147d2514ce07",
    "0.5.0": "0579cf3ef59ccc9020a6eedb4c271729083fe36a",
    "0.6.0": "e26931db28b4c7fdef4d31f10e6fd8739f199148",
    "0.7.0": "6ba268da548b2fe08eafe998f0b2771f8b2444ac",
    "0.8.0": "e69ec85869da7d8bc36061d70020e8a0fdc2e0d0",
}
"""The data of each opens in every later version."""
PREVIOUS_RELEASE = list(RELEASES)[-1]
"""Upgrades in tests start from this version, and rollbacks in the manual return to it."""
PACKAGES = ("kvshim", "pglog", "raft")


class NoHistory(Exception):
    """The checkout lacks the commit, as a shallow clone or an archive does. The text says why."""


@dataclass(frozen=True, slots=True)
class Previous:
    """An earlier version; `program` starts it in `environment`."""

    commit: str
    format_version: int
    program: tuple[str, ...]
    environment: dict[str, str]


def previous_version(directory: Path, commit: str = LAST_COMMIT) -> Previous:
    """Unpack an earlier commit; `KVSHIM_PREVIOUS` names another one.

    Raises `NoHistory` only if the checkout lacks the commit. Every other failure is an error, so
    that no test is skipped by mistake.
    """
    commit = find_commit(os.environ.get("KVSHIM_PREVIOUS", commit))
    # 0.1.0 has no pglog. A commit that has it must not run with the present one.
    packages = sorted({"kvshim", *git("ls-tree", "--name-only", commit, *PACKAGES).split()})
    # All tests share one copy of a release, so that Python compiles its modules only once.
    sources = (BUILD_DIR / "releases" if commit in RELEASES.values() else directory) / commit
    if not sources.exists():
        _unpack(commit, packages, sources)
    # -P keeps the working directory, which holds the present version, off the path.
    python = (sys.executable, "-P", "-c")
    paths = filter(None, (str(sources), os.environ.get("PYTHONPATH")))
    environment = {"PYTHONPATH": os.pathsep.join(paths)}
    *files, version = subprocess.run(
        [*python, SHOW_VERSION, *packages],
        env={**os.environ, **environment},
        check=True,
        capture_output=True,
        text=True,
        timeout=GIT_SECONDS_MAX,
    ).stdout.split()
    assert all(Path(file).is_relative_to(sources) for file in files), files
    return Previous(commit, int(version), (*python, START), environment)


def lines_of(commit: str, containing: str, *paths: str) -> str:
    """The lines of an earlier commit's files that contain a text. Raises `NoHistory`."""
    return git("grep", "-hIF", "-e", containing, find_commit(commit), "--", *paths)


def made_up_program(version: int, **least: int) -> tuple[str, ...]:
    """The present program, with `version` as its newest cluster version, to which it rises.

    `least` gives the cluster version from which on the program proposes a kind of command.
    """
    return sys.executable, "-c", SET_VERSION.format(version=version, least=least) + START


def _unpack(commit: str, packages: list[str], sources: Path) -> None:
    """`sources` appears complete or not at all, since other workers may want it too."""
    sources.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=sources.parent) as staging:
        archive, unpacked = Path(staging, "archive.tar"), Path(staging, "unpacked")
        git("archive", f"--output={archive}", commit, *packages)
        shutil.unpack_archive(archive, unpacked)
        try:
            unpacked.rename(sources)
        except OSError:
            if not sources.exists():
                raise


def find_commit(name: str) -> str:
    try:
        return git("rev-parse", "--verify", f"{name}^{{commit}}").strip()
    except (OSError, subprocess.CalledProcessError) as error:
        reason = getattr(error, "stderr", None) or error
        raise NoHistory(f"needs the commit {name} ({str(reason).strip()})") from None


def git(*arguments: str) -> str:
    return subprocess.run(
        ["git", "-C", str(REPOSITORY), *arguments],
        check=True,
        capture_output=True,
        text=True,
        timeout=GIT_SECONDS_MAX,
    ).stdout
