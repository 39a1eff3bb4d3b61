"""A bare disk on which K3s's own installer installs the real K3s, without the internet.

`$K3S` is the program, and `$K3S_INSTALLER` its install.sh. A release's program unpacks its own
container runtime. Any other uses Debian's runc, and the containerd-shim-runc-v2 beside it.
"""

import os
import shutil
from pathlib import Path

import pytest

from conformance.real_cluster import host, images
from conformance.real_cluster.bare_disk import debian_disk

FILES = Path(__file__).with_name("k3s_files")
PACKAGES = ("runc", "containernetworking-plugins", "iptables", "openssl")
SHIM = "containerd-shim-runc-v2"


def k3s_disk() -> Path:
    host.require(built=["gofakes3"])
    inputs = [Path(__file__), Path(images.__file__), FILES, _named("K3S"), _named("K3S_INSTALLER")]
    return debian_disk(PACKAGES, _add_k3s, inputs)


def _named(variable: str) -> Path:
    path = Path(os.environ.get(variable, ""))
    if not path.is_file():
        pytest.skip(f"needs a real K3s: ${variable} does not name a file")
    return path


def _add_k3s(root: Path) -> None:
    home, commands = root / "opt/k3s", root / "usr/local/bin"
    shutil.copytree(FILES, home, dirs_exist_ok=True)
    host.run("install", _named("K3S"), home / "k3s")
    shutil.copy(_named("K3S_INSTALLER"), home / "own-install.sh")
    if (shim := _named("K3S").with_name(SHIM)).exists():
        (home / "k3s").rename(home / "plain")
        host.run("install", home / "launcher.sh", home / "k3s")
        host.run("install", shim, commands)
        (commands / "containerd").symlink_to("/opt/k3s/k3s")
    (root / "opt/cni").mkdir()
    (root / "opt/cni/bin").symlink_to("/usr/lib/cni")
    images.write_pause_archive(home / "pause.tar", images.compile_pause(home / "pause"))
