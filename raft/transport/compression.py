"""Compression of snapshot chunks. Any thread.

Zstandard at its lowest level is faster than TLS and the disk. The library is loaded with the first
snapshot: most nodes never send one.
"""

from typing import Final

_LEVEL: Final = 1


def packed(data: bytes) -> bytes | None:
    """A Zstandard frame that states its content's size; None if it is no smaller than the data."""
    from zstandard import ZstdCompressor

    frame = ZstdCompressor(level=_LEVEL).compress(data)
    return frame if len(frame) < len(data) else None


def unpacked(frame: bytes, bytes_max: int) -> bytes | None:
    """The content of a frame; None for an invalid one, and for more than `bytes_max`."""
    from zstandard import ZstdDecompressor, ZstdError, get_frame_parameters

    try:
        if get_frame_parameters(frame).content_size > bytes_max:
            return None
        return ZstdDecompressor().decompress(frame)
    except ZstdError:
        return None
