"""Compression of snapshot chunks. Any thread.

Zstandard at its lowest level is faster than TLS and the disk. The library is loaded with the first
snapshot: most nodes never send one.
"""

from typing import Final

_LEVEL: Final = 1


def packed(data: bytes) -> bytes | None:
    """A Zstandard frame that states its content's size; None if it is no smaller than the data."""
    from compression import zstd

    frame = zstd.compress(data, _LEVEL)
    return frame if len(frame) < len(data) else None


def unpacked(frame: bytes, bytes_max: int) -> bytes | None:
    """The content of a frame; None for an invalid one, and for more than `bytes_max`."""
    from compression import zstd

    try:
        size = zstd.get_frame_info(frame).decompressed_size
        if size is None or size > bytes_max:
            return None
        decompressor = zstd.ZstdDecompressor()
        content = decompressor.decompress(frame, size + 1)
    except zstd.ZstdError:
        return None
    return content if decompressor.eof else None
