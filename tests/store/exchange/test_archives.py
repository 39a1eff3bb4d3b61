"""`kvshim import` of compressed files imports the file inside."""

import bz2
import gzip
import hashlib
import lzma
import tarfile
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError, StorageError
from kvshim.cli.data import import_data
from kvshim.store.backend import disk_reserve
from kvshim.store.exchange import archives
from kvshim.store.exchange.archives import unpack
from kvshim.store.exchange.export import Export
from tests.store.exchange.support import change, open_store
from tests.support.dqlite import DBCTL_BACKUP, sample
from tests.support.importing import try_import
from tests.support.messages import says, wording

pytestmark = pytest.mark.tiny_limits


def snapshot(path: Path) -> Path:
    """A small snapshot, as etcdctl saves it."""
    store = open_store(path.with_suffix(".store"))
    change(store, (b"a", b"1"))
    with path.open("w+b") as file:
        export = Export(store, file)
        while export.step():
            pass
        export.close()
    store.close()
    data = path.read_bytes()
    path.write_bytes(data + hashlib.sha256(data).digest())
    return path


def in_zip(source: Path, target: Path) -> None:
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.mkdir("snapshots")
        archive.write(source, f"snapshots/{source.name}")


def in_tar(source: Path, target: Path) -> None:
    with tarfile.open(target, "w:gz") as archive:
        archive.add(source, source.name)


def in_plain_tar(source: Path, target: Path) -> None:
    with tarfile.open(target, "w") as archive:
        archive.add(source, source.name)


def by(compress: Callable[[bytes], bytes]) -> Callable[[Path, Path], None]:
    return lambda source, target: (target.write_bytes(compress(source.read_bytes())), None)[1]


WAYS = {
    "zip": in_zip,
    "tar.gz": in_tar,
    "tar": in_plain_tar,
    "gz": by(gzip.compress),
    "bz2": by(bz2.compress),
    "xz": by(lzma.compress),
}


def run(source: Path, target: Path) -> int:
    return import_data.run([str(source), "--data-dir", str(target), "--bump-revision=0"])


@pytest.mark.parametrize("way", WAYS)
def test_compressed_snapshot_is_imported_whatever_its_name(tmp_path: Path, way: str) -> None:
    packed = tmp_path / "on-demand"
    WAYS[way](snapshot(tmp_path / "etcd.db"), packed)
    assert run(packed, tmp_path / "new") == 0
    assert {file.name for file in (tmp_path / "new").iterdir()} == {"lock", "kv-1.db"}
    store = open_store(tmp_path / "new" / "kv-1.db")
    with store.read() as view:
        found = view.get(b"a")
    store.close()
    assert found is not None
    assert found.value == b"1"


