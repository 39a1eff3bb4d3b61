"""Pushes a release's images and its chart to an OCI registry, for `scripts.release`.

It needs podman and Helm, both logged in. A failed command raises `CalledProcessError`.
"""

import shutil
import subprocess
import tempfile
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Final

CHART: Final = Path("deploy/helm/kvshim")
LOCAL_NAME: Final = "localhost/kvshim"


def push_images(archives: Sequence[Path], version: str, repository: str) -> None:
    """Push REPOSITORY and REPOSITORY/etcd, each with the architectures of all archives."""
    options = ["--tls-verify=false"] if _is_local(repository) else []
    for suffix in (f":{version}", f"/etcd:{version}"):
        index = f"localhost/index-{uuid.uuid4().hex}"
        _run("podman", "manifest", "create", index)
        try:
            for archive in archives:
                image = f"oci-archive:{archive}:{LOCAL_NAME}{suffix}"
                _run("podman", "manifest", "add", index, image)
            target = f"docker://{repository}{suffix}"
            _run("podman", "manifest", "push", "--all", *options, index, target)
        finally:
            _run("podman", "manifest", "rm", index)


def push_chart(version: str, repository: str) -> None:
    """Push REPOSITORY/charts/kvshim, whose default image is the pushed one."""
    options = ["--plain-http"] if _is_local(repository) else []
    with tempfile.TemporaryDirectory() as draft:
        values = shutil.copytree(CHART, Path(draft, "kvshim")) / "values.yaml"
        values.write_text(values.read_text().replace(LOCAL_NAME, repository))
        _run("helm", "package", str(values.parent), "--destination", draft)
        _run(
            "helm", "push", *options, f"{draft}/kvshim-{version}.tgz", f"oci://{repository}/charts"
        )


def _is_local(repository: str) -> bool:
    """A registry for a rehearsal has no TLS."""
    return repository.startswith("127.0.0.1:")


def _run(*command: str) -> None:
    subprocess.run(command, check=True)
