"""Measures `kvshim du`, `history`, `sql` and `ui` on a large store, beside a node that writes."""

import json
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import cycle
from pathlib import Path
from typing import Any

import psutil

from bench.load import LoadError
from bench.trial import Figures, Measurement, Outcome, Trial
from bench.usage import proc_number
from kvshim.base.types import NO_LEASE
from kvshim.logs import LogEvent
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.ui.support import running_ui
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.program import KVSHIM
from tests.support.waiting import repeating, wait_until

GROWTH = 10
PUTS_PER_SECOND = 100
BATCH = 500
NODES = 100

SMALL_WAL = "--wal-bytes-max=4MiB"
"""The node then resets its WAL every few seconds, and reports a reader that prevents that."""

NO_QUOTA = "--quota-backend-bytes=-1"
"""A million objects exceed the default quota."""

COMMANDS = {
    "du": ["du"],
    "sql": [
        "sql",
        "--timeout=600",
        "SELECT field(object, 'spec.nodeName'), count(*) FROM objects"
        " WHERE resource = 'pods' GROUP BY 1",
    ],
    "history": ["history", "-n", "team-0"],
}

# A child's peak memory begins at that of its parent, so the parent must be small.
_TIMER = """import os, sys
_, status, used = os.wait4(os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ), 0)
print(used.ru_utime + used.ru_stime, used.ru_maxrss / 1024, file=sys.stderr)
sys.exit(os.waitstatus_to_exitcode(status))"""


def inspect(trial: Trial) -> Outcome:
    """Run each command at the usual size."""
    figures = _measure(trial, trial.scale.inspected_objects)
    return Outcome({f"inspect_{name}": value for name, value in figures.items()})


def tenfold(trial: Trial) -> Outcome:
    """Run each command at the usual size and at ten times that, and compare."""
    usual = _measure(trial, trial.scale.inspected_objects)
    large = _measure(trial, trial.scale.inspected_objects * GROWTH)
    figures = {f"tenfold_{name}": large[name] / usual[name] for name in usual if name != "pinned"}
    return Outcome({**figures, "tenfold_pinned": large["pinned"]}, {"usual": usual, "large": large})


def _measure(trial: Trial, objects: int) -> Figures:
    flags = (*trial.flags, SMALL_WAL, NO_QUOTA)
    node = Datastore(Kind.KVSHIM, trial.directory / str(objects), flags)
    _fill(node.data_dir, objects)
    figures: Figures = {}
    answers: dict[str, Any] = {}
    with node, _writing(node):
        for name, command in COMMANDS.items():
            answers[name], seconds, mib = _run([*command, f"--data-dir={node.data_dir}"])
            figures |= {f"{name}_cpu_seconds": seconds, f"{name}_rss_mib": mib}
        figures |= _first_view(node, objects)
        figures["pinned"] = node.log.read_text().count(LogEvent.WAL_PINNED)
        _require_pin_is_reported(node, int(figures["pinned"]))
    pods = sum(count for node_name, count in answers["sql"]["rows"] if node_name)
    found = (answers["du"]["total"]["keys"], pods, bool(answers["history"]["changes"]))
    if found != (objects, len(range(0, objects, 5)) + len(range(1, objects, 5)), True):
        raise LoadError(f"wrong answers for {objects:,} objects: {found}")
    return figures


