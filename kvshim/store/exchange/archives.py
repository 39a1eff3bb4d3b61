"""Reads compressed files: K3s and backup scripts keep snapshots as .zip, .gz or .tar.gz.

The first bytes of a file determine its kind, not its name. An archive with several files is
refused, since only the operator knows which of them to import.
"""

import bz2
import gzip
import io
import lzma
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from kvshim.base.errors import StorageError
from kvshim.base.files import create_private
from kvshim.store.backend.disk_reserve import disk_usage, require_space
from kvshim.store.exchange.buckets import InvalidEtcdFile


class Content(Protocol):
    """A stream that is read in pieces."""

    def read(self, size: int = -1, /) -> bytes: ...


_ZIP: Final = b"PK\x03\x04"
_ZIP_METHODS: Final = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
"""With other methods, `zipfile` does not limit the memory that one read takes."""

_ZSTD: Final = b"\x28\xb5\x2f\xfd"
_STREAMS: Final[Mapping[bytes, Callable[[Path], io.BufferedIOBase]]] = {
    b"\x1f\x8b": gzip.GzipFile,
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ\x00": lzma.LZMAFile,
}
_TAR_MARK: Final = slice(257, 262)
_HEAD_BYTES: Final = 512
_TAR_HEADERS_BYTES_MAX: Final = 4 << 20
_CHUNK_BYTES: Final = 1 << 20
_DAMAGED: Final = (
    EOFError, OSError, zlib.error, lzma.LZMAError, zipfile.BadZipFile, tarfile.TarError,
    RecursionError,  # from a chain of tar's extended headers
)  # fmt: skip


def is_archive(path: Path) -> bool:
    """True for an archive or compressed file.

    Raises `InvalidEtcdFile` for an unsupported compression.
    """
    head = _head(path)
    if head.startswith(_ZSTD):
        raise InvalidEtcdFile(
            f"{path} is compressed with zstd: decompress it with unzstd, and pass the resulting "
            "file"
        )
    return head.startswith((_ZIP, *_STREAMS)) or _is_tar(head)


def unpack(path: Path, target: Path) -> None:
    """Write the one file that `path` contains.

    Raises `InvalidEtcdFile`, and `StorageError` or `OSError` for the target.
    """
    with create_private(target) as file:
        for chunk in _chunks(path, target.parent):
            file.write(chunk)


def require_space_to_unpack(path: Path, stream: io.BufferedIOBase | BinaryIO, folder: Path) -> None:
    """Raise `StorageError` unless the decompressed `stream` fits into the folder.

    These formats do not record a reliable size. So the stream is measured, without writing it, but
    no further than the free space.
    """
    free = disk_usage(folder).free
    if stream.seek(free + 1) > free:
        raise StorageError(
            f"{path} unpacks to more than the {free >> 20} MiB that are available in {folder}:"
            " check that it is the right file, and free up space"
        )
    stream.seek(0)


def _chunks(path: Path, folder: Path) -> Iterator[bytes]:
    try:
        with _content(path, folder) as content:
            while chunk := content.read(_CHUNK_BYTES):
                yield chunk
    except NotImplementedError:
        raise InvalidEtcdFile(
            f"{path} uses an unsupported compression method: extract it, and pass the resulting "
            "file"
        ) from None
    except _DAMAGED as error:
        if isinstance(error, OSError) and error.errno is not None:  # not from a decompressor
            raise InvalidEtcdFile(f"cannot read {path}: {error.strerror}") from error
        raise InvalidEtcdFile(f"{path} is damaged or incomplete: {error}") from None


@contextmanager
def _content(path: Path, folder: Path) -> Iterator[Content]:
    head = _head(path)
    if head.startswith(_ZIP):
        with _in_zip(path, folder) as content:
            yield content
        return
    opener = next((op for mark, op in _STREAMS.items() if head.startswith(mark)), None)
    with opener(path) if opener else path.open("rb") as stream:
        head = stream.read(_HEAD_BYTES)
        stream.seek(0)
        if _is_tar(head):
            with _in_tar(path, _TarStream(path, stream), folder) as content:
                yield content
        else:
            require_space_to_unpack(path, stream, folder)
            yield stream


@contextmanager
def _in_zip(path: Path, folder: Path) -> Iterator[Content]:
    with zipfile.ZipFile(path) as archive:
        files = [info for info in archive.infolist() if not info.is_dir()]
        _refuse_several(path, len(files))
        if files[0].flag_bits & 1:
            raise InvalidEtcdFile(f"{path} is encrypted: extract it, and pass the resulting file")
        if files[0].compress_type not in _ZIP_METHODS:
            raise NotImplementedError  # as `zipfile` does for a method that it lacks
        require_space(folder, files[0].file_size, spare=0)
        with archive.open(files[0]) as content:
            yield content


class _TarStream(io.BufferedIOBase):
    """Limits what `tarfile` reads for its list: it keeps all headers in memory, of any size."""

    def __init__(self, path: Path, stream: io.BufferedIOBase) -> None:
        self._path, self._stream = path, stream
        self._bytes_left = _TAR_HEADERS_BYTES_MAX
        self.is_listed = False

    def read(self, size: int | None = -1, /) -> bytes:
        if not self.is_listed:
            if size is None or not 0 <= size <= self._bytes_left:
                raise InvalidEtcdFile(
                    f"{self._path} has too many or too large headers: extract it, and pass the file"
                    " to import"
                )
            self._bytes_left -= size
        return self._stream.read(size)

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        return self._stream.seek(offset, whence)


@contextmanager
def _in_tar(path: Path, stream: _TarStream, folder: Path) -> Iterator[Content]:
    with tarfile.open(fileobj=stream, mode="r:") as archive:
        files = []
        for info in filter(tarfile.TarInfo.isfile, archive):
            require_space(folder, info.size, spare=0)  # before the listing reads through it
            files.append(info)
        stream.is_listed = True
        _refuse_several(path, len(files))
        content = archive.extractfile(files[0])
        assert content is not None
        with content:
            yield content


def _refuse_several(path: Path, count: int) -> None:
    if count != 1:
        raise InvalidEtcdFile(
            f"{path} contains {count or 'no'} files: extract it, and pass the file to import"
        )


def _is_tar(head: bytes) -> bool:
    return head[_TAR_MARK] == b"ustar"


def _head(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(_HEAD_BYTES)
    except OSError:  # for a directory or a missing file, the caller's own read reports the error
        return b""
