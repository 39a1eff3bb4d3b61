"""A backup of `microk8s dbctl` is converted completely, or refused."""

import gzip
import random
import tarfile
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.store.exchange.dqlite.dbctl import convert_backup, is_dbctl_backup
from tests.support import dqlite
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.tiny_limits

FILES = {
    "b/0.key": b"/registry/events/a/e",
    "b/0.data": b"event",
    "b/1.key": b"/registry/masterleases/10.0.0.1",
    "b/1.data": b"address",
    "b/2.key": b"/registry/\xff",
    "b/2.data": b"",
}
END = bytes(1024)


def header(name: str, size: int = 0, kind: bytes = tarfile.REGTYPE) -> bytes:
    info = tarfile.TarInfo(name)
    info.size, info.type = size, kind
    return info.tobuf(tarfile.GNU_FORMAT)


def tar(files: Iterable[tuple[str, bytes]]) -> bytes:
    return b"".join(header(n, len(data)) + data + bytes(-len(data) % 512) for n, data in files)


WHOLE = tar(FILES.items())


def converted(archive: bytes, folder: Path) -> dqlite.Keys:
    (folder / "backup").write_bytes(archive)
    convert_backup(folder / "backup", folder / "kine.db")
    return dqlite.keys_in(folder / "kine.db")


def test_real_backup_gives_every_value(tmp_path: Path):
    def values(keys: dqlite.Keys) -> dict[bytes, tuple[str, bool]]:
        return {key: (digest, lease > 0) for key, (digest, _, _, lease) in keys.items()}

    assert is_dbctl_backup(dqlite.DBCTL_BACKUP)
    assert values(converted(dqlite.DBCTL_BACKUP.read_bytes(), tmp_path)) == values(
        dqlite.expected()
    )


def test_events_and_masterleases_get_leases(tmp_path: Path):
    assert [lease for *_, lease in converted(WHOLE + END, tmp_path).values()] == [3660, 15, 0]


def test_extracted_folder_and_any_order_give_the_same(tmp_path: Path, seed: int):
    (tmp_path / "b").mkdir()
    for name, content in FILES.items():
        (tmp_path / name).write_bytes(content)
    shuffled = tar(random.Random(seed).sample(list(FILES.items()), len(FILES)))
    assert is_dbctl_backup(tmp_path / "b")
    convert_backup(tmp_path / "b", tmp_path / "folder.db")
    assert dqlite.keys_in(tmp_path / "folder.db") == converted(shuffled + END, tmp_path)


def test_other_files_are_not_taken_for_a_backup(tmp_path: Path):
    for content in (b"", b"\x1f\x8b?", bytes(4096), gzip.compress(tar([("etcd.db", b"x")]) + END)):
        (tmp_path / "file").write_bytes(content)
        assert not is_dbctl_backup(tmp_path / "file")
    assert not is_dbctl_backup(tmp_path)
    assert not is_dbctl_backup(tmp_path / "missing")


def test_paths_in_the_archive_are_never_written(tmp_path: Path):
    (tmp_path / "in").mkdir()
    assert converted(tar([("../0.key", b"k"), ("../0.data", b"v")]) + END, tmp_path / "in")
    assert {path.name for path in tmp_path.rglob("*")} == {"in", "backup", "kine.db"}


BAD_ENDS = {
    "truncated between files": b"",
    "key without value": tar([("b/3.key", b"k")]) + END,
    "value without key": tar([("b/3.data", b"v")]) + END,
    "gap": tar([("b/4.key", b"k"), ("b/4.data", b"v")]) + END,
    "empty key": tar([("b/3.key", b""), ("b/3.data", b"v")]) + END,
    "key twice": tar([("b/3.key", FILES["b/0.key"]), ("b/3.data", b"v")]) + END,
    "key file twice": tar([("b/2.key", b"k")]) + END,
    "value file twice": tar([("b/2.data", b"v")]) + END,
    "second folder": tar([("c/3.key", b"k"), ("c/3.data", b"v")]) + END,
    "link": tar([("b/3.key", b"k")]) + header("b/3.data", kind=tarfile.SYMTYPE) + END,
    "huge file": header("b/3.data", 1 << 60) + END,
    "huge header": header("x", 1 << 60, tarfile.XHDTYPE) + END,
    "negative size": header("b/3.data", -512) + END,
    "data long after the end": END + bytes(5000) + b"x",
    "zeroed header": bytes(512) + tar([("b/3.key", b"k")]) + END,
}


@pytest.mark.parametrize("end", BAD_ENDS)
def test_incomplete_or_ambiguous_backup_is_refused(tmp_path: Path, end: str):
    with pytest.raises(KvshimError, match=pattern(wording("dqlite.bad_backup"))):
        converted(gzip.compress(WHOLE + BAD_ENDS[end]), tmp_path)


def test_random_damage_never_gives_other_data(tmp_path: Path, seed: int):
    rng, archive = random.Random(seed), gzip.compress(WHOLE + END, mtime=0)
    intact = converted(archive, tmp_path)
    for at in range(len(archive)):
        for damaged in (archive[:at], archive[:at] + rng.randbytes(1) + archive[at + 1 :]):
            with suppress(KvshimError):
                assert converted(damaged, tmp_path) == intact
