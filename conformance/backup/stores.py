"""Object stores by other authors, each a process on loopback.

The environment gives all credentials. Without them, the library under test would ask the address at
which clouds identify their machines.
"""

import base64
import fcntl
import hmac
import json
import os
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from email.utils import formatdate
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from conformance.build import TARGETS, binary, build
from tests.support.certs import CertFiles
from tests.support.datastore import BUILD_DIR
from tests.support.ports import free_ports
from tests.support.process import accepts, serving
from tests.support.waiting import wait_until

BUCKET = "backups"
S3_ID, S3_SECRET = "test-id", "test-secret-0123456789"
_S3_ADMIN_ID = "test-admin"
READY_SECONDS_MAX = 60.0
INSTALL_SECONDS_MAX = 900
"""npm installs 190 MB of many small packages."""

_SEAWEED_PARTS = ("master", "volume", "filer")

AZURE_ACCOUNT = "devstoreaccount1"
AZURE_KEY = (
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw=="
)
"""Azurite's default account, from its manual."""

HERE = Path(__file__).resolve().parent
AZURITE = BUILD_DIR / "azurite"
CONDA = BUILD_DIR / "object-stores"
CONDA_PACKAGES = ("seaweedfs=4.18", "rclone=1.73.3", "garage=2.2.0")


@dataclass(frozen=True, slots=True)
class Kind:
    """One program, and how to reach it."""

    name: str
    scheme: str
    command: Callable[[int, Path], list[str]]
    make_bucket: Callable[[int], None]
    variables: Callable[[int, Path], Mapping[str, str]]
    """The variables that an operator sets for a server on a port."""


@dataclass(frozen=True, slots=True)
class ObjectServer:
    """A running server."""

    kind: Kind
    port: int
    directory: Path

    @property
    def url(self) -> str:
        return f"{self.kind.scheme}://{BUCKET}"

    def variables(self, port: int | None = None) -> Mapping[str, str]:
        """The variables for the server's own port, or for a relay's."""
        return self.kind.variables(port or self.port, self.directory)


@contextmanager
def running(kind: Kind, directory: Path) -> Iterator[ObjectServer]:
    """Run a server with a bucket inside the block."""
    [port] = free_ports(1)
    directory.mkdir(parents=True, exist_ok=True)
    log = directory / f"{kind.name}.log"
    command = kind.command(port, directory)
    with serving(command, log, lambda: accepts(port), READY_SECONDS_MAX, cwd=directory):
        kind.make_bucket(port)
        yield ObjectServer(kind, port, directory)


def _request(
    method: str,
    url: str,
    data: bytes = b"",
    context: ssl.SSLContext | None = None,
    **headers: str,
) -> None:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    request = urllib.request.Request(url, data or None, named, method=method)
    urllib.request.urlopen(request, timeout=10, context=context).close()


