"""Converts the result of `microk8s dbctl backup` to kine's SQLite file.

It is a .tar.gz of one folder with `0.key`, `0.data`, `1.key` and so on, in any order. Nothing is
extracted: of a path in the archive, only the number is used.
"""

import gzip
import os
import re
import tarfile
import zlib
from collections.abc import Callable, Generator
from contextlib import closing
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.base.text import printable
from kvshim.store.backend.kine_scratch import KineWriter
from kvshim.store.exchange.archives import require_space_to_unpack
from kvshim.store.exchange.dqlite.directory import unreadable
from kvshim.store.exchange.dqlite.encoding import CHUNK_BYTES, DqliteDamage
from raft.paths import exists, is_dir, is_file

NO_REVISIONS: Final = (
    "A dbctl backup has no revisions, history or leases. Keys have new revisions, and events and"
    " masterleases have new leases."
)

_LEASE_SECONDS: Final = {b"/registry/events/": 3660, b"/registry/masterleases/": 15}
"""What kube-apiserver asks for by default. Without a lease, these keys would never expire."""
_NAME: Final = re.compile(r"(.*/)?(0|[1-9][0-9]{0,11})\.(key|data)")
_GZIP: Final = b"\x1f\x8b"
_FILE_BYTES_MAX: Final = 32 << 20
"""Ten times the largest request that kube-apiserver accepts."""
_EXTENDED_HEADERS: Final = (tarfile.XHDTYPE, tarfile.XGLTYPE)
_DAMAGED: Final = (DqliteDamage, EOFError, zlib.error, gzip.BadGzipFile, tarfile.TarError)

_Advance = Callable[[float, float], None]
_Files = Generator[tuple[str, bytes]]


def is_dbctl_backup(path: Path) -> bool:
    """True for such an archive, or the folder in it. Never raises."""
    try:
        if not is_file(path):
            return exists(path / "0.key") or exists(path / "0.data")
        with closing(_in_archive(path, lambda *_: None)) as files:
            name, _ = next(files, ("", b""))
    except (OSError, *_DAMAGED):
        return False
    return _NAME.fullmatch(name) is not None


def convert_backup(path: Path, target: Path, advance: _Advance = lambda *_: None) -> None:
    """Write the keys to `target`, with made-up revisions.

    Raises `KvshimError`, and `OSError` for the target.
    """
    files = _in_folder(path, advance) if is_dir(path) else _in_archive(path, advance, target.parent)
    with KineWriter.create(target) as kine, closing(files):
        try:
            _convert(files, kine)
        except _DAMAGED as error:
            raise KvshimError(
                f"{path} is not an intact dbctl backup ({printable(str(error))}): copy it again,"
                " or use another backup"
            ) from None
        except OSError as error:
            raise unreadable(path, error) from error


def _convert(files: _Files, kine: KineWriter) -> None:
    folders = set()
    for name, content in files:
        if not (found := _NAME.fullmatch(name)):
            raise DqliteDamage(f"unexpected file {name}")
        folder, number, part = found.groups()
        folders.add(folder)
        if len(folders) > 1:
            raise DqliteDamage("it has several folders")
        if not content and part == "key":
            raise DqliteDamage(f"{name} is empty")
        if part == "data":
            is_new = kine.add_value(int(number), content)
        else:
            leases = (ttl for prefix, ttl in _LEASE_SECONDS.items() if content.startswith(prefix))
            is_new = kine.add_key(int(number), content, next(leases, 0))
        if not is_new:
            raise DqliteDamage(f"{name} is a duplicate")
    if (missing := kine.first_incomplete()) is not None:
        raise DqliteDamage(f"{missing}.key or {missing}.data is missing")


def _in_folder(folder: Path, advance: _Advance) -> _Files:
    with os.scandir(folder) as entries:
        total = sum(1 for _ in entries)
    with os.scandir(folder) as entries:
        for done, entry in enumerate(entries):
            if not entry.is_file(follow_symlinks=False) or entry.stat().st_size > _FILE_BYTES_MAX:
                raise DqliteDamage(f"unexpected file {entry.name}")
            yield entry.name, Path(entry).read_bytes()
            advance(done + 1, total)


def _in_archive(path: Path, advance: _Advance, into: Path | None = None) -> _Files:
    """`TarFile` would keep all headers, trust their lengths, and take a bad one for the end."""
    total = path.stat().st_size
    with path.open("rb") as file:
        stream = gzip.GzipFile(fileobj=file) if file.peek(2).startswith(_GZIP) else file
        if into is not None and stream is not file:
            require_space_to_unpack(path, stream, into)
        while (block := stream.read(tarfile.BLOCKSIZE)) != bytes(tarfile.BLOCKSIZE):
            header = tarfile.TarInfo.frombuf(block, "utf-8", "replace")
            if not 0 <= header.size <= _FILE_BYTES_MAX:
                raise DqliteDamage(f"{header.name} is too large")
            content = stream.read(header.size)
            stream.read(-header.size % tarfile.BLOCKSIZE)
            if header.type == tarfile.REGTYPE:
                yield header.name, content
            elif not header.isdir() and header.type not in _EXTENDED_HEADERS:
                raise DqliteDamage(f"unexpected file {header.name}")
            advance(file.tell(), total)
        while rest := stream.read(CHUNK_BYTES):  # gzip verifies its checksum at the end
            if rest.strip(b"\0"):
                raise DqliteDamage("it has data after its end")
