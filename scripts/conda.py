"""Fetches conda-forge's optimised Python: the packages that `requirements/python.txt` locks.

    python -m scripts.conda amd64 build/python/amd64

The Makefile calls this script, also to get a Python on a machine that has none new enough. So it
must run on Python 3.10, and imports nothing of ours. It runs none of the fetched programs.
"""

import asyncio
import hashlib
import json
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from rattler import BuildString, Channel, Client, GenericVirtualPackage, PackageName, Version, solve
from rattler.package_streaming import download_to_path, extract

ROOT: Final = Path(__file__).resolve().parent.parent
LOCK_FILE: Final = ROOT / "requirements/python.txt"
CHANNEL: Final = "conda-forge"
PLATFORMS: Final = {"amd64": "linux-64", "arm64": "linux-aarch64"}

PREFIX: Final = b"/usr"
"""Replaces the folder in which conda-forge built a package, and which its files name.

Python then finds the system's time zones. OpenSSL looks for a configuration in /usr/ssl, where
only root can put one; the system's own is for another build of OpenSSL.
"""

RECORDS: Final = "packages"
"""The folder with each package's metadata and licences."""


async def resolve(python: str, glibc: str) -> str:
    """The lock file's text: the newest packages for this Python, with their SHA-256."""
    with_gil = f"python {python}.* *_cp{python.replace('.', '')}"
    system = [GenericVirtualPackage(PackageName("__glibc"), Version(glibc), BuildString("0"))]
    lines = ["# conda-forge's Python for each architecture. Written by `make lock`."]
    for architecture, platform in PLATFORMS.items():
        records = await solve(
            [CHANNEL], [with_gil], platforms=[platform, "noarch"], virtual_packages=system
        )
        lines += sorted(
            f"{architecture} {record.subdir}/{record.file_name} {record.sha256.hex()}"
            for record in records
        )
    return "\n".join([*lines, ""])


def fetch(architecture: str, folder: Path) -> None:
    """Unpack the locked packages into `folder`, which appears complete or not at all."""
    rows = [line.split() for line in LOCK_FILE.read_text().splitlines()]
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as draft:
        merged = Path(draft, "merged")
        (merged / RECORDS).mkdir(parents=True)
        for _, name, digest in (row for row in rows if row[0] == architecture):
            unpacked = Path(draft, name)
            extract(download(name, digest, Path(draft)), unpacked)
            relocate(unpacked)
            (unpacked / "info").rename(merged / RECORDS / unpacked.name)
            shutil.copytree(unpacked, merged, symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(folder, ignore_errors=True)
        merged.rename(folder)


def download(name: str, digest: str, folder: Path) -> Path:
    """Raises `SystemExit` unless the package arrives, and has this SHA-256."""
    url, file = f"{Channel(CHANNEL).base_url}{name}", folder / Path(name).name
    try:
        asyncio.run(download_to_path(Client(), url, file))
    except Exception as error:
        raise SystemExit(f"cannot fetch {url}: {error}") from None
    if hashlib.sha256(file.read_bytes()).hexdigest() != digest:
        raise SystemExit(f"cannot fetch {url}: its SHA-256 is not that in {LOCK_FILE.name}")
    return file


def relocate(package: Path) -> None:
    """Put `PREFIX` into the files that the package's metadata lists, as conda does."""
    for entry in json.loads((package / "info/paths.json").read_bytes())["paths"]:
        if "prefix_placeholder" in entry:
            file, built_in = package / entry["_path"], entry["prefix_placeholder"].encode()
            if entry["file_mode"] == "binary":
                file.write_bytes(_replace_in_strings(file.read_bytes(), built_in))
            else:
                file.write_bytes(file.read_bytes().replace(built_in, PREFIX))


def _replace_in_strings(binary: bytes, built_in: bytes) -> bytes:
    """Replace the folder in C strings, and pad them so that nothing else moves."""
    return re.sub(
        re.escape(built_in) + rb"[^\0]*",
        lambda found: found[0].replace(built_in, PREFIX).ljust(len(found[0]), b"\0"),
        binary,
    )


def main(architecture: str, folder: str) -> None:
    if sys.platform != "linux" or architecture not in PLATFORMS:
        python = (ROOT / ".python-version").read_text().strip()
        raise SystemExit(
            f"cannot fetch Python for {sys.platform}/{architecture}: packages are built on Linux,"
            f" for {' and '.join(PLATFORMS)}. Elsewhere install Python {python}, and use pip."
        )
    print(f"{architecture}: fetching Python from {CHANNEL}", flush=True)
    fetch(architecture, Path(folder).absolute())


if __name__ == "__main__":
    main(*sys.argv[1:])
