"""The reader returns what the writer wrote, and trusts nothing in a damaged file."""

import struct
from contextlib import suppress
from io import BytesIO
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.store.bbolt.layout import BRANCH_PAGE, PAGE, BadBboltFile, Meta
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.bbolt.writer import PAGE_SIZE, BboltWriter
from tests.support.messages import pattern, wording

Buckets = dict[bytes, dict[bytes, bytes]]


def written(buckets: Buckets) -> bytes:
    file = BytesIO()
    writer = BboltWriter(file)
    for name, pairs in sorted(buckets.items()):
        writer.begin(name)
        items = sorted(pairs.items())
        # The number of calls to `add` makes no difference.
        writer.add(items[: len(items) // 2])
        writer.add(items[len(items) // 2 :])
    length = writer.finish()
    data = file.getvalue()
    assert len(data) == length
    return data


def read(path: Path) -> Buckets:
    with BboltFile.open(path) as file:
        names = file.names()
        assert names == sorted(names)
        return {name: dict(file.bucket(name)) for name in names}


def branches(data: bytes) -> list[int]:
    """The number of children of each branch page."""
    found = []
    page_id = 2
    while page_id * PAGE_SIZE < len(data):
        own_id, kind, count, overflow = PAGE.unpack_from(data, page_id * PAGE_SIZE)
        assert own_id == page_id
        if kind == BRANCH_PAGE:
            found.append(count)
        page_id += 1 + overflow
    return found


keys = st.binary(min_size=1, max_size=40) | st.integers(1, 3000).map(lambda size: b"k" * size)
values = st.binary(max_size=60) | st.integers(0, 20_000).map(lambda size: b"v" * size)
buckets_ = st.dictionaries(
    st.binary(min_size=1, max_size=20), st.dictionaries(keys, values, max_size=40), max_size=4
)


@pytest.mark.long
@given(buckets_)
def test_bbolt_reader_returns_what_writer_wrote(
    tmp_path_factory: pytest.TempPathFactory, buckets: Buckets
):
    path = tmp_path_factory.mktemp("bbolt") / "db"
    path.write_bytes(written(buckets))
    assert read(path) == buckets


@pytest.mark.long
@given(st.integers(0, 1500), st.sampled_from([1, 17, 900, 2100]))
def test_bbolt_branch_has_at_least_two_children(count: int, key_bytes: int):
    pairs = {number.to_bytes(4) + b"k" * key_bytes: b"v" * 1000 for number in range(count)}
    assert all(children >= 2 for children in branches(written({b"key": pairs})))


@pytest.mark.long
def test_bbolt_tree_with_many_levels(tmp_path: Path):
    pairs = {struct.pack(">QQ", number, number): b"v" * 30 for number in range(60_000)}
    data = written({b"key": pairs, b"lease": {}})
    assert len(branches(data)) > 3
    path = tmp_path / "db"
    path.write_bytes(data)
    assert read(path) == {b"key": pairs, b"lease": {}}
    with BboltFile.open(path) as file:
        assert [key for key, _ in file.bucket(b"key")] == sorted(pairs)
        assert file.pages_read <= file.pages == len(data) // PAGE_SIZE


@pytest.mark.parametrize("bad", [b"a", b"b", b""])
def test_bbolt_writer_refuses_keys_out_of_order(bad: bytes):
    writer = BboltWriter(BytesIO())
    writer.begin(b"key")
    writer.add([(b"b", b"1")])
    with pytest.raises(ValueError, match=pattern(wording("bbolt.keys_out_of_order"))):
        writer.add([(bad, b"2")])


def test_bbolt_reader_reads_inline_bucket(tmp_path: Path):
    """bbolt stores a bucket of up to a quarter page in its parent's page."""
    leaf = bytearray(written({b"key": {b"a": b"1", b"b": b"22"}})[2 * PAGE_SIZE :][:PAGE_SIZE])
    used = 16 + 2 * 16 + len(b"a1b22")
    inside = struct.pack("<QQ", 0, 0) + bytes(8) + leaf[8:used]
    data = bytearray(written({b"key": {}}))
    root = _page_of_root(data)
    element = struct.pack("<IIII", 1, 16, 3, len(inside))
    page = PAGE.pack(root, 2, 1, 0) + element + b"key" + inside
    data[root * PAGE_SIZE : root * PAGE_SIZE + len(page)] = page
    path = tmp_path / "db"
    path.write_bytes(data)
    assert read(path) == {b"key": {b"a": b"1", b"b": b"22"}}


def test_bbolt_reader_uses_newer_valid_meta_page(tmp_path: Path):
    path = tmp_path / "db"
    data = bytearray(written({b"key": {b"a": b"1"}}))
    older = Meta(PAGE_SIZE, 10**6, 4, 1).page(1)
    data[PAGE_SIZE : PAGE_SIZE + len(older)] = older
    path.write_bytes(data)
    assert read(path) == {b"key": {b"a": b"1"}}

    data = bytearray(written({b"key": {b"a": b"1"}}))
    data[30] ^= 1
    path.write_bytes(data)
    assert read(path) == {b"key": {b"a": b"1"}}

    data[PAGE_SIZE + 30] ^= 1
    path.write_bytes(data)
    with pytest.raises(BadBboltFile, match=pattern(wording("bbolt.not_bbolt"))):
        read(path)


@pytest.mark.parametrize("content", [b"", b"x", b"x" * 100_000])
def test_bbolt_reader_refuses_other_files(tmp_path: Path, content: bytes):
    path = tmp_path / "db"
    path.write_bytes(content)
    with pytest.raises(BadBboltFile):
        read(path)


def test_bbolt_reader_refuses_truncated_file(tmp_path: Path):
    path = tmp_path / "db"
    data = written({b"key": {b"%d" % number: b"v" * 500 for number in range(100)}})
    for length in (2 * PAGE_SIZE, len(data) // 2, len(data) - 1):
        path.write_bytes(data[:length])
        with pytest.raises(BadBboltFile, match=pattern(wording("bbolt.file_truncated"))):
            read(path)


@pytest.mark.long
@given(st.data())
def test_bbolt_reader_reports_damage_or_is_unaffected(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
):
    content = {b"key": {b"%d" % number: b"v" * 100 for number in range(200)}, b"lease": {}}
    spoilt = bytearray(written(content))
    for _ in range(data.draw(st.integers(1, 20))):
        place = data.draw(st.integers(0, len(spoilt) - 1))
        spoilt[place] = data.draw(st.integers(0, 255))
    path = tmp_path_factory.mktemp("bbolt") / "db"
    path.write_bytes(spoilt)
    with suppress(BadBboltFile), BboltFile.open(path) as file:
        for name in file.names():  # damage may change their order
            dict(file.bucket(name))


def test_bbolt_reader_refuses_cyclic_tree(tmp_path: Path):
    pairs = {b"%06d" % number: b"v" * 1000 for number in range(1000)}
    data = bytearray(written({b"key": pairs}))
    # Every child of every branch is the bucket's root.
    page_id = 2
    tops = []
    while page_id * PAGE_SIZE < len(data):
        _, kind, count, overflow = PAGE.unpack_from(data, page_id * PAGE_SIZE)
        if kind == BRANCH_PAGE:
            tops.append((page_id, count))
        page_id += 1 + overflow
    for page_id, count in tops:
        for number in range(count):
            at = page_id * PAGE_SIZE + 16 + number * 16 + 8
            data[at : at + 8] = struct.pack("<Q", tops[-1][0])
    path = tmp_path / "db"
    path.write_bytes(data)
    with pytest.raises(BadBboltFile, match=pattern(wording("bbolt.too_deep"))):
        read(path)


def _page_of_root(data: bytes) -> int:
    meta = Meta.parse(data[:PAGE_SIZE])
    assert meta is not None
    return meta.root
