"""The checksum of an index covers all of it."""

import io
import random

import pytest

from kvshim.backup.layout.index_format import CREATED, IndexWriter, is_intact

pytestmark = pytest.mark.tiny_limits


def test_index_is_intact_until_any_byte_changes(seed):
    file, fresh = io.BytesIO(), random.Random(seed).randbytes
    writer = IndexWriter(file.write, first_revision=1)
    for number in range(1, 6):
        writer.add(number, b"key%d" % number, CREATED, b"", fresh(400))
    writer.finish(last_revision=5)
    data = file.getvalue()

    assert is_intact(file, 0, len(data))
    for at in range(len(data)):
        changed = data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
        assert not is_intact(io.BytesIO(changed), 0, len(data)), at
