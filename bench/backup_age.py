"""Measures the cost of a long backup history: `make bench-backup-age` (bench/README.md).

One real node with 5,000 objects of 1 KiB resumes a day, a week and a year of backups, both in a
folder and in a mock bucket served by this process. All times are CPU times.
"""

import argparse
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import psutil
import pytest

from bench import page, report
from bench.aged_backups import HOUR_FILES, Age, Past, skip_a_year_of_entries
from bench.usage import peak_mib
from kvshim.backup.layout.names import CHANGES, VERIFIED
from kvshim.backup.layout.times import format_start
from kvshim.machine.facts.local_node import node_at
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.backup.mock_s3 import URL, MockS3, mock_s3
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM
from tests.support.waiting import repeating, wait_until

AGES = {"day": Age(24), "week": Age(168), "year": Age(168, days=24, timeline_hours=125)}
DESTINATIONS = ("folder", "bucket")
LOOP_MS_MAX = 20.0
COMMAND_SECONDS_MAX = 2.0
COMMAND_RUNS = 3
"""The fastest run is reported, because other programs inflate even CPU times."""

OBJECTS = 5_000
WRITES_PER_SECOND = 10
WINDOW_SECONDS = 60
SURVEYS_PER_HOUR = 6
SECONDS_MAX = 600.0
KINDS = {
    "PUT": ("put", "begin_upload", "post"),
    "LIST": ("list",),
    "GET": ("get",),
    "HEAD": ("head",),
    "DELETE": ("delete", "bulk_delete"),
}


@dataclass(slots=True)
class Step:
    """The cost of one step. `traffic` counts requests by kind, and their bytes as "KIND bytes"."""

    loop_ms: float = 0.0
    loop_tasks: str = ""
    child_seconds: float = 0.0
    child_mib: float = 0.0
    traffic: Counter[str] = field(default_factory=Counter)


class Run:
    """A node that resumes an existing backup history."""

    def __init__(self, directory: Path, seed: Path, past: Past, bucket: MockS3 | None) -> None:
        self._past, self._bucket = past, bucket
        self._folder, self._loop_times = directory / "backups", directory / "loop-times"
        self._traffic: Counter[str] = Counter()
        self.url = URL if bucket else str(self._folder)
        self._folder.mkdir(parents=True)
        self._loop_times.touch()
        self.files = self._store(past.files())
        if bucket:
            bucket.watch = self._count
        shutil.copytree(seed, directory / "data")
        timed = Path(__file__).with_name("timed_node.py")
        program = [str(KVSHIM.with_name("python")), "-P", str(timed), str(self._loop_times)]
        self.node = Datastore(Kind.KVSHIM, directory, [f"--backup-to={self.url}"], program=program)

    def resume(self) -> None:
        """Wait until the node has found its backups, applied the retention, and sent a write."""
        self.write()
        wait_until(lambda: self._metric("files_total"), SECONDS_MAX, self.node.tail, every=0.5)
        self._call("backup-prune", dry_run=True)  # waits for the node's own run

    def full_backup(self) -> None:
        """Take a full backup, including the retention run that follows it."""
        self.write()
        done = self._call("backup-now")
        assert done["proved"], done
        wait_until(self._children, SECONDS_MAX)
        wait_until(lambda: not self._children(), SECONDS_MAX, every=0.1)

    def add_expired_hour(self, age: Age) -> None:
        self._store(self._past.hour(age.hours + 1))

    def prune(self) -> None:
        self._call("backup-prune", dry_run=False)

    def write(self, count: int = 1) -> None:
        """Send updates at a steady rate."""
        began = time.monotonic()
        with closing(EtcdClient(self.node.target)) as etcd:
            for number in range(count):
                time.sleep(max(0.0, began + number / WRITES_PER_SECOND - time.monotonic()))
                etcd.put(_key(number), _value())

    def measure(self, work: Callable[[], object]) -> Step:
        """Measure the resources that the node and its children use during `work`."""
        step = Step()
        began, seconds, self._traffic = time.monotonic(), self._child_seconds(), step.traffic

        def watch_children() -> None:
            for child in self._children():
                if b"kvshim.backup.worker" in _read(f"/proc/{child}/cmdline"):
                    step.child_mib = max(step.child_mib, peak_mib(child))

        with repeating(watch_children, 0.05):
            work()
        step.child_seconds, self._traffic = self._child_seconds() - seconds, Counter()
        rows = (line.split(" ") for line in self._loop_times.read_text().splitlines())
        since = ((float(took), tasks) for at, took, tasks in rows if float(at) > began)
        step.loop_ms, step.loop_tasks = max(since, default=(1.0, ""))
        return step

    def _call(self, name: str, **arguments: object) -> dict[str, object]:
        return dict(node_at(self.node.data_dir, SECONDS_MAX).call_json(name, arguments))

    def _metric(self, name: str) -> float:
        return self.node.metric(f"kvshim_backup_{name}")

    def _children(self) -> list[int]:
        lists = Path(f"/proc/{self.node.pid}/task").glob("*/children")
        return [int(pid) for children in lists for pid in _read(str(children)).split()]

    def _child_seconds(self) -> float:
        times = psutil.Process(self.node.pid).cpu_times()
        return float(times.children_user + times.children_system)

    def _count(self, request: str, name: str, size: int) -> None:
        kind = next(kind for kind, requests in KINDS.items() if request in requests)
        if kind == "GET" and CHANGES in name:
            kind = "GET of changes"
        self._traffic.update({kind: 1, f"{kind} bytes": size})

    def _store(self, files: Iterable[tuple[str, bytes]]) -> int:
        named = dict(files)
        if self._bucket:
            self._bucket.files.update(named)
            return len(named)
        for folder in {name.rpartition("/")[0] for name in named}:
            (self._folder / folder).mkdir(parents=True, exist_ok=True)
        for name, data in named.items():
            descriptor = os.open(f"{self._folder}/{name}", os.O_WRONLY | os.O_CREAT, 0o600)
            os.write(descriptor, data)
            os.close(descriptor)
        return len(named)


