"""The targets for which wheels are compiled, and the compiler and Python headers for each.

No program of the target runs during a build, so any machine can build for any target.
"""

import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from scripts.lock import ROOT

MACHINES: Final = {"amd64": "x86_64", "arm64": "aarch64"}
"""Architectures by Debian's names and by Python's."""

DEBIAN_SUITES: Final = {"3.11": "bookworm", "3.13": "trixie"}
"""The stable releases of Debian, by their Python. Other headers come from conda-forge."""

CONDA_PLATFORMS: Final = {"amd64": "linux-64", "arm64": "linux-aarch64"}

HEADERS: Final = ROOT / "build/headers"


@dataclass(frozen=True, slots=True)
class Target:
    """A version of CPython and an architecture, written as `3.12-arm64`."""

    python: str
    architecture: str

    @classmethod
    def running(cls) -> Target:
        names = {machine: name for name, machine in MACHINES.items()}
        machine = platform.machine()
        if sys.maxsize < 2**32:  # a 32-bit system on a 64-bit kernel, common on Raspberry Pis
            machine = {"aarch64": "armv7l", "x86_64": "i686"}.get(machine, machine)
        return cls(sysconfig.get_python_version(), names.get(machine, machine))

    @classmethod
    def parse(cls, text: str) -> Target:
        """Raises `SystemExit` if kvshim cannot be built for it."""
        python, _, architecture = text.partition("-")
        major, _, minor = python.partition(".")
        if major != "3" or not minor.isdigit() or int(minor) < 11 or architecture not in MACHINES:
            raise SystemExit(
                f"cannot build for {text!r}: name a Python from 3.11 on and one of"
                f" {', '.join(MACHINES)}, as in 3.12-arm64"
            )
        return cls(python, architecture)

    def __str__(self) -> str:
        return f"{self.python}-{self.architecture}"

    @property
    def is_native(self) -> bool:
        return self.architecture == Target.running().architecture

    @property
    def machine(self) -> str:
        return MACHINES.get(self.architecture, self.architecture)

    @property
    def tag(self) -> str:
        return f"cp{self.python.replace('.', '')}"

    @property
    def extension_suffix(self) -> str:
        if self == Target.running():
            return sysconfig.get_config_var("EXT_SUFFIX")
        return f".cpython-{self.tag.removeprefix('cp')}-{self.machine}-linux-gnu.so"


def compiler(target: Target) -> list[str]:
    """The C compiler's command. Raises `SystemExit` if it is not installed."""
    if target.is_native:
        command, packages = shlex.split(os.environ.get("CC") or "cc"), "gcc libc6-dev"
    else:
        command = [f"{target.machine}-linux-gnu-gcc"]
        gcc = f"gcc-{target.machine.replace('_', '-')}-linux-gnu"
        packages = f"{gcc} libc6-dev-{target.architecture}-cross"
    require(command[0], f"to compile for {target.architecture}", f"apt install {packages}")
    return command


def headers(target: Target) -> Path:
    """Return the folder with the target's Python.h: the local one, or a cached download.

    Raises `SystemExit` if neither exists and the download tool is missing.
    """
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        raise SystemExit("cannot compile on a free-threaded Python: use one with the GIL")
    folders = [HEADERS / str(target)]
    if target.is_native:
        folders.insert(0, Path(f"/usr/include/python{target.python}"))
    if target == Target.running():
        folders.insert(0, Path(sysconfig.get_path("include")))
    for folder in folders:
        if (folder / "Python.h").is_file():
            return folder
    HEADERS.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as draft, tempfile.TemporaryDirectory(dir=HEADERS) as near:
        download = from_debian if target.python in DEBIAN_SUITES else from_conda_forge
        copy = Path(near, "copy")  # an interrupted download leaves no folder that looks complete
        shutil.copytree(download(target, Path(draft)), copy)
        return copy.rename(folders[-1])


def from_debian(target: Target, draft: Path) -> Path:
    require_downloader(target, "mmdebstrap", "apt install mmdebstrap debian-archive-keyring")
    suite, packed = DEBIAN_SUITES[target.python], draft / "debian.tar"
    print(f"{target}: downloading Python's headers from Debian {suite}", flush=True)
    wanted = [f"--architectures={target.architecture}", f"--include=libpython{target.python}-dev"]
    run("mmdebstrap", "--quiet", "--variant=extract", *wanted, suite, packed)
    run("tar", f"--directory={draft}", "--extract", f"--file={packed}", "./usr/include")
    folder = draft / f"usr/include/python{target.python}"
    # Debian's pyconfig.h only includes the one of the architecture.
    shutil.copy(folder.parent / f"{target.machine}-linux-gnu/{folder.name}/pyconfig.h", folder)
    return folder


def from_conda_forge(target: Target, draft: Path) -> Path:
    require_downloader(target, "micromamba", "install it from https://mamba.readthedocs.io")
    print(f"{target}: downloading Python's headers from conda-forge", flush=True)
    with_gil = "cpython" if target.python == "3.12" else target.tag
    wanted = [f"--platform={CONDA_PLATFORMS[target.architecture]}", "--no-deps"]
    wanted += ["--override-channels", "--channel=conda-forge"]
    create = ["micromamba", "create", "--quiet", "--yes", "--no-pyc", f"--prefix={draft}/python"]
    run(*create, *wanted, f"python={target.python}.*=*_{with_gil}")
    return draft / f"python/include/python{target.python}"


def require_downloader(target: Target, program: str, advice: str) -> None:
    if target.is_native:
        advice += f", or install the headers themselves: apt install libpython{target.python}-dev"
    require(program, f"to download the headers of Python {target}", advice)


def require(program: str, purpose: str, advice: str) -> None:
    """Raise `SystemExit` if the program is not in PATH."""
    if shutil.which(program) is None:
        raise SystemExit(f"{program} is needed {purpose}, and was not found: {advice}")


def run(*command: str | Path, folder: Path | None = None) -> None:
    """Run a command. Raises `SystemExit`, which names the command, if it fails."""
    sys.stdout.flush()
    if subprocess.run(command, cwd=folder, check=False).returncode:
        raise SystemExit(f"this failed: {shlex.join(map(str, command))}")
