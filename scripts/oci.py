"""Writes container images to one file that podman, Docker, containerd and skopeo accept.

The file is a tar of an OCI image layout, with Docker's older `manifest.json` beside the index. The
same content gives the same bytes: names are sorted, and times are fixed.
"""

import gzip
import hashlib
import io
import json
import shutil
import tarfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

BLOBS: Final = "blobs/sha256"
MEDIA: Final = "application/vnd.oci.image"

type Values = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Layer:
    """A compressed layer. Configurations refer to `content_digest`, manifests to `digest`."""

    file: Path
    digest: str
    content_digest: str


@dataclass(frozen=True, slots=True)
class Image:
    """An image. `name` includes its tag, `config` is the OCI image's `config` object."""

    name: str
    config: Mapping[str, object]
    layers: Sequence[Layer]


def write_layer(
    file: Path, root: Path, paths: Iterable[Path], owners: Mapping[str, int] | None = None
) -> Layer:
    """Pack `paths` of the tree `root`. `owners` maps paths to user ids; all others are root's."""
    content = file.with_suffix(".content")
    with tarfile.open(content, "w", format=tarfile.GNU_FORMAT) as packed:
        for path in sorted(paths):
            member = packed.gettarinfo(path, str(path.relative_to(root)))
            member.uid = member.gid = (owners or {}).get(member.name, 0)
            member.uname = member.gname = ""
            member.mtime = 0
            if member.uid == 0 and not member.issym() and not member.mode & 0o1000:  # as /tmp has
                member.mode = 0o755 if member.mode & 0o100 else 0o644  # whatever the umask was
            if member.isfile():
                with path.open("rb") as source:
                    packed.addfile(member, source)
            else:
                packed.addfile(member)
    with content.open("rb") as source, file.open("wb") as target:
        with gzip.GzipFile("", "wb", 6, target, mtime=0) as compressed:
            shutil.copyfileobj(source, compressed)
        source.seek(0)
        content_digest = hashlib.file_digest(source, "sha256").hexdigest()
    content.unlink()
    with file.open("rb") as source:
        return Layer(file, hashlib.file_digest(source, "sha256").hexdigest(), content_digest)


def write_archive(file: Path, architecture: str, created: str, images: Sequence[Image]) -> None:
    """Write the images, and each layer once. `created` is a time in the format of RFC 3339."""
    platform = {"architecture": architecture, "os": "linux"}
    index: list[Values] = []
    docker: list[Values] = []
    with tarfile.open(file, "w", format=tarfile.GNU_FORMAT) as packed:
        for layer in dict.fromkeys(layer for image in images for layer in image.layers):
            with layer.file.open("rb") as source:
                member = tarfile.TarInfo(f"{BLOBS}/{layer.digest}")
                member.size = layer.file.stat().st_size
                packed.addfile(member, source)
        for image in images:
            layers = image.layers
            diff_ids = [f"sha256:{layer.content_digest}" for layer in layers]
            config = _add_blob(packed, "config.v1+json", {
                **platform,
                "created": created,
                "config": image.config,
                "rootfs": {"type": "layers", "diff_ids": diff_ids},
            })  # fmt: skip
            manifest = _add_blob(packed, "manifest.v1+json", {
                "schemaVersion": 2,
                "mediaType": f"{MEDIA}.manifest.v1+json",
                "config": config,
                "layers": [
                    _descriptor("layer.v1.tar+gzip", layer.digest, layer.file.stat().st_size)
                    for layer in layers
                ],
            })  # fmt: skip
            names = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
            annotations = dict.fromkeys(names, image.name)
            index.append({**manifest, "platform": platform, "annotations": annotations})
            docker.append({
                "Config": f"{BLOBS}/{config['digest'].removeprefix('sha256:')}",
                "RepoTags": [image.name],
                "Layers": [f"{BLOBS}/{layer.digest}" for layer in layers],
            })  # fmt: skip
        _add(packed, "index.json", _json({"schemaVersion": 2, "manifests": index}))
        _add(packed, "manifest.json", _json(docker))
        _add(packed, "oci-layout", _json({"imageLayoutVersion": "1.0.0"}))


def _descriptor(kind: str, digest: str, size: int) -> Values:
    return {"mediaType": f"{MEDIA}.{kind}", "digest": f"sha256:{digest}", "size": size}


def _add_blob(packed: tarfile.TarFile, kind: str, values: Values) -> Values:
    """Add a blob. Returns its descriptor."""
    content = _json(values)
    digest = hashlib.sha256(content).hexdigest()
    _add(packed, f"{BLOBS}/{digest}", content)
    return _descriptor(kind, digest, len(content))


def _add(packed: tarfile.TarFile, name: str, content: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size = len(content)
    packed.addfile(member, io.BytesIO(content))


def _json(values: object) -> bytes:
    return json.dumps(values).encode()