def make_seed(directory: Path, objects: int = OBJECTS) -> tuple[Path, dict[str, bytes]]:
    """Create a stopped node's data directory and the files of its first backup."""
    folder = directory / "backups"
    folder.mkdir(parents=True)
    with Datastore(Kind.KVSHIM, directory) as node, closing(EtcdClient(node.target)) as etcd:
        for first in range(0, objects, 100):
            puts = (pb.PutRequest(key=_key(first + n), value=_value()) for n in range(100))
            request = pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])
            etcd.call("etcdserverpb.KV/Txn", request, pb.TxnResponse)
    skip_a_year_of_entries(node.data_dir)
    node.flags = [f"--backup-to={folder}"]
    with node:
        wait_until(lambda: list(folder.rglob(f"*{VERIFIED}")), SECONDS_MAX, node.tail, every=0.2)
    files = (path for path in folder.rglob("*") if path.is_file())
    return node.data_dir, {str(path.relative_to(folder)): path.read_bytes() for path in files}


@contextmanager
def running(directory: Path, seed: Path, past: Past, destination: str) -> Iterator[Run]:
    """A run whose node has not started yet."""
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        bucket = None
        if destination == "bucket":
            bucket = stack.enter_context(mock_s3(stack.enter_context(pytest.MonkeyPatch.context())))
        run = Run(directory, seed, past, bucket)
        stack.callback(run.node.kill)
        yield run


