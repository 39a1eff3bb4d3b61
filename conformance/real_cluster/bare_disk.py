"""A disk with Debian 12 as a cloud image has it: systemd, Python, and a user who may use sudo.

All of K3s's stand-in is in /opt/k3s, and does nothing until its installer has run.
"""

import base64
import hashlib
import json
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import yaml

from conformance.distributions.stand_ins import CERT, KEY, KUBECONFIG
from conformance.real_cluster import host
from conformance.real_cluster.base_disk import HOST_FILES, MASKED
from conformance.real_cluster.network import NUMBERS, address_of
from scripts.targets import NATIVE, fetched_python
from tests.support.datastore import BUILD_DIR, REPOSITORY

USER = "admin"
LEDGER_KUBECONFIG = "/opt/k3s/admin.kubeconfig"
"""It embeds its certificates, so it also works outside the machine."""
FILES = Path(__file__).with_name("bare_files")
PACKAGES = "systemd-sysv,dbus,iproute2,procps,sudo,python3,curl,ca-certificates"
MODULES = (
    *("conformance/distributions/stand_ins.py", "conformance/distributions/service_managers.py"),
    *("conformance/distributions/k3s_bootstrap.py", "tests/support/distributions.py"),
    *("conformance/distributions/microk8s_stand_in.py", "conformance/distributions/k3s_server.py"),
    "tests/support/waiting.py",
)
PROGRAMS = (
    *(BUILD_DIR / name for name in ("etcdctl", "kine", "kube-apiserver")),
    Path(sys.executable).with_name("kubectl"),
)


def bare_disk(*more_packages: str) -> Path:
    inputs = [
        *PROGRAMS,
        fetched_python(NATIVE) / "bin/python3",
        *(REPOSITORY / name for name in MODULES),
    ]
    return debian_disk(more_packages, _add_stand_in, inputs)


def debian_disk(
    more_packages: Sequence[str], add: Callable[[Path], None], inputs: Sequence[Path]
) -> Path:
    """`add` puts K3s below a root. The disk is cached until a file of `inputs` changes."""
    packages = ",".join((PACKAGES, *more_packages))
    digest = hashlib.sha256(packages.encode())
    for each in (Path(__file__), FILES, *inputs):
        for path in filter(Path.is_file, (each, *sorted(each.rglob("*")))):
            digest.update(path.read_bytes())
    name = f"bare-disk-{digest.hexdigest()[:12]}"
    return host.cached(name, partial(_build, packages, add)) / "disk"


def _build(packages: str, add: Callable[[Path], None], into: Path) -> None:
    digest = hashlib.sha256(packages.encode()).hexdigest()[:12]
    debian = host.cached(f"debian-{digest}", partial(_install_debian, packages))
    with tempfile.TemporaryDirectory(dir=into) as name:
        root = Path(name)
        host.run("tar", "-C", root, "--exclude=./dev/*", "-xf", debian / "root.tar")
        _configure(root)
        add(root)
        host.run("mkfs.ext4", "-q", "-d", root, into / "disk", "10G")


def _install_debian(packages: str, into: Path) -> None:
    asked = ["--quiet", "--variant=apt", f"--include={packages}"]
    host.run("mmdebstrap", *asked, "bookworm", into / "root.tar")


def _configure(root: Path) -> None:
    (root / "mnt/shared").mkdir()
    shutil.copytree(FILES, root, dirs_exist_ok=True)
    for path in [path for pattern in HOST_FILES for path in root.glob(pattern)]:
        path.unlink()
    for name in ("etc/machine-id", "etc/resolv.conf", "var/lib/dbus/machine-id"):
        (root / name).unlink(missing_ok=True)
        (root / name).touch()
    host.run("chroot", root, "systemctl", "--root=/", "mask", *MASKED)
    host.run("chroot", root, "useradd", "--create-home", "--shell=/bin/bash", USER)
    (root / "home" / USER).chmod(0o700)
    (root / "etc/sudoers.d" / USER).write_text(f"{USER} ALL=(ALL) NOPASSWD:ALL\n")


def _add_stand_in(root: Path) -> None:
    home = root / "opt/k3s"
    shutil.copytree(
        Path(yaml.__file__).parent, home / "yaml", ignore=shutil.ignore_patterns("_*.so")
    )
    for name in MODULES:
        host.run("install", "-D", "-m644", REPOSITORY / name, home / name)
    host.run("install", "-D", "-t", home / "bin", *PROGRAMS)
    # Debian's Python is too old for the project's code.
    shutil.copytree(fetched_python(NATIVE), home / "python", symlinks=True)
    (home / "bin/python3").symlink_to("../python/bin/python3")

    cert, key = (root / path.lstrip("/") for path in (CERT, KEY))
    names = ",".join(f"IP:{address}" for address in ("127.0.0.1", *map(address_of, NUMBERS)))
    request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "36500"]
    subject = ["-subj", "/O=system:masters/CN=lab", "-addext", f"subjectAltName={names}"]
    host.run(*request, *subject, "-keyout", key, "-out", cert)
    embedded = json.dumps(KUBECONFIG)
    for path, file in ((CERT, cert), (KEY, key)):
        data = base64.b64encode(file.read_bytes()).decode()
        embedded = embedded.replace(f'": "{path}"', f'-data": "{data}"')
    (root / LEDGER_KUBECONFIG.lstrip("/")).write_text(embedded)
