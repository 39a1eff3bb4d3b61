"""Dqlite's files for tests: real samples, and made-up members.

The samples hold the same 562 keys, which kube-apiserver wrote to k8s-dqlite 1.8.1 (dqlite 1.18.2).
They have no certificates or credentials. The log ends at entry 675, after a snapshot at 512.
"""

import hashlib
import lzma
import random
import struct
import tarfile
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import apsw
import lz4.frame

from kvshim.store.backend.kine import KineDatabase
from kvshim.store.exchange.dqlite.encoding import checksum

SAMPLES = Path(__file__).with_name("dqlite_samples")
DBCTL_BACKUP = SAMPLES / "dbctl-backup.tar.gz"
PAGE_BYTES = 512
FORMAT = struct.pack("<Q", 1)
SCHEMA = """CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, created, deleted,
    create_revision, prev_revision, lease, value, old_value);
    CREATE INDEX by_name ON kine (name, id)"""

Keys = dict[bytes, tuple[str, int, int, int]]
"""The SHA-256 of each key's value, its create and mod revision, and its lease."""


def sample(state: Literal["stopped", "killed"], folder: Path) -> Path:
    """Extract a real directory to `folder/backend`."""
    directory = folder / "backend"
    directory.mkdir(parents=True)
    with tarfile.open(SAMPLES / f"{state}.tar.xz") as archive:
        for file in archive:
            if content := archive.extractfile(file):
                (directory / Path(file.name).name).write_bytes(content.read())
    return directory


def damaged_sample(folder: Path) -> Path:
    """A killed member with a damaged snapshot, and a damaged entry near the end of its log."""
    directory = sample("killed", folder)
    flip_bit(directory / "snapshot-1-512-3883119", 20_000)
    flip_bit(directory / "open-2", 2_700_000)
    return directory


def expected() -> Keys:
    """What k8s-dqlite itself listed when the samples were made."""
    lines = lzma.decompress((SAMPLES / "expected.tsv.xz").read_bytes()).splitlines()
    return {
        key: (digest.decode(), int(created), int(modified), int(lease))
        for key, digest, created, modified, lease in (line.split(b"\t") for line in lines)
    }


def keys_in(database: Path) -> Keys:
    with KineDatabase.open(database) as kine:
        return {
            r.key: (hashlib.sha256(r.value).hexdigest(), r.create_revision, r.mod_revision, r.lease)
            for r in kine.rows(kine.checked_keys())
        }


def flip_bit(path: Path, at: int) -> None:
    data = bytearray(path.read_bytes())
    data[at] ^= 4
    path.write_bytes(data)


@dataclass(frozen=True)
class MadeEntry:
    """An entry, and the database file after it."""

    term: int
    kind: int
    payload: bytes
    database: bytes


def history(count: int, voters: Sequence[int] = (1,), seed: int = 0) -> list[MadeEntry]:
    """A log of term 1: the members, the schema, then a new key in each entry."""
    rng = random.Random(seed)
    log = [MadeEntry(1, 3, configuration(voters), b"")]
    with closing(apsw.Connection(":memory:")) as db:
        db.execute(f"PRAGMA page_size = {PAGE_BYTES}; {SCHEMA}")
        while len(log) < count:
            database = db.serialize("main")
            log.append(MadeEntry(1, 1, frames(changed(log[-1].database, database)), database))
            row = f"/registry/k/{rng.getrandbits(32):x}", rng.randbytes(rng.randrange(700))
            db.execute("INSERT INTO kine VALUES (NULL, ?, 1, 0, 0, 0, 0, ?, NULL)", row)
    return log


def changed(old: bytes, new: bytes) -> dict[int, bytes]:
    pages = (slice(at, at + PAGE_BYTES) for at in range(0, len(new), PAGE_BYTES))
    return {number: new[page] for number, page in enumerate(pages, 1) if new[page] != old[page]}


def configuration(voters: Sequence[int], standbys: Sequence[int] = ()) -> bytes:
    data = struct.pack("<BQ", 1, len(voters) + len(standbys))
    for member in (*voters, *standbys):
        data += struct.pack("<Q", member) + b"127.0.0.%d:19001\0%c" % (member, member in voters)
    return data + bytes(-len(data) % 8)


def frames(pages: dict[int, bytes], name: bytes = b"k8s", commits: int = 1) -> bytes:
    head = struct.pack("<BB6x8s12xB3xIH2x", 1, 2, name, commits, len(pages), PAGE_BYTES)
    return head + struct.pack(f"<{len(pages)}Q", *pages) + b"".join(pages.values())


def batch(entries: Sequence[MadeEntry]) -> bytes:
    header = struct.pack("<Q", len(entries))
    header += b"".join(struct.pack("<QB3xI", e.term, e.kind, len(e.payload)) for e in entries)
    payloads = b"".join(entry.payload for entry in entries)
    return struct.pack("<II", checksum(header), checksum(payloads)) + header + payloads


def segment(entries: Sequence[MadeEntry], per_batch: int = 1) -> bytes:
    starts = range(0, len(entries), per_batch)
    return FORMAT + b"".join(batch(entries[at : at + per_batch]) for at in starts)


def snapshot_content(database: bytes, wal: bytes = b"") -> bytes:
    return struct.pack("<QQ8sQQ", 1, 1, b"k8s", len(database), len(wal)) + database + wal


def closed_name(first: int, last: int) -> str:
    return f"{first:016}-{last:016}"


def write_member(
    directory: Path,
    log: Sequence[MadeEntry],
    *,
    member: int = 1,
    cluster: str = "one",
    closed: Sequence[int] = (1,),
    snapshots: Sequence[int] = (),
    per_batch: int = 1,
) -> Path:
    """Closed segments end at the indexes `closed`. Later entries are in open-1."""
    directory.mkdir(parents=True)
    (directory / "info.yaml").write_text(f"ID: {member}\nAddress: 127.0.0.{member}:19001\n")
    (directory / "cluster.crt").write_text(cluster)
    (directory / "dqlite-lock").touch()
    done = 0
    for last in closed:
        (directory / closed_name(done + 1, last)).write_bytes(segment(log[done:last], per_batch))
        done = last
    if log[done:]:
        (directory / "open-1").write_bytes(segment(log[done:], per_batch) + bytes(4096))
        (directory / "open-2").write_bytes(bytes(4096))
    for index in snapshots:
        path = directory / f"snapshot-{log[index - 1].term}-{index}-0"
        content = snapshot_content(log[index - 1].database)
        path.write_bytes(lz4.frame.compress(content, content_checksum=True))
        members = [entry.payload for entry in log[:index] if entry.kind == 3][-1]
        meta = struct.pack("<QQ", 1, len(members)) + members
        path.with_suffix(".meta").write_bytes(FORMAT + struct.pack("<Q", checksum(meta)) + meta)
    return directory
