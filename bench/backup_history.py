"""Measures one key's history and a diff over a day of backups: `python -m bench.backup_history`.

The last two hours are real: a store applies them, and the product uploads and verifies their full
backups. For the hours before, which would take minutes, the product's writer makes the indexes
straight from the same load, and the other files are empty. All times are CPU times.
"""

import argparse
import asyncio
import json
import random
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.changes import TimeMark, encode_changes
from kvshim.backup.layout.index_format import CREATED, MODIFIED, IndexName, IndexWriter
from kvshim.backup.layout.markers import HistoryId, TimelineOwner
from kvshim.backup.layout.names import (
    MANIFEST,
    UPTIME,
    VERIFIED,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
)
from kvshim.backup.restore.rebuild import ReplayResult, replay_changes
from kvshim.backup.work import full_backup_upload
from kvshim.backup.work.jobs import Job, UploadJob
from kvshim.base.types import NO_LEASE
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.version_ids import first_id
from kvshim.store.mvcc.store import Store
from raft.interface import Entry, Index, Term
from raft.storage.log_reader import LogPart

SECONDS_MAX = 8.0
FILES_MAX = 60
"""Beside the files of the last hour."""
DIFF_SECONDS_MAX, DIFF_MIB_MAX = 30.0, 150

WRITES_PER_SECOND = 9
FILE_SECONDS = 4
COMPACTION_SECONDS = 300
PODS, LEASES, EVENTS = 2_000, 60, 3_600
KEY = b"/registry/deployments/shop/web"

_CLUSTER, _TERM, _BEGIN_MS = 0xC1, Term(2), 1_766_400_000_000
_COUNTING = """
import json, sys
from kvshim.backup.destination.folder import Folder
from kvshim.cli.main import main

names = []
for method in ("get", "get_file"):
    def counted(self, name, *more, real=getattr(Folder, method)):
        names.append(name)
        return real(self, name, *more)
    setattr(Folder, method, counted)
code = main()
peak = next(line for line in open("/proc/self/status") if line.startswith("VmHWM"))
print(json.dumps([names, int(peak.split()[1])]), file=sys.stderr)
sys.exit(code)
"""


class Load:
    """Each second, six Leases of 0.5 KB, an Event of 0.7 KB and two Pods of 4 KB are written."""

    def __init__(self, hour_seconds: int) -> None:
        self._chance = random.Random(1)
        self._hour_seconds = hour_seconds
        self._words = [self._chance.randbytes(6).hex() for _ in range(200)]
        self._bodies: dict[bytes, str] = {}
        self.values: dict[bytes, bytes] = {}
        for number in range(PODS):
            self.values.update([self._object(b"/registry/pods/shop/pod-%d" % number, 180, 0)])

    def second(self, second: int) -> Iterator[tuple[bytes, bytes | None, bytes]]:
        """Key, previous value and value of each write. `KEY` is written every two hours."""
        chance = self._chance
        writes = [
            (b"/registry/leases/nodes/node-%d" % ((6 * second + n) % LEASES), 18) for n in range(6)
        ]
        writes += [(b"/registry/pods/shop/pod-%d" % n, 180) for n in chance.sample(range(PODS), 2)]
        event = b"/registry/events/shop/event-%d" % (second % EVENTS)
        self._bodies.pop(event, None)
        writes.append((KEY, 150) if second % (2 * self._hour_seconds) == 1 else (event, 28))
        for name, fields in writes:
            key, value = self._object(name, fields, second)
            yield key, self.values.get(key), value
            self.values[key] = value

    def _object(self, key: bytes, fields: int, second: int) -> tuple[bytes, bytes]:
        """Objects of a kind share nine of ten fields. A write changes a time and an id."""
        if key not in self._bodies:
            own, words = self._chance.randbytes, self._words
            spec = {words[n]: own(3).hex() if n % 10 == 0 else words[-n][:6] for n in range(fields)}
            self._bodies[key] = json.dumps(spec, separators=(",", ":"))
        status = f'{{"time":{second},"id":"{self._chance.randbytes(16).hex()}"}}'
        return key, f'{{"spec":{self._bodies[key]},"status":{status}}}'.encode()


