"""A bare Debian in a folder, in which apt installs packages. Needs root and mmdebstrap.

Its commands run in a user and a mount namespace of their own. For another architecture, qemu-user
is registered in that namespace alone, which Linux allows from 6.7 on: the host is not changed.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from scripts.targets import NATIVE
from tests.support.messages import without_progress

QEMU = "qemu-aarch64-static"
ELF_OF_ARM64 = r"\x7fELF\x02\x01\x01" + r"\x00" * 9 + r"\x02\x00\xb7\x00"
ELF_MASK = r"\xff" * 7 + r"\x00" + r"\xff" * 8 + r"\xfe\xff\xff\xff"
"""Any ABI, and both programs and position-independent programs."""

PROCESSOR = "QEMU_CPU=cortex-a53"
"""That of a Raspberry Pi 3. qemu's default emulates pointer authentication, which Debian 13 uses
and which makes its programs three times slower."""

ENVIRONMENT = (
    PROCESSOR,
    "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "DEBIAN_FRONTEND=noninteractive",
)


def need(*programs: str) -> None:
    """Skip the test unless these programs are installed."""
    if missing := [name for name in programs if shutil.which(name) is None]:
        pytest.skip(f"needs {', '.join(missing)}")


def succeed(*command: object, **options) -> str:
    """The output of a command that must succeed, with its stderr."""
    done = subprocess.run(
        [*map(str, command)],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        **options,
    )
    assert done.returncode == 0, f"{command}:\n{done.stdout[-4000:]}"
    return without_progress(done.stdout)


@dataclass(frozen=True, slots=True)
class Debian:
    root: Path
    enter: tuple[str, ...]

    def run(self, script: str) -> str:
        """Run a shell script as root. It must succeed."""
        inside = ("chroot", self.root, "env", "-i", *ENVIRONMENT)
        return succeed(*self.enter, *inside, "sh", "-ec", script, stdin=subprocess.DEVNULL)

    def receive(self, package: Path) -> str:
        """Copy a file in. Returns its path there."""
        shutil.copy(package, self.root / "tmp")
        return f"/tmp/{package.name}"


@contextmanager
def debian(suite: str, architecture: str, folder: Path) -> Iterator[Debian]:
    """A new system with apt, and without Python."""
    emulated = architecture != NATIVE
    need("mmdebstrap", *([QEMU] if emulated else []))
    if os.geteuid() != 0:
        pytest.skip("needs root")
    root = folder / suite
    with _namespaces() as enter:
        if emulated:
            rule = f":arm64:M::{ELF_OF_ARM64}:{ELF_MASK}:{shutil.which(QEMU)}:F"
            (folder / "binfmt").mkdir()
            succeed(*enter, "mount", "-t", "binfmt_misc", "none", folder / "binfmt")
            succeed(*enter, "tee", folder / "binfmt/register", input=rule)
        wanted = ["--variant=apt", f"--architectures={architecture}", "--skip=check/qemu"]
        wanted += ["--dpkgopt=force-unsafe-io", "--aptopt=APT::Install-Recommends false"]
        succeed(*enter, "env", PROCESSOR, "mmdebstrap", "--mode=root", *wanted, suite, root)
        for name in ("dev", "proc"):
            succeed(*enter, "mount", "--rbind", f"/{name}", root / name)
        system = Debian(root, enter)
        system.run("apt-get update")
        yield system


@contextmanager
def _namespaces() -> Iterator[tuple[str, ...]]:
    """The command that enters new namespaces with all users. They end with the block."""
    holder = ["unshare", "--user", "--mount", "sh", "-c", "echo && exec cat"]
    with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"\n"
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{process.pid}/{name}").write_text("0 0 65536")
        yield "nsenter", f"--target={process.pid}", "--user", "--mount"
