"""`python -m bench.paced [PROGRAM...]`: Kubernetes' requests at a fixed rate, for tuning.

etcd and every given kvshim program serve the same requests at the same time, so that a busy machine
slows all alike. The members' pids are printed, for `perf` and `strace`. Exits with 1 and a short
error if a response is wrong or an event is missing.
"""

import argparse
import json
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from bench import load
from bench.footprint.stores import Store, running
from bench.load import LOADGEN, ROOT, LoadError
from bench.runner import FAILURES
from bench.trial import Contender, Figures
from conformance import build
from tests.support.datastore import Kind
from tests.support.program import KVSHIM


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.paced", description=__doc__)
    parser.add_argument("programs", nargs="*", type=Path, default=[KVSHIM], metavar="PROGRAM")
    parser.add_argument("--members", type=int, choices=[1, 3], default=3)
    parser.add_argument("--load-seconds", type=float, default=30.0, metavar="30")
    parser.add_argument("--rest-seconds", type=float, default=20.0, metavar="20")
    parser.add_argument("--no-etcd", action="store_true", help="compare with the first program")
    parser.add_argument("--kvshim-flag", action="append", default=[], metavar="FLAG")
    return parser.parse_args(arguments)


def serve(store: Store, load_seconds: float, rest_seconds: float) -> Figures:
    """Put the load and then the requests of a cluster at rest on a store. Raises `LoadError`."""
    command = [str(LOADGEN), "paced", f"--endpoints={store.client_urls}"]
    command += [f"--phases=load={load_seconds}s,rest={rest_seconds}s,rest=0.2s"]
    command += load.tls_flags(store.tls)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True) as client:
        assert client.stdout is not None
        assert client.stderr is not None
        # The last phase only keeps the connections open during the reading before it.
        readings = [store.read() for line in client.stdout if json.loads(line)]
        if client.wait():
            raise LoadError(f"{store.contender.name}: {client.stderr.read().strip()}")
    connected, loaded, rested, _ = readings
    return {
        "CPU under load, % of a core": loaded.cpu_percent_since(connected),
        "CPU at rest, % of a core": rested.cpu_percent_since(loaded),
        "peak RSS of a member, MiB": rested.largest.rss_peak_mib,
        "anonymous after the load, MiB": loaded.largest.anonymous_mib,
        "RSS at the end, MiB": rested.largest.rss_mib,
        "anonymous at the end, MiB": rested.largest.anonymous_mib,
    }


def compare(
    contenders: Sequence[Contender], options: argparse.Namespace, directory: Path
) -> dict[str, Figures]:
    """Start all stores, and then load them at the same time."""
    with ExitStack() as stack:
        stores = []
        for number, contender in enumerate(contenders):
            store = stack.enter_context(
                running(contender, options.members, directory / str(number))
            )
            pids = " ".join(str(member.pid) for member in store.members)
            print(f"{contender.name}: {contender.program}, pids {pids}", flush=True)
            stores.append(store)
        print(f"The load begins; data and logs are in {directory}", flush=True)
        with ThreadPoolExecutor(len(stores)) as pool:
            found = pool.map(
                lambda store: serve(store, options.load_seconds, options.rest_seconds), stores
            )
            return {each.name: figures for each, figures in zip(contenders, found, strict=True)}


def table(results: Mapping[str, Figures]) -> str:
    """Format a column for each store, with its ratios to the first."""
    first = next(iter(results.values()))
    lines = [f"{'':30}" + "".join(f"{name:>17}" for name in results)]
    for label, base in first.items():
        cells = [
            f"{each[label]:.2f}" + (f" ({each[label] / base:.2f}x)" if base else "")
            for each in results.values()
        ]
        lines.append(f"{label:30}" + "".join(f"{cell:>17}" for cell in cells))
    return "\n".join(lines)


def main(arguments: Sequence[str]) -> int:
    """Run in a directory under `build/`, which is kept on failure."""
    options = parse(arguments)
    contenders = [] if options.no_etcd else [Contender("etcd", Kind.ETCD, Kind.ETCD.binary)]
    for number, program in enumerate(options.programs, 1):
        name = f"kvshim {number}"
        contenders.append(Contender(name, Kind.KVSHIM, program.absolute(), options.kvshim_flag))
    try:
        for name in ("etcd", "etcdctl"):
            build.build(build.TARGETS[name])
        load.build()
        directory = Path(tempfile.mkdtemp(prefix="bench-paced-", dir=ROOT / "build"))
        print(table(compare(contenders, options, directory)))
    except (*FAILURES, KeyboardInterrupt) as failure:
        print(f"bench.paced: {str(failure) or 'interrupted'}", file=sys.stderr)
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    sys.exit(main(sys.argv[1:]))