def test_compressed_kvshim_store_is_imported(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-2.db")
    change(store, (b"a", b"1"))
    store.close()
    in_zip(tmp_path / "kv-2.db", tmp_path / "kv.zip")
    assert run(tmp_path / "kv.zip", tmp_path / "new") == 0
    assert {file.name for file in (tmp_path / "new").iterdir()} == {"lock", "kv-1.db"}


def test_unreadable_archive_is_refused_and_leaves_no_files(tmp_path: Path) -> None:
    complete = snapshot(tmp_path / "etcd.db")
    data = complete.read_bytes()
    two = tmp_path / "two.zip"
    with zipfile.ZipFile(two, "w") as archive:
        archive.write(complete, "a")
        archive.write(complete, "b")
    method = tmp_path / "method.zip"
    with zipfile.ZipFile(method, "w") as archive:
        archive.write(complete, "a")
    cases = {
        two: wording("import.archive_with_several_files", count=2),
        tmp_path / "short.gz": wording("import.archive_damaged", path="short.gz"),
        tmp_path / "short.zip": wording("import.archive_damaged", path="short.zip"),
        tmp_path / "spoilt.bz2": wording("import.archive_damaged", path="spoilt.bz2"),
        method: wording("import.unknown_compression"),
        tmp_path / "x.zst": wording("import.zstd"),
        tmp_path / "bare.gz": wording("import.no_checksum", path="bare.gz, unpacked,"),
        tmp_path / "notes.gz": wording("import.wrong_length", path="notes.gz, unpacked,"),
        tmp_path / "cut.db": wording("import.wrong_length", path="cut.db", length=9999),
        tmp_path / "empty.db": wording("import.wrong_length", length=0),
    }
    (tmp_path / "short.gz").write_bytes(gzip.compress(data)[:-100])
    (tmp_path / "short.zip").write_bytes(two.read_bytes()[:-100])
    (tmp_path / "spoilt.bz2").write_bytes(bz2.compress(data).replace(b"1AY&SY", b"1AY&SZ"))
    zipped = bytearray(method.read_bytes())
    for header, place in ((b"PK\x03\x04", 8), (b"PK\x01\x02", 10)):
        zipped[zipped.rindex(header) + place] = 97  # WavPack
    method.write_bytes(zipped)
    (tmp_path / "x.zst").write_bytes(b"\x28\xb5\x2f\xfd" + data)
    (tmp_path / "bare.gz").write_bytes(gzip.compress(data[:-32]))
    (tmp_path / "cut.db").write_bytes(data[:9999])
    (tmp_path / "empty.db").write_bytes(b"")
    (tmp_path / "notes.gz").write_bytes(gzip.compress(b"notes"))
    for source, sentence in cases.items():
        with pytest.raises(KvshimError) as caught:
            run(source, tmp_path / "deep" / "new")
        assert says(caught.value, sentence)
        assert not (tmp_path / "deep").exists()


@pytest.mark.parametrize("kind", [tarfile.GNUTYPE_LONGNAME, tarfile.XHDTYPE])
def test_tar_header_is_refused_by_its_size_before_it_is_read(tmp_path: Path, kind: bytes):
    header = tarfile.TarInfo("a")
    header.type, header.size = kind, 600 << 20
    start = header.tobuf(tarfile.GNU_FORMAT) + bytes(5 << 20)  # newer Pythons read it in parts
    (path := tmp_path / "a.tar.gz").write_bytes(gzip.compress(start))
    with pytest.raises(KvshimError) as raised:
        unpack(path, tmp_path / "unpacked")
    assert says(str(raised.value), wording("import.large_headers"))


def test_endless_chain_of_tar_headers_is_refused(tmp_path: Path):
    header = tarfile.TarInfo("a")
    header.type = tarfile.GNUTYPE_LONGNAME
    (path := tmp_path / "a.tar").write_bytes(header.tobuf(tarfile.GNU_FORMAT) * 5000)
    with pytest.raises(KvshimError):
        unpack(path, tmp_path / "unpacked")


def test_limit_of_tar_headers_does_not_apply_to_the_content(tmp_path: Path):
    (source := tmp_path / "large").write_bytes(bytes(9 << 20))
    in_tar(source, tmp_path / "a.tar.gz")
    unpack(tmp_path / "a.tar.gz", tmp_path / "unpacked")
    assert (tmp_path / "unpacked").stat().st_size == 9 << 20


@pytest.mark.parametrize("method", [zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_zip_method_that_expands_in_memory_is_refused(tmp_path: Path, method: int):
    with zipfile.ZipFile(tmp_path / "a.zip", "w", method) as archive:
        archive.writestr("a", bytes(1000))
    with pytest.raises(KvshimError) as raised:
        unpack(tmp_path / "a.zip", tmp_path / "unpacked")
    assert says(raised.value, wording("import.unknown_compression"))


def test_sparse_file_is_unpacked_only_if_it_fits(tmp_path: Path, monkeypatch):
    header, size = tarfile.TarInfo("a"), 2 << 20
    header.pax_headers = {"GNU.sparse.map": f"{size},0", "GNU.sparse.size": str(size)}
    (path := tmp_path / "a.tar").write_bytes(header.tobuf() + bytes(1024))
    unpack(path, tmp_path / "fits")
    assert (tmp_path / "fits").stat().st_size == size

    small_disk = disk_reserve.DiskUsage(free=size - 1, total=size)
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _path: small_disk)
    with pytest.raises(StorageError):
        unpack(path, tmp_path / "too-large")
    assert (tmp_path / "too-large").stat().st_size == 0


@pytest.fixture
def free_space(monkeypatch):
    def leave(free: int) -> None:
        for module in (disk_reserve, archives):
            usage = disk_reserve.DiskUsage(free, 1 << 40)
            monkeypatch.setattr(module, "disk_usage", lambda _path, u=usage: u, raising=False)

    return leave


@pytest.mark.parametrize("way", WAYS)
def test_archive_is_unpacked_only_if_it_fits(tmp_path: Path, free_space, way: str):
    (source := tmp_path / "content").write_bytes(bytes(50_000))
    WAYS[way](source, packed := tmp_path / "packed")
    free_space(50_000)
    unpack(packed, tmp_path / "fits")
    assert (tmp_path / "fits").read_bytes() == source.read_bytes()

    free_space(49_999)
    with pytest.raises(StorageError):
        unpack(packed, tmp_path / "too-large")
    assert (tmp_path / "too-large").stat().st_size == 0


@pytest.mark.parametrize("way", ["gz", "tar.gz"])
def test_large_archive_is_refused_without_reading_all_of_it(tmp_path: Path, free_space, way: str):
    """Reading its end would report it as incomplete."""
    (source := tmp_path / "content").write_bytes(bytes(8 << 20))
    WAYS[way](source, packed := tmp_path / "packed")
    packed.write_bytes(packed.read_bytes()[:-1000])
    free_space(1 << 20)
    with pytest.raises(StorageError):
        unpack(packed, tmp_path / "unpacked")


def test_import_names_the_archive_that_does_not_fit(tmp_path: Path, free_space):
    WAYS["gz"](snapshot(tmp_path / "etcd.db"), packed := tmp_path / "etcd.db.gz")
    free_space(1000)
    for source in (packed, DBCTL_BACKUP):
        refusal = try_import(tmp_path / "new", source).stderr
        assert says(refusal, wording("import.archive_too_large", path=source, free=0))


def test_snapshot_of_dqlite_is_unpacked_only_if_it_fits(tmp_path: Path, free_space):
    source = sample("stopped", tmp_path)
    free_space(1000)
    assert says(try_import(tmp_path / "new", source).stderr, wording("import.archive_too_large"))