def _run(arguments: list[str]) -> tuple[Any, float, float]:
    """The command's answer, its CPU seconds, and its peak memory in MiB."""
    command = [sys.executable, "-S", "-c", _TIMER, str(KVSHIM), *arguments, "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=900, check=False)
    if done.returncode != 0:
        raise LoadError(f"kvshim {arguments[0]} failed: {done.stderr}")
    seconds, mib = map(float, done.stderr.splitlines()[-1].split())
    return json.loads(done.stdout), seconds, mib


def _first_view(node: Datastore, objects: int) -> Figures:
    """What `kvshim ui` takes to answer all that its page first asks. Its start is not counted."""
    with running_ui(node.data_dir.parent, f"--data-dir={node.data_dir}") as ui:
        process = psutil.Process(ui.pid)
        before = sum(process.cpu_times()[:2])
        ui.get("health")
        keys = ui.get("usage")["total"]["keys"]
        ui.get("reach")
        changes = ui.get("changes", span=3600, limit=50, quiet=1, fold=1)["changes"]
        ui.get("activity", span=3600, quiet=1)
        seconds = sum(process.cpu_times()[:2]) - before
        peak_kib = proc_number(Path(f"/proc/{ui.pid}/status"), "VmHWM:")
    if (keys, len(changes)) != (objects, 50):
        raise LoadError(f"the page shows {keys:,} of {objects:,} keys, and {len(changes)} changes")
    return {"ui_cpu_seconds": seconds, "ui_rss_mib": peak_kib / 1024}


def _pod(number: int) -> bytes:
    """About 4 KB, of which the managed fields are half, as in a real Pod."""
    fields = {f"f:field{each}": {} for each in range(50)}
    managers = [{"manager": name, "fieldsV1": fields} for name in ("kubelet", "controller")]
    variables = [{"name": f"SETTING_{each}", "value": "v" * 30} for each in range(20)]
    container = {"name": "app", "image": "registry.example.com/app:1.4.2", "env": variables}
    conditions = [{"type": f"Condition{each}", "status": "True"} for each in range(5)]
    return as_protobuf(
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "app", "labels": {"app": "app"}, "managedFields": managers},
            "spec": {"nodeName": f"node-{number}", "containers": [container, container]},
            "status": {"phase": "Running", "conditions": conditions},
        }
    )


def _key(number: int) -> bytes:
    """Two of five objects are Pods. A namespace has 1,000 objects."""
    resource = ("pods", "pods", "configmaps", "configmaps", "configmaps")[number % 5]
    return f"/registry/{resource}/team-{number // 1000}/app-7d9f8b6c5d-{number:07}".encode()


def _fill(data_dir: Path, objects: int) -> None:
    """Write a compacted store, in which one object of twenty has changed since."""
    pods = [_pod(number) for number in range(NODES)]
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}, "data": {"a": "x" * 1800}}
    config_map = as_protobuf(config)

    def write(numbers: range) -> None:
        for start in range(0, len(numbers), BATCH):
            with store.write() as batch:
                txn = batch.begin()
                for number in numbers[start : start + BATCH]:
                    value = pods[number % NODES] if number % 5 < 2 else config_map
                    txn.put(_key(number), value, NO_LEASE)
                txn.finish()

    data_dir.mkdir(parents=True)
    with closing(Store(Backend.open(data_dir / "kv-1.db"))) as store:
        write(range(objects))
        with store.write() as batch:
            batch.compact(batch.revision)
        while store.run_upkeep():
            pass
        write(range(0, objects, 20))


@contextmanager
def _writing(node: Datastore) -> Iterator[None]:
    """Update one Pod until the block ends."""
    values = cycle([_pod(1), _pod(0)])
    with (
        closing(EtcdClient(node.target)) as client,
        repeating(lambda: client.put(_key(0), next(values)), 1 / PUTS_PER_SECOND),
    ):
        yield


def _require_pin_is_reported(node: Datastore, reported: int) -> None:
    """Hold one transaction open: a count of 0 means something only if this would have raised it."""
    uri = f"file:{node.data_dir / 'kv-1.db'}?mode=ro"
    with closing(sqlite3.connect(uri, uri=True)) as db:
        db.execute("BEGIN")
        db.execute("SELECT revision FROM state").fetchall()
        wait_until(lambda: node.log.read_text().count(LogEvent.WAL_PINNED) > reported, 120)


INSPECT = Measurement("inspect", "du, sql and history", inspect, rounds=1, servers=(Kind.KVSHIM,))
TENFOLD = Measurement(
    "tenfold",
    "du, sql and history on ten times the objects; needs 4 GiB of disk",
    tenfold,
    rounds=1,
    rounds_full=1,
    servers=(Kind.KVSHIM,),
    usual=False,
)
