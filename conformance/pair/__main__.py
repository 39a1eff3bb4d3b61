"""`make pair-faults`: faults on real pairs under load, and their pauses."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from conformance.backup.stores import SEAWEEDFS, cloud_variables
from conformance.pair.bucket import relayed_bucket
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.namespaces import permitted
from tests.system.pair.destinations import Share
from tests.system.pair.faults import FILE_SYSTEM
from tests.system.pair.pair import JoinedPair, Pair, mounted_share
from tests.system.pair.series import Blow, Circumstance, Effect, Series, plan
from tests.system.real_cuts.disk import why_unavailable

SERIES_FAULTS = 20
"""The time to check a history grows with the square of its length."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m conformance.pair", description=__doc__)
    parser.add_argument("destination", choices=["folder", "seaweedfs"])
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if reason := why_unavailable(FILE_SYSTEM):
        sys.exit(reason)
    if not permitted():
        sys.exit("needs network namespaces")
    for name in cloud_variables():
        del os.environ[name]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # ends the members, and unmounts
    blows, effects = plan(options.faults, options.seed), []
    writes = failures = 0
    for seed, at in enumerate(range(0, len(blows), SERIES_FAULTS), options.seed):
        directory = Path(tempfile.mkdtemp(prefix="kvshim-pair-"))
        chosen = blows[at : at + SERIES_FAULTS]
        try:
            writes += _run(options.destination, directory, seed, chosen, effects)
        except Exception:
            failures += 1
            print(f"FAILED; the logs are in {directory}\n{traceback.format_exc()}", flush=True)
        else:
            shutil.rmtree(directory)
    _summarize(effects)
    print(
        f"{options.destination}, seed {options.seed}: {len(effects)} faults, "
        f"{writes} acknowledged writes checked, {failures} series failed"
    )
    return int(failures > 0)


def _run(on: str, directory: Path, seed: int, blows: Sequence[Blow], effects: list[Effect]) -> int:
    def report(effect: Effect) -> None:
        effects.append(effect)
        pause = "" if effect.pause_seconds is None else f", pause {effect.pause_seconds:.2f} s"
        print(f"{time.strftime('%T')} {on} {len(effects)}, {effect.blow}{pause}", flush=True)

    with ExitStack() as stack:
        if on == "seaweedfs":
            destination = stack.enter_context(relayed_bucket(SEAWEEDFS, directory))
        else:
            destination = Share(stack.enter_context(mounted_share()))
        kind, network = (Pair, JoinedPair)[seed % 2], NetworkKind.NAMESPACES
        pair = stack.enter_context(kind(directory, destination.url, network=network, seed=seed))
        if on == "seaweedfs":
            destination.admit(pair)
        return Series(pair, destination, seed).run(blows, report)


def _summarize(effects: Sequence[Effect]) -> None:
    rows: dict[str, list[Effect]] = {}
    for each in effects:
        is_ready = each.blow.circumstance is Circumstance.READY
        rows.setdefault(str(each.blow if is_ready else each.blow.circumstance), []).append(each)
    line = "{:<42} {:>6} {:>22} {:>20}".format
    print("\n" + line("", "faults", "pause s, median / max", "load, median / max"))
    for name, chosen in sorted(rows.items()):
        pauses = [each.pause_seconds for each in chosen if each.pause_seconds is not None]
        loads = [each.load_average for each in chosen]
        print(line(name, len(chosen), _spread(pauses), _spread(loads)))


def _spread(values: Sequence[float]) -> str:
    return f"{median(values):.1f} / {max(values):.1f}" if values else ""


if __name__ == "__main__":
    sys.exit(main())