class Day:
    """Writes a timeline into a folder."""

    def __init__(self, directory: Path, hour_seconds: int) -> None:
        self.place, self._directory = directory / "place", directory
        self._timeline = TimelineName(1, _BEGIN_MS)
        self.root = self.place / cluster_folder(_CLUSTER) / str(self._timeline)
        self._hour_seconds, self._load = hour_seconds, Load(hour_seconds)
        self._second, self._index, self._revision = 0, 1, 2
        self.written: set[bytes] = set()
        for folder in ("about", "copies", "changes", "index"):
            (self.root / folder).mkdir(parents=True)
        self._put(TimelineOwner(HistoryId(1), _BEGIN_MS, 1).file)

    def generated_hour(self) -> None:
        stem = FullBackupName(self._at, self._now_ms).stem
        for suffix in (".db.zst", f"{UPTIME}{self._second + 1}", MANIFEST, VERIFIED):
            self._put(stem + suffix)
        first, first_revision, data = self._index, self._revision, bytearray()
        writer = IndexWriter(data.extend, first_revision)
        for _ in range(self._hour_seconds // FILE_SECONDS):
            file_first = self._index + 1
            for _ in range(FILE_SECONDS):
                for key, previous, value in self._writes():
                    kind = CREATED if previous is None else MODIFIED
                    writer.add(first_id(self._revision), key, kind, previous or b"", value)
                writer.tick(self._now_ms, self._index, self._revision)
            self._put(ChangesName(file_first, self._at, self._now_ms).file, b"-")
        writer.finish(self._revision)
        self._put(IndexName(first, self._at, first_revision, self._revision).file, bytes(data))

    def open_store(self) -> Store:
        """A store with the present keys, at the present revision and entry."""
        store = Store(Backend.open(self._directory / "kv-1.db"))
        with store.write() as batch:
            batch.skip(self._revision - 2)
            txn = batch.begin()
            for key, value in self._load.values.items():
                txn.put(key, value, NO_LEASE)
            txn.finish()
            batch.set_applied(self._index, _TERM)
        return store

    def real_hour(self, store: Store) -> int:
        """Returns the bytes of its files of changes."""
        replay, size = Replay(store), 0
        for _ in range(self._hour_seconds // FILE_SECONDS):
            entries, moments = [], []
            for _ in range(FILE_SECONDS):
                entries += (self._entry(txn=_update(key, new)) for key, _, new in self._writes())
                if self._second % COMPACTION_SECONDS == 0:
                    self._index += 1
                    old = self._revision - COMPACTION_SECONDS * WRITES_PER_SECOND
                    entries.append(self._entry(compaction=pb.CompactionRequest(revision=old)))
                moments.append(TimeMark(self._now_ms, self._index))
            replay.apply(entries)
            name, data = encode_changes(
                LogPart(_TERM, 0, entries, [0] * len(entries)),
                moments,
                self._now_ms,
                cluster_id=_CLUSTER,
                cluster_version=AUTOMATIC_VERSION,
                cipher=None,
            )
            self._put(name.file, data)
            size += len(data)
        while store.run_upkeep():
            pass
        return size

    def back_up(self, store: Store) -> float:
        """Upload and verify a full backup. Returns the CPU seconds of that."""
        path = self._directory / "copy"
        store.copy(path, lambda _: None)
        job = UploadJob(
            Job(str(self.place), "", (), _CLUSTER, 1, 0, 0, None),
            AUTOMATIC_VERSION,
            (self._timeline.number, self._timeline.begun_ms),
            (self._index, _TERM, 0),
            self._now_ms,
            str(path),
            (),
        )
        upload = full_backup_upload.FullBackupUpload(job, Folder(self.place), time.monotonic)
        began = time.process_time()
        asyncio.run(upload.run(lambda _: None))
        return time.process_time() - began

    def _writes(self) -> Iterator[tuple[bytes, bytes | None, bytes]]:
        self._second += 1
        for write in self._load.second(self._second):
            self._index += 1
            self._revision += 1
            self.written.add(write[0])
            yield write

    def _entry(self, **operation: object) -> Entry:
        command = Command(id=self._index, **operation)
        return Entry(Index(self._index), _TERM, command.SerializeToString())

    def _put(self, name: str, data: bytes = b"") -> None:
        (self.root / name).write_bytes(data)

    @property
    def _at(self) -> EntryName:
        return EntryName(self._index, _TERM)

    @property
    def _now_ms(self) -> int:
        return _BEGIN_MS + 1000 * self._second


def _update(key: bytes, value: bytes) -> pb.TxnRequest:
    """The shape of the API server's updates, with a comparison that always holds."""
    return pb.TxnRequest(
        compare=[pb.Compare(key=key, target="MOD", result="LESS", mod_revision=1 << 38)],
        success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
    )


async def _unobserved_replay(*arguments: Any, **options: Any) -> ReplayResult:  # noqa: ANN401
    return await replay_changes(*arguments, **{**options, "observer": None})


def _write_day(day: Day, hours: int) -> None:
    for _ in range(hours - 2):
        day.generated_hour()
    with closing(day.open_store()) as store:
        # The empty full backups could not be replayed to this one.
        copies, aside = day.root / "copies", day.root.with_name("aside")
        copies.rename(aside)
        day.back_up(store)
        shutil.copytree(aside, copies, dirs_exist_ok=True)
        shutil.rmtree(aside)

        changes_bytes = day.real_hour(store)
        with (
            mock.patch.object(full_backup_upload, "IndexUpload", autospec=True),
            mock.patch.object(full_backup_upload, "replay_changes", _unobserved_replay),
        ):
            without = day.back_up(store)
        seconds = day.back_up(store)
        index_bytes = max(day.root.glob("index/*")).stat().st_size
        print(f"an hour: changes {changes_bytes / 1e6:.1f} MB, index {index_bytes / 1e6:.1f} MB")
        print(f"upload and verification: {seconds:.1f} s, without the index {without:.1f} s")
        day.real_hour(store)


def _measure(day: Day, *arguments: str) -> tuple[dict[str, Any], float, int, list[str]]:
    """A command's answer, CPU seconds and peak MiB, and the files that it read."""
    command = [sys.executable, "-c", _COUNTING, *arguments, f"--from={day.place}"]
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    done = subprocess.run([*command, "-o", "json"], capture_output=True, text=True, check=False)
    seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    if done.returncode:
        sys.exit(done.stderr)
    names, peak_kib = json.loads(done.stderr.splitlines()[-1])
    return json.loads(done.stdout), seconds, peak_kib >> 10, names


def _read_history(day: Day, hours: int, hour_seconds: int) -> bool:
    found, seconds, peak_mib, names = _measure(day, "history", KEY.decode())
    last_hour = min(sum("/changes/" in name for name in names), hour_seconds // FILE_SECONDS)
    print(
        f"history: {len(found['changes'])} changes in {seconds:.1f} s (goal {SECONDS_MAX:g}),"
        f" {peak_mib} MiB, {len(names) - last_hour} files beside the last hour's {last_hour}"
        f" (goal {FILES_MAX})"
    )
    is_complete = found["window"]["complete"] and len(found["changes"]) == (hours + 1) // 2
    return is_complete and seconds <= SECONDS_MAX and len(names) - last_hour < FILES_MAX


def _read_diff(day: Day) -> bool:
    """The load's values have no `kind`, so their status counts: every written Pod is listed."""
    found, seconds, peak_mib, _ = _measure(day, "diff", f"--since=@{_BEGIN_MS // 1000}")
    print(
        f"diff: {len(found['changes'])} objects in {seconds:.1f} s (goal {DIFF_SECONDS_MAX:g}),"
        f" {peak_mib} MiB (goal {DIFF_MIB_MAX})"
    )
    listed = {each["key"].encode() for each in found["changes"]}
    expected = {key for key in day.written if key == KEY or b"/pods/" in key}
    is_complete = found["window"]["complete"] and listed == expected
    return is_complete and seconds <= DIFF_SECONDS_MAX and peak_mib <= DIFF_MIB_MAX


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--hours", type=int, choices=range(3, 25), default=24, metavar="3..24")
    parser.add_argument("--hour-seconds", type=int, default=3600, help="for a quick trial")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="kvshim-backup-history-") as name:
        day = Day(Path(name), options.hour_seconds)
        _write_day(day, options.hours)
        met = [_read_history(day, options.hours, options.hour_seconds), _read_diff(day)]
        return 0 if all(met) else 1


if __name__ == "__main__":
    sys.exit(main())
