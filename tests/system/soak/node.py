"""The kvshim process under soak, observed from outside: its files, memory, metrics and log lines.

`Observer` has its own thread. Everything else belongs to the test.
"""

import json
import statistics
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil

from kvshim.logs import LogEvent
from tests.support.datastore import Datastore, Kind

MIB = 1 << 20
WAL_BYTES_MAX = 8 * MIB

SAMPLE_SECONDS = 0.05


class SoakNode(Datastore):
    """A node on an empty directory."""

    def __init__(self, directory: Path) -> None:
        super().__init__(Kind.KVSHIM, directory, (f"--wal-bytes-max={WAL_BYTES_MAX}",))

    @property
    def kv(self) -> Path:
        return self.directory / "data" / "kv-1.db"

    def file_bytes(self, name: str) -> int:
        """Size of a file in the data directory; 0 if it does not exist."""
        try:
            return (self.directory / "data" / name).stat().st_size
        except FileNotFoundError:
            return 0

    def bytes_in_use(self) -> int:
        """Size of the store's file without its free pages, from SQLite's header."""
        with self.kv.open("rb") as file:
            page_size, pages, free = struct.unpack(">16xH10xI4xI", file.read(40))
        return (pages - free) * page_size

    def wal_bytes(self) -> int:
        return self.file_bytes("kv-1.db-wal")

    def lines(self, event: LogEvent) -> list[dict[str, Any]]:
        """The log lines of an event so far."""
        lines = self.log.read_text().splitlines()
        parsed = (json.loads(line) for line in lines if line.startswith("{"))
        return [line for line in parsed if line["msg"] == event]


@dataclass(frozen=True, slots=True)
class Sample:
    """Bytes at one moment. `at` is in seconds since the observer began."""

    at: float
    kv: int
    kv_in_use: int
    kv_wal: int
    raft: int
    raft_wal: int
    rss: int


@dataclass(slots=True)
class Observer:
    """Samples files and memory continuously inside a `with` block."""

    node: SoakNode
    samples: list[Sample] = field(default_factory=list)
    _stop: threading.Event = field(default_factory=threading.Event)
    _thread: threading.Thread | None = None

    def __enter__(self) -> Observer:
        self._thread = threading.Thread(target=self._run, name="observer", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        assert self._thread is not None
        self._thread.join()

    def _run(self) -> None:
        process = psutil.Process(self.node.pid)
        began = time.monotonic()
        size = self.node.file_bytes
        while not self._stop.wait(SAMPLE_SECONDS):
            self.samples.append(
                Sample(
                    time.monotonic() - began,
                    size("kv-1.db"),
                    self.node.bytes_in_use(),
                    size("kv-1.db-wal"),
                    size("raft.db") + size("raft.db-entries"),
                    size("raft.db-wal"),
                    process.memory_info().rss,
                )
            )

    def largest(self, what: Callable[[Sample], int]) -> int:
        """The largest value."""
        return max(map(what, self.samples))

    def median(self, what: Callable[[Sample], int], first: float, last: float) -> float:
        """The median within a part of the run. `first` and `last` are fractions of it."""
        count = len(self.samples)
        part = self.samples[int(first * count) : int(last * count)]
        return statistics.median(map(what, part))

    def slope(self, what: Callable[[Sample], int], first: float = 0.5) -> float:
        """Growth in the last part of the run, in bytes a minute, by least squares."""
        part = self.samples[int(first * len(self.samples)) :]
        fit = statistics.linear_regression([s.at for s in part], [float(what(s)) for s in part])
        return fit.slope * 60


WAL_SLACK_BYTES = 16 * MIB
"""Allowance beyond `--wal-bytes-max`: commits during a passive checkpoint on a slow disk, and until
writes pause. A WAL that is never restarted exceeds it within the short form."""
WRITE_P99_SECONDS_MAX = 2.0
