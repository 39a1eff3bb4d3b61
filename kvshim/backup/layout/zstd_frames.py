"""Zstandard for the files of a backup. Any thread.

A frame that is read at once states its size, which limits what it can expand to. Earlier releases
refuse such a frame without a size. The library is loaded with the first backup.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, BinaryIO, Final

from kvshim.base.lazy import LazyModule

if TYPE_CHECKING:
    from compression import zstd
else:
    zstd = LazyModule("compression.zstd")

_LEVEL: Final = 3
_PIECE_BYTES: Final = 128 << 10


def compress_frame(data: bytes | bytearray, *, with_checksum: bool = False) -> bytes:
    """One frame that states its size."""
    names = zstd.CompressionParameter
    options = {names.compression_level: _LEVEL, names.checksum_flag: with_checksum}
    return zstd.compress(data, options={int(name): value for name, value in options.items()})


def decompress_frame(data: bytes) -> bytes:
    """The content of the frame with which `data` begins. Raises `ValueError`."""
    try:
        if (size := zstd.get_frame_info(data).decompressed_size) is None:
            raise ValueError("the frame does not state its size")
        decompressor = zstd.ZstdDecompressor()
        content = decompressor.decompress(data, size + 1)
    except (zstd.ZstdError, OverflowError) as error:
        raise ValueError(str(error)) from None
    if not decompressor.eof:
        raise ValueError("the frame does not end after its stated size")
    return content


class CompressingReader:
    """A file whose content is one frame of all that `source` has."""

    def __init__(self, source: BinaryIO, level: int) -> None:
        self._source = source
        self._compressor = zstd.ZstdCompressor(level)
        self._ready = bytearray()
        self._has_ended = False

    def read(self, size: int) -> bytes:
        """At most `size` bytes, and none only at the end."""
        while not self._ready and not self._has_ended:
            piece = self._source.read(_PIECE_BYTES)
            self._has_ended = not piece
            self._ready += self._compressor.compress(piece) if piece else self._compressor.flush()
        taken = bytes(self._ready[:size])
        del self._ready[:size]
        return taken


class StreamDecompressor:
    """Decompresses a series of frames as it arrives. The caller must notice a missing end."""

    def __init__(self) -> None:
        self._frame = zstd.ZstdDecompressor()

    def pieces(self, data: bytes) -> Iterator[bytes]:
        """The content of the next bytes, in pieces of a limited size. Raises `ValueError`."""
        while data or not self._frame.needs_input:
            try:
                piece, data = self._frame.decompress(data, _PIECE_BYTES), b""
            except zstd.ZstdError as error:
                raise ValueError(str(error)) from None
            if self._frame.eof:
                data, self._frame = self._frame.unused_data, zstd.ZstdDecompressor()
            yield piece
