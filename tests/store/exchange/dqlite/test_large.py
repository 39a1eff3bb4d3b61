"""1 GiB of Dqlite's data is imported within 150 MiB of memory. `-s` shows the figures."""

import gzip
import random
import shutil
import struct
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw
import lz4.frame
import pytest

from tests.support import dqlite
from tests.support.program import KVSHIM

KEYS = 1 << 17
VALUE_BYTES = 8192
MEMORY_MIB_MAX = 150
MEASURE = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(round(used.ru_utime + used.ru_stime), used.ru_maxrss // 1024)"""
"""A small process in between, since a child's peak includes the size of its parent."""


def pairs() -> Iterator[tuple[str, bytes]]:
    rng = random.Random(0)
    for number in range(KEYS):
        yield f"/registry/configmaps/shop/c{number}", rng.randbytes(VALUE_BYTES // 8) * 8


def directory(folder: Path) -> Path:
    database = folder / "kine.db"
    with closing(apsw.Connection(str(database))) as db, db:
        db.execute(dqlite.SCHEMA)
        db.executemany("INSERT INTO kine VALUES (NULL, ?, 1, 0, 0, 0, 0, ?, NULL)", pairs())
    member = dqlite.write_member(folder / "backend", dqlite.history(2), closed=[2], snapshots=[2])
    snapshot = lz4.frame.open(member / "snapshot-1-2-0", "wb", content_checksum=True)
    with snapshot, database.open("rb") as file:
        snapshot.write(struct.pack("<QQ8sQQ", 1, 1, b"k8s", database.stat().st_size, 0))
        shutil.copyfileobj(file, snapshot)
        file.seek(0)
        for first in range(3, 8195, 512):  # a log of the usual length, which rewrites pages
            entries = []
            for _ in range(512):
                page = file.tell() // dqlite.PAGE_BYTES + 1
                pages = {page + n: file.read(dqlite.PAGE_BYTES) for n in range(32)}
                entries.append(dqlite.MadeEntry(1, 1, dqlite.frames(pages), b""))
            (member / dqlite.closed_name(first, first + 511)).write_bytes(dqlite.segment(entries))
    database.unlink()
    return member


def archive(folder: Path) -> Path:
    with gzip.open(folder / "backup.tar.gz", "wb", compresslevel=1) as file:
        for number, (key, value) in enumerate(pairs()):
            for part, content in (("data", value), ("key", key.encode())):
                header = tarfile.TarInfo(f"backup/{number}.{part}")
                header.size = len(content)
                file.write(header.tobuf() + content + bytes(-len(content) % 512))
        file.write(bytes(1024))
    return folder / "backup.tar.gz"


@pytest.mark.nightly(part="clusters")
@pytest.mark.timeout(900)
@pytest.mark.parametrize("make", [directory, archive])
def test_one_gib_is_imported_in_bounded_memory(tmp_path: Path, make):
    try:
        command = [KVSHIM, "import", make(tmp_path), f"--data-dir={tmp_path / 'data'}"]
        report = subprocess.check_output([sys.executable, "-c", MEASURE, *command], text=True)
    finally:
        shutil.rmtree(tmp_path)
    seconds, mib = map(int, report.split()[-2:])
    print(f"{make.__name__}: {seconds} s of CPU, {mib} MiB")
    assert f"keys: {KEYS}," in report
    assert mib <= MEMORY_MIB_MAX
