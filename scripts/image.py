"""Builds the container images `kvshim` and `kvshim/etcd`: one archive for each architecture.

    python -m scripts.image arm64 build/trees/arm64 build/release

`make image` calls this script. mmdebstrap unpacks Debian's glibc and CAs, and Go builds etcd's
tools. The build needs no container engine and no image registry, and runs no foreign code.
"""

import os
import shutil
import sys
import tempfile
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from scripts import etcd_tools, tree
from scripts.deb import PREFIX
from scripts.oci import Image, Layer, write_archive, write_layer
from scripts.targets import ROOT, output, require, run

SUITE: Final = "trixie"
PACKAGES: Final = ("base-files", "ca-certificates", "libstdc++6")

ARCHIVES: Final = "var/cache/apt/archives"

KEPT: Final = (
    "./etc/debian_version",
    "./etc/os-release",
    "./lib*",
    "./usr/lib/os-release",
    "./usr/lib*/*-linux-*",
    "./usr/share/ca-certificates",
    "./usr/share/doc/*/copyright",
    f"./{ARCHIVES}/*.deb",
)
"""Files to keep from the packages, and the packages themselves. There is no shell."""

DROPPED: Final = ("*/gconv", "*/perl*", "*/libssl*", "*/libcrypto*", "*/engines-*", "*/ossl-*")
"""The tree has its own OpenSSL."""

CERTIFICATES: Final = "etc/ssl/certs/ca-certificates.crt"
"""Public CA certificates for object stores, at the paths where libraries look for them."""

DATA: Final = "var/lib/kvshim"
BACKUPS: Final = "backups"
"""A new volume that is mounted here takes this folder's owner."""
USER_ID: Final = 65532
"""As in deploy/image/etc/passwd. It is a number so that Kubernetes can see that it is not root."""


def main(architecture: str, folder: str, into: str) -> None:
    os.umask(0o022)
    require("mmdebstrap", "to unpack Debian", "apt install mmdebstrap debian-archive-keyring")
    require("go", "to build etcdctl and etcdutl", "install Go 1.27 or newer")
    with tempfile.TemporaryDirectory() as draft:
        root, tools = Path(draft, "root"), Path(draft, "tools")
        etcd_tools.install(architecture, tools)
        unpack_debian(architecture, root)
        installed = tree.copy(Path(folder), root, PREFIX)
        place_files(root)
        pack(root, tools, architecture, tree.version_of(installed), Path(into))


def unpack_debian(architecture: str, root: Path) -> None:
    """Unpack the packages. Their scripts do not run, so this works for any architecture."""
    packed = root.with_suffix(".debian")
    asked = [f"--architectures={architecture}", f"--include={','.join(PACKAGES)}"]
    asked += ["--quiet", "--variant=extract", "--format=tar", "--skip=cleanup/apt/cache"]
    run("mmdebstrap", *asked, SUITE, str(packed))
    root.mkdir()
    dropped = [f"--exclude={pattern}" for pattern in DROPPED]
    unpack = ["tar", f"--directory={root}", "--no-same-owner", "--wildcards", *dropped]
    run(*unpack, "--extract", f"--file={packed}", *KEPT)
    packed.unlink()
    for package in (root / ARCHIVES).iterdir():
        list_package(package, root)
    shutil.rmtree(root / "var/cache")


def list_package(package: Path, root: Path) -> None:
    """Record a package for vulnerability scanners, if any of its files is in the image."""
    lines = output("dpkg-deb", "--contents", str(package)).splitlines()
    files = [line.split()[5] for line in lines if line.startswith("-")]
    if any((root / file).exists() for file in files if "/usr/share/doc/" not in file):
        listed = root / "var/lib/dpkg/status.d" / package.name.partition("_")[0]
        listed.parent.mkdir(parents=True, exist_ok=True)
        listed.write_text(output("dpkg-deb", "--field", str(package)) + "\n")


def place_files(root: Path) -> None:
    """Add the program under both names, and the files that the packages' scripts would make."""
    shutil.copytree(ROOT / "deploy/image", root, dirs_exist_ok=True)
    authorities = root / "usr/share/ca-certificates"
    bundle = root / CERTIFICATES
    bundle.parent.mkdir(parents=True)
    bundle.write_text("".join(each.read_text() for each in sorted(authorities.rglob("*.crt"))))
    shutil.rmtree(authorities)
    (root / "usr/bin").mkdir()
    for name in ("kvshim", "python3"):  # health checks and the manual's steps use python3
        (root / "usr/bin" / name).symlink_to(f"../lib/kvshim/bin/{name}")
    as_etcd = root / "usr/local/bin/etcd"  # where images of etcd have it
    as_etcd.parent.mkdir(parents=True)
    as_etcd.symlink_to("/usr/bin/kvshim")
    (root / DATA).mkdir(parents=True)
    (root / BACKUPS).mkdir()
    (root / "tmp").mkdir()
    (root / "tmp").chmod(0o1777)


def pack(root: Path, tools: Path, architecture: str, version: str, into: Path) -> None:
    """Write the archive. kvshim has a layer of its own, so most upgrades transfer only that."""
    everything = set(root.rglob("*"))
    program = {
        path
        for name in (*tree.OURS, "kvshim-*.dist-info", "*__mypyc.*.so")
        for top in (root / PREFIX / tree.PACKAGES).glob(name)
        for path in (top, *top.rglob("*"))
    }
    owners = {DATA: USER_ID, BACKUPS: USER_ID}
    layers = [
        write_layer(root.with_suffix(".base"), root, everything - program, owners),
        write_layer(root.with_suffix(".program"), root, program),
    ]
    tools_layer = write_layer(root.with_suffix(".tools"), tools, tools.rglob("*"))
    seconds = int(output("git", "-C", str(ROOT), "log", "-1", "--format=%ct"))
    created = datetime.fromtimestamp(seconds, UTC).isoformat()
    file = into / f"kvshim_{version}_{architecture}.oci.tar"
    write_archive(file, architecture, created, images(version, layers, tools_layer))
    print(f"image: {file}")


def images(version: str, layers: Sequence[Layer], tools: Layer) -> list[Image]:
    """Define the images. `kvshim` serves any client; `etcd` has the commands of etcd's image."""
    labels = {"org.opencontainers.image.version": version}
    path = ["PATH=/usr/local/bin:/usr/bin"]
    own = {
        "User": f"{USER_ID}:{USER_ID}",
        "Env": path,
        "Entrypoint": ["kvshim"],
        "Cmd": [
            "--listen-client-urls=http://0.0.0.0:2379",
            "--advertise-client-urls=http://127.0.0.1:2379",
        ],
        "WorkingDir": f"/{DATA}",
        "Volumes": {f"/{DATA}": {}},
        "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
        "Labels": labels,
    }
    as_etcd = {"Env": path, "Cmd": ["etcd"], "WorkingDir": "/", "Labels": labels}
    return [
        Image(f"localhost/kvshim:{version}", own, layers),
        Image(f"localhost/kvshim/etcd:{version}", as_etcd, [*layers, tools]),
    ]


if __name__ == "__main__":
    main(*sys.argv[1:])