def command_seconds(*arguments: str) -> float:
    """The CPU time of a whole command, which must succeed."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        [KVSHIM, *arguments], capture_output=True, text=True, timeout=SECONDS_MAX, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "WRONG" not in done.stdout, done.stdout
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def report_age(run: Run, past: Past, age: Age) -> tuple[dict[str, str], bool]:
    """Print the figures of one age and destination. Returns them, and if they meet the goals."""
    run.node.start()
    steps = {"start": run.measure(run.resume), "full backup": run.measure(run.full_backup)}
    run.add_expired_hour(age)
    steps["retention"] = run.measure(run.prune)
    for name, step in steps.items():
        requests = ", ".join(f"{step.traffic[kind]} {kind}" for kind in KINDS if step.traffic[kind])
        print(
            f"  {name}: loop {step.loop_ms:.0f} ms, children {step.child_seconds:.2f} s and"
            f" {step.child_mib:.0f} MiB; {requests}"
        )
        if step.loop_ms > LOOP_MS_MAX / 2:
            print(f"    in {step.loop_tasks}")
    node_mib = peak_mib(run.node.pid)
    print(f"  node: {node_mib:.0f} MiB")
    run.node.stop()
    plan = ("restore", f"--from={run.url}", "--dry-run")
    commands = {
        "backup list": ("backup", "list", run.url),
        "restore --dry-run": plan,
        "restore --dry-run --at": (*plan, f"--at={format_start(past.restored_ms)}"),
    }
    seconds = {
        name: min(command_seconds(*arguments) for _ in range(COMMAND_RUNS))
        for name, arguments in commands.items()
    }
    print("  " + ", ".join(f"{name} {took:.2f} s" for name, took in seconds.items()))
    loop_ms = max(step.loop_ms for step in steps.values())
    column = {
        "files, in thousands": f"{run.files / 1000:.0f}",
        "longest iteration of the event loop, ms": f"{loop_ms:.0f}",
        "node, MiB": f"{node_mib:.0f}",
        "child processes of a full backup, s": f"{steps['full backup'].child_seconds:.1f}",
        "the largest of them, MiB": f"{steps['full backup'].child_mib:.0f}",
        "child process of a retention run, s": f"{steps['retention'].child_seconds:.1f}",
        "that process, MiB": f"{steps['retention'].child_mib:.0f}",
        **{f"`{name}`, s": f"{took:.1f}" for name, took in seconds.items()},
    }
    return column, loop_ms < LOOP_MS_MAX and max(seconds.values()) < COMMAND_SECONDS_MAX


def report_hour(run: Run, age: Age) -> None:
    """Print the requests of one hour: 60 times those of a minute, plus the hour's jobs."""
    run.node.start()
    run.resume()
    full = run.measure(run.full_backup).traffic
    busy = run.measure(lambda: run.write(WRITES_PER_SECOND * WINDOW_SECONDS)).traffic
    run.add_expired_hour(age)
    expiring, keeping = run.measure(run.prune).traffic, run.measure(run.prune).traffic
    idle = run.measure(lambda: time.sleep(WINDOW_SECONDS)).traffic
    thinning = run.measure(run.prune).traffic
    minutes = 3600 // WINDOW_SECONDS
    # The full backup includes one retention run. Its verification reads each file of the hour.
    busy_hour = _times(busy, minutes) + full + expiring + _times(keeping, SURVEYS_PER_HOUR - 2)
    busy_hour.update({"GET": HOUR_FILES, "GET bytes": busy["PUT bytes"] * minutes})
    idle_hour = _times(idle, minutes) + _times(thinning, SURVEYS_PER_HOUR)
    parts = {"a busy minute": busy, "an idle minute": idle, "a full backup": full}
    parts |= {"a retention run": expiring, "a busy hour": busy_hour, "an idle hour": idle_hour}
    for name, traffic in parts.items():
        kinds = (f"{traffic[kind]} {kind} ({traffic[f'{kind} bytes']:,} B)" for kind in KINDS)
        print(f"  {name}: {', '.join(kinds)}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ages", nargs="*", choices=list(AGES), default=list(AGES))
    parser.add_argument("--destinations", nargs="*", choices=DESTINATIONS, default=DESTINATIONS)
    parser.add_argument("--hour", action=argparse.BooleanOptionalAction, default=True)
    options, met = parser.parse_args(), True
    columns = []
    with tempfile.TemporaryDirectory(prefix="kvshim-backup-age-") as name:
        directory = Path(name)
        seed, real = make_seed(directory / "seed")
        for age_name in options.ages:
            past = Past(real, AGES[age_name])
            for destination in options.destinations:
                with running(directory / "run", seed, past, destination) as run:
                    print(f"A {age_name} in a {destination}, {run.files:,} files")
                    column, is_met = report_age(run, past, AGES[age_name])
                columns.append({"CPU time and peak memory": f"{destination}: {age_name}", **column})
                met &= is_met
        if columns:
            rows = [[label, *(column[label] for column in columns)] for label in columns[0]]
            report.save_table("backups", page.table(rows))
        if options.hour:
            with running(directory / "run", seed, Past(real, AGES["year"]), "bucket") as run:
                print("Requests after a year")
                report_hour(run, AGES["year"])
    goals = f"{LOOP_MS_MAX:.0f} ms for the loop, {COMMAND_SECONDS_MAX:.0f} s for a command"
    print(f"The goals ({goals}) are {'met' if met else 'NOT met'}.")
    return 0 if met else 1


def _key(number: int) -> bytes:
    return b"/registry/pods/%06d" % number


def _value() -> bytes:
    """1 KiB that compresses to a quarter."""
    return os.urandom(256) * 4


def _times(traffic: Counter[str], factor: int) -> Counter[str]:
    return Counter({kind: count * factor for kind, count in traffic.items()})


def _read(path: str) -> bytes:
    with suppress(OSError):  # the process has ended
        return Path(path).read_bytes()
    return b""


if __name__ == "__main__":
    sys.exit(main())
