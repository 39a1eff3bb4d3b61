"""Measures each command and each kind of request, and names the worst rows.

bench/README.md has the method. Exits with 1 if a row fails.
"""

import argparse
import os
import re
import shutil
import signal
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from bench import report, versions
from bench.everything import commands, requests, tables
from bench.everything.clients import GrpcCaller, JsonCaller
from bench.everything.meter import Row, RowCost, RowMeter, WrongAnswer
from bench.everything.objects import Workload, workload
from tests.support.datastore import BUILD_DIR, Kind
from tests.support.program import KVSHIM

SERVERS = (Kind.KVSHIM, Kind.ETCD)


@dataclass(frozen=True, slots=True)
class RowGroup:
    """Rows that run one after another on the same node."""

    name: str
    scene: Callable[[Kind, Workload, Path, RowMeter], AbstractContextManager[Any]]
    rows: Mapping[Kind, Sequence[Row[Any]]]


GROUPS = (
    RowGroup(
        "gRPC", partial(requests.scene, GrpcCaller), dict.fromkeys(SERVERS, requests.GRPC_ROWS)
    ),
    RowGroup(
        "JSON", partial(requests.scene, JsonCaller), dict.fromkeys(SERVERS, requests.JSON_ROWS)
    ),
    RowGroup(
        "command",
        commands.scene,
        {Kind.KVSHIM: commands.KVSHIM_ROWS, Kind.ETCD: commands.ETCD_ROWS},
    ),
)


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.everything", description=__doc__)
    add = parser.add_argument
    add("--sizes", type=int, nargs="+", default=[3_000, 30_000], metavar="OBJECTS")
    add("--only", default="", metavar="REGEX", help="these rows, such as 'gRPC.*list|undo'")
    add("--servers", type=Kind, nargs="+", choices=SERVERS, default=SERVERS)
    add("--program", type=Path, default=KVSHIM, help="another kvshim")
    add("--keep", type=Path, metavar="DIR", help="leave the stores and backups here, to profile")
    return parser.parse_args(arguments)


def measure(
    group: RowGroup, kind: Kind, objects: Workload, directory: Path, only: str
) -> Iterator[tuple[str, RowCost | None]]:
    """The cost of each chosen row; None, and the reason on stderr, for one that failed."""
    rows = [(f"{group.name}: {row.name}", row) for row in group.rows[kind]]
    chosen = {name for name, row in rows if row.name and re.search(only, name)}
    if not chosen:
        return
    meter = RowMeter()
    with group.scene(kind, objects, directory, meter) as scene:
        for name, row in rows:
            if name in chosen:
                chosen.remove(name)
                meter.settle()
                try:
                    yield name, meter.measure(partial(row.work, scene))
                except (WrongAnswer, grpc.RpcError) as error:
                    print(f"{kind}, {name} failed: {error}", file=sys.stderr)
                    yield name, None
            elif chosen and (row.is_needed or not row.name):
                row.work(scene)


def main(arguments: Sequence[str]) -> int:
    options = parse(arguments)
    if (program := options.program.absolute()) != KVSHIM:  # the launchers read it at their import
        os.execve(sys.executable, sys.orig_argv, os.environ | {"KVSHIM_PROGRAM": str(program)})
    versions.Program.now().compile()
    costs: dict[str, dict[tuple[Kind, int], RowCost]] = defaultdict(dict)
    failed = []
    BUILD_DIR.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BUILD_DIR) as scratch:
        for size in options.sizes:
            objects = workload(size)
            for group, kind in ((group, kind) for group in GROUPS for kind in options.servers):
                directory = Path(options.keep or scratch, f"{kind}-{group.name}-{size}").absolute()
                for name, cost in measure(group, kind, objects, directory, options.only):
                    print(f"{kind}, {size:,}, {name}:", *tables.cells(cost), file=sys.stderr)
                    if cost:
                        costs[name][kind, size] = cost
                    else:
                        failed.append(f"{name} ({kind}, {size:,})")
                if not options.keep:
                    shutil.rmtree(directory, ignore_errors=True)
    worst = tables.worst_rows(costs, max(options.sizes))
    text = f"{tables.all_rows(costs, options.sizes)}\n{tables.RULE}\n\n{worst}"
    if not failed and not options.only:
        print(f"Saved as {report.save_table('everything', text)}", file=sys.stderr)
    for reason, names in commands.LEFT_OUT.items():
        print(f"Left out ({reason}): {', '.join(names)}.")
    print(*(f"Failed: {name}" for name in failed), "", text, sep="\n", end="")
    return 1 if failed or not costs else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    sys.exit(main(sys.argv[1:]))
