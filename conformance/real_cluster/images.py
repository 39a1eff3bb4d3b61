"""Makes the images that kubeadm expects from plain programs, since no registry is in reach."""

import hashlib
import io
import json
import re
import subprocess
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from conformance.real_cluster import host
from tests.support.datastore import BUILD_DIR

VERSIONS = ("v1.34.2", "v1.34.3")
"""Two tags of the same programs, so that `kubeadm upgrade` has work to do."""

PAUSE = "registry.k8s.io/pause:3.10.1"
LOCAL_PAUSE = "localhost/pause:1"
SKIPPED_ADDONS = (
    "registry.k8s.io/coredns/coredns:v1.12.1",
    *(f"registry.k8s.io/kube-proxy:{version}" for version in VERSIONS),
)
"""kubeadm's preflight wants these images even if it does not start them. They are `pause`."""

LOADER = "/lib64/ld-linux-x86-64.so.2"
APPLETS = ("sh", "sleep", "cat", "date", "httpd", "wget", "echo")


def write_archive(target: Path, kubernetes: Path, pause: Path, busybox: Path) -> None:
    """Write all images into one file, in the format of `docker save`."""
    with tarfile.open(target, "w") as archive:
        listed = [
            _image(
                archive,
                [f"registry.k8s.io/{name}:{version}" for version in VERSIONS],
                {f"usr/local/bin/{name}": kubernetes / name},
            )
            for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
        ]
        etcd = {f"usr/local/bin/{x}": BUILD_DIR / x for x in ("etcd", "etcdctl", "etcdutl")}
        applets = {f"bin/{name}": "busybox" for name in APPLETS}
        listed += [
            _image(archive, [PAUSE, *SKIPPED_ADDONS], {"pause": pause}, entrypoint=["/pause"]),
            _image(archive, ["localhost/busybox:1"], {"bin/busybox": busybox}, links=applets),
            _image(archive, ["localhost/real/etcd:3.7.5"], etcd),
        ]
        _add(archive, json.dumps(listed).encode(), "manifest.json")


def write_pause_archive(target: Path, pause: Path) -> None:
    with tarfile.open(target, "w") as archive:
        listed = [_image(archive, [LOCAL_PAUSE], {"pause": pause}, entrypoint=["/pause"])]
        _add(archive, json.dumps(listed).encode(), "manifest.json")


def compile_pause(target: Path) -> Path:
    host.run("gcc", "-Os", "-static", "-s", "-o", target, Path(__file__).with_name("pause.c"))
    return target


def _image(
    archive: tarfile.TarFile,
    tags: Sequence[str],
    programs: Mapping[str, Path],
    links: Mapping[str, str] | None = None,
    entrypoint: Sequence[str] | None = None,
) -> dict:
    files = dict(programs)
    for program in programs.values():
        files |= _libraries(program)
    digest = _add(archive, _layer(files, links or {}))
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin:/bin"], "Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }
    name = _add(archive, json.dumps(config).encode())
    return {"Config": name, "RepoTags": tags, "Layers": [digest]}


def _libraries(program: Path) -> dict[str, Path]:
    """conda-forge's programs need the loader, even those that ldd calls statically linked."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    paths = [Path(path) for path in re.findall(r"=> (/\S+)", listed)]
    return {LOADER[1:]: Path(LOADER)} | {f"lib/x86_64-linux-gnu/{x.name}": x for x in paths}


def _layer(files: Mapping[str, Path], links: Mapping[str, str]) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", dereference=True) as layer:
        for name, source in files.items():
            layer.add(source, name)
        for name, target in links.items():
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, target
            layer.addfile(link)
    return content.getvalue()


def _add(archive: tarfile.TarFile, content: bytes, name: str = "") -> str:
    member = tarfile.TarInfo(name or hashlib.sha256(content).hexdigest())
    member.size = len(content)
    archive.addfile(member, io.BytesIO(content))
    return member.name
