"""`python -m bench.pair`: compares the writes of a healthy pair with those of three members.

Both clusters run throughout, with backups to a folder, and take the load in turns. One client
writes to the leader; 64 are spread over all members.
"""

import argparse
import os
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import load
from kvshim.logs import LogEvent
from tests.system.cluster.cluster import Cluster
from tests.system.pair.pair import Pair, shared_folder

OBJECTS_BY_CLIENTS = {1: 300, 64: 3_000}


def writes_per_second(cluster: Cluster, clients: int) -> float:
    leader = cluster.wait_leader()
    urls = ",".join(each.client_url for each in ([leader] if clients == 1 else cluster.members))
    flags = {"n": OBJECTS_BY_CLIENTS[clients], "workers": clients, "connections": min(clients, 6)}
    phases = load.run(load.WRITES, {**flags, "timeout": "60s"}, urls, leader.pid)
    return load.together_per_second(phases, *load.WRITES)


def compare(pair: Pair, three: Cluster, clients: int, rounds: int) -> str:
    """Return a row of the table."""
    rates: dict[Cluster, list[float]] = {pair: [], three: []}
    for number in range(rounds):
        for cluster in (pair, three) if number % 2 else (three, pair):
            rates[cluster].append(writes_per_second(cluster, clients))
    ratios = [ours / theirs for ours, theirs in zip(rates[pair], rates[three], strict=True)]
    return (
        f"| {clients} | {median(rates[pair]):,.0f} | {median(rates[three]):,.0f} "
        f"| {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |"
    )


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.pair", description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args(arguments)
    load.build()
    print(f"Medians of {options.rounds} rounds. Load average before: {os.getloadavg()[0]:.1f}\n")
    with ExitStack() as stack:
        enter = stack.enter_context
        directory = Path(enter(tempfile.TemporaryDirectory(dir=load.ROOT / "build")))
        pair = enter(Pair(directory / "pair", enter(shared_folder())))
        three = enter(Cluster(3, directory / "three", f"--backup-to={enter(shared_folder())}"))
        three.start()
        pair.start()
        pair.turn_on()
        print("| clients | pair, writes/s | three members, writes/s | ratio |")
        print("| ---: | ---: | ---: | ---: |")
        for clients in OBJECTS_BY_CLIENTS:
            print(compare(pair, three, clients, options.rounds), flush=True)
        if any(LogEvent.CONTINUING_ALONE in each.log.read_text() for each in pair.members):
            print("bench-pair: a member wrote alone; repeat on a quiet machine", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
