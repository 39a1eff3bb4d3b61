"""Frames pass in both directions between this version and zstandard, which 0.8.0 uses."""

import io
import random
from functools import partial
from itertools import batched

import pytest
import zstandard

from kvshim.backup.layout.zstd_frames import (
    CompressingReader,
    StreamDecompressor,
    compress_frame,
    decompress_frame,
)
from raft.transport.compression import packed, unpacked

CONTENTS = {
    "empty": b"",
    "short": b"value",
    "one piece": bytes(128 << 10),
    "repetitive": bytes(5 << 20),
    "random": random.Random(1).randbytes(400_000),
}
each_content = pytest.mark.parametrize("content", CONTENTS.values(), ids=CONTENTS)


@each_content
@pytest.mark.parametrize("with_checksum", [False, True])
def test_frame_passes_in_both_directions(content: bytes, with_checksum: bool):
    ours = compress_frame(content, with_checksum=with_checksum)
    header = zstandard.get_frame_parameters(ours)
    assert (header.content_size, header.has_checksum) == (len(content), with_checksum)
    assert zstandard.ZstdDecompressor().decompress(ours) == content
    theirs = zstandard.ZstdCompressor(write_checksum=with_checksum).compress(content)
    assert decompress_frame(theirs) == content


@each_content
def test_stream_passes_in_both_directions(content: bytes):
    reader, restored = CompressingReader(io.BytesIO(content), 3), io.BytesIO()
    writer = zstandard.ZstdDecompressor().stream_writer(restored)
    for piece in iter(partial(reader.read, 1000), b""):
        assert len(piece) <= 1000
        writer.write(piece)
    assert restored.getvalue() == content

    theirs = zstandard.ZstdCompressor().stream_reader(io.BytesIO(content)).read()
    stream, arriving = StreamDecompressor(), batched(theirs * 2, 5000, strict=False)
    pieces = [piece for data in arriving for piece in stream.pieces(bytes(data))]
    assert b"".join(pieces) == content * 2
    assert max(map(len, pieces)) <= 128 << 10


def test_snapshot_chunk_passes_in_both_directions():
    content = CONTENTS["repetitive"]
    assert zstandard.ZstdDecompressor().decompress(packed(content)) == content
    assert unpacked(zstandard.compress(content), len(content)) == content
    assert unpacked(zstandard.compress(content), len(content) - 1) is None


def test_damaged_frames_are_refused():
    frame = compress_frame(bytes(100), with_checksum=True)
    assert frame[5] == 100  # its stated size
    damaged = [
        *(frame[:length] for length in range(len(frame))),
        frame[:-1] + bytes([frame[-1] ^ 1]),
        *(frame[:5] + bytes([size]) + frame[6:] for size in (99, 101)),
        zstandard.ZstdCompressor(write_content_size=False).compress(bytes(100)),
        bytes.fromhex("28b52ffde0") + (1 << 63).to_bytes(8, "little") + bytes.fromhex("010000"),
    ]
    for data in damaged:
        with pytest.raises(ValueError, match=r"(?i)frame|data|too large"):
            decompress_frame(data)
        assert unpacked(data, 1000) is None


def test_stream_with_other_bytes_after_its_end_is_refused():
    with pytest.raises(ValueError, match="Unknown frame descriptor"):
        list(StreamDecompressor().pieces(compress_frame(b"value") + b"something else"))