def _install_once(directory: Path, command: list[str], inputs: Mapping[str, str]) -> None:
    """Run an installer beside its input files; once, even if several workers ask."""
    directory.mkdir(parents=True, exist_ok=True)
    stamp, wanted = directory / ".installed", "".join(inputs.values())
    with (directory / ".lock").open("w") as handle:
        fcntl.flock(handle, fcntl.LOCK_EX)
        if stamp.exists() and stamp.read_text() == wanted:
            return
        for name, text in inputs.items():
            (directory / name).write_text(text)
        done = subprocess.run(
            command,
            cwd=directory,
            capture_output=True,
            text=True,
            timeout=INSTALL_SECONDS_MAX,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        stamp.write_text(wanted)


# -- S3


def _s3(port: int, _: Path) -> Mapping[str, str]:
    return {
        "AWS_ACCESS_KEY_ID": S3_ID,
        "AWS_SECRET_ACCESS_KEY": S3_SECRET,
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
    }


def _gofakes3(port: int, _: Path) -> list[str]:
    build(TARGETS["gofakes3"])
    return [str(binary("gofakes3")), "-host", f"127.0.0.1:{port}", "-backend", "memory", "-quiet"]


def _moto(port: int, _: Path) -> list[str]:
    return [str(Path(sys.executable).with_name("moto_server")), "-H", "127.0.0.1", "-p", str(port)]


def moto_with_tls(certs: CertFiles) -> Kind:
    """moto with TLS, by a private CA."""

    def command(port: int, directory: Path) -> list[str]:
        tls = ["-c", str(certs.server_cert), "-k", str(certs.server_key)]
        return [*_moto(port, directory), *tls]

    def make_bucket(port: int) -> None:
        known = ssl.create_default_context(cafile=certs.ca_cert)
        _request("PUT", f"https://127.0.0.1:{port}/{BUCKET}", context=known)

    def variables(port: int, directory: Path) -> Mapping[str, str]:
        return {**_s3(port, directory), "AWS_ENDPOINT_URL": f"https://127.0.0.1:{port}"}

    return Kind("moto-tls", "s3", command, make_bucket, variables)


def _make_s3_bucket(port: int) -> None:
    _request("PUT", f"http://127.0.0.1:{port}/{BUCKET}")


def s3_admin(port: int) -> Any:
    """Amazon's client, which signs its requests."""
    return boto3.client(
        "s3",
        endpoint_url=f"http://127.0.0.1:{port}",
        aws_access_key_id=_S3_ADMIN_ID,
        aws_secret_access_key=S3_SECRET,
        region_name="us-east-1",
        config=Config(defaults_mode="legacy"),
    )


def _make_signed_s3_bucket(port: int) -> None:
    """SeaweedFS listens before it can store files, and stalls for up to 15 s after the first."""
    client = s3_admin(port)
    client.create_bucket(Bucket=BUCKET)
    for _ in range(2):
        wait_until(
            lambda: client.put_object(Bucket=BUCKET, Key="ready", Body=b"ready"),
            READY_SECONDS_MAX,
            ignoring=ClientError,
        )


def _rclone(port: int, directory: Path) -> list[str]:
    (directory / "buckets").mkdir()
    return [
        *(conda_program("rclone"), "serve", "s3", str(directory / "buckets")),
        *(f"--auth-key={key},{S3_SECRET}" for key in (S3_ID, _S3_ADMIN_ID)),
        *(
            f"--addr=127.0.0.1:{port}",
            f"--config={os.devnull}",
            f"--cache-dir={directory / 'cache'}",
        ),
    ]


def _seaweedfs(port: int, directory: Path) -> list[str]:
    """kvshim is no admin here, since SeaweedFS creates a missing bucket for one."""
    identities = [
        {"name": key, "credentials": [{"accessKey": key, "secretKey": S3_SECRET}], "actions": may}
        for key, may in ((_S3_ADMIN_ID, ["Admin"]), (S3_ID, ["Read", "Write", "List"]))
    ]
    (directory / "s3.json").write_text(json.dumps({"identities": identities}))
    listeners = ["s3.port.grpc"]
    listeners += [f"{part}.{kind}" for part in _SEAWEED_PARTS for kind in ("port", "port.grpc")]
    ports = zip(listeners, free_ports(len(listeners)), strict=True)
    return [
        *(conda_program("weed"), "-logtostderr", "server", f"-dir={directory}", "-ip=127.0.0.1"),
        *("-s3", "-s3.config=s3.json", f"-s3.port={port}", "-s3.port.iceberg=0"),
        *(f"-{listener}={number}" for listener, number in ports),
        *("-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-master.telemetry=false"),
        *("-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.preStopSeconds=0"),
    ]


def conda_program(name: str) -> str:
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    command = ["micromamba", "create", "--yes", "--prefix", str(CONDA / "env")]
    command += ["--override-channels", "--channel", "conda-forge", *CONDA_PACKAGES]
    _install_once(CONDA, command, {"packages.txt": "\n".join(CONDA_PACKAGES)})
    return str(CONDA / "env" / "bin" / name)


# -- Azure


def _azurite(port: int, _: Path) -> list[str]:
    install_azurite()
    program = AZURITE / "node_modules" / "azurite" / "dist" / "src" / "blob" / "main.js"
    options = ["--blobHost", "127.0.0.1", "--blobPort", str(port), "--inMemoryPersistence"]
    return ["node", str(program), *options, "--skipApiVersionCheck", "--disableTelemetry"]


def install_azurite() -> None:
    """Install Azurite by npm, as package-lock.json says."""
    if shutil.which("npm") is None:
        raise AssertionError("no `npm` in PATH; azurite needs Node 26")
    inputs = {name: (HERE / name).read_text() for name in ("package.json", "package-lock.json")}
    _install_once(AZURITE, ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], inputs)


def _azure(port: int, _: Path) -> Mapping[str, str]:
    return {
        "AZURE_STORAGE_ACCOUNT": AZURE_ACCOUNT,
        "AZURE_STORAGE_KEY": AZURE_KEY,
        "AZURE_STORAGE_ENDPOINT": f"http://127.0.0.1:{port}/{AZURE_ACCOUNT}",
    }


def _make_azure_container(port: int) -> None:
    """Create a container. The account's key signs the request ("Authorize with Shared Key")."""
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2021-12-02"}
    path = f"/{AZURE_ACCOUNT}/{BUCKET}"
    signed = ["PUT", *[""] * 11, *(f"{name}:{value}" for name, value in headers.items())]
    text = "\n".join([*signed, f"/{AZURE_ACCOUNT}{path}", "restype:container"])
    digest = hmac.digest(base64.b64decode(AZURE_KEY), text.encode(), "sha256")
    signature = f"SharedKey {AZURE_ACCOUNT}:{base64.b64encode(digest).decode()}"
    url = f"http://127.0.0.1:{port}{path}?restype=container"
    _request("PUT", url, Authorization=signature, **headers)


GOFAKES3 = Kind("gofakes3", "s3", _gofakes3, _make_s3_bucket, _s3)
MOTO = Kind("moto", "s3", _moto, _make_s3_bucket, _s3)
AZURITE_KIND = Kind("azurite", "az", _azurite, _make_azure_container, _azure)

RCLONE = Kind("rclone", "s3", _rclone, _make_signed_s3_bucket, _s3)
SEAWEEDFS = Kind("seaweedfs", "s3", _seaweedfs, _make_signed_s3_bucket, _s3)

KINDS = {kind.name: kind for kind in (GOFAKES3, MOTO, AZURITE_KIND, RCLONE, SEAWEEDFS)}

NIGHTLY = pytest.mark.nightly(part="conformance")
EACH_KIND = [
    pytest.param(name, marks=[NIGHTLY] if kind in (RCLONE, SEAWEEDFS) else [])
    for name, kind in KINDS.items()
]

CLOUD_PREFIXES = ("AWS_", "GOOGLE_", "AZURE_")


def cloud_variables(environ: Mapping[str, str] = os.environ) -> list[str]:
    """Names of variables that configure object stores and credentials."""
    return [name for name in environ if name.startswith(CLOUD_PREFIXES)]


if __name__ == "__main__":  # `make programs`: the download takes longer than a test may
    install_azurite()
