"""`python -m bench.compare OLD NEW...`: is one kvshim program slower than another at full speed?

A shared machine's speed drifts by more than most changes gain or lose. So each program gets its own
server and load generator, and these pairs take turns of a tenth of a second while the others are
suspended. Name one program twice to see the noise that is left. Exits with 1 and a short error if a
response is wrong.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from bench import load
from bench.load import ROOT, Flags, LoadError
from bench.paced import table
from bench.runner import FAILURES
from bench.trial import Figures
from tests.support.datastore import Datastore, Kind

TURN_SECONDS = 0.1
PHASES = "create,update,late,get,list,stream,paged,delete"


class Pair:
    """A server and its load generator, which are suspended between their turns."""

    def __init__(self, server: Datastore, phases: Sequence[str], flags: Flags) -> None:
        self._server = server
        command = load.command(phases, flags, server.client_url, server.pid)
        pipe = subprocess.PIPE
        self._client = subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True)
        self._signal(signal.SIGSTOP)

    def is_done(self) -> bool:
        """True once the load has ended. Raises `LoadError` if it has failed."""
        if self._client.poll():
            reason = self._client.communicate()[1].strip().rpartition("\n")[2]
            raise LoadError(f"kvshim {self._server.directory.name}: {reason}")
        return self._client.returncode == 0

    def take_turn(self) -> None:
        """Run for one turn. A pair that is done takes its turns too, so that no other gets more."""
        self._signal(signal.SIGCONT)
        time.sleep(TURN_SECONDS)
        self._signal(signal.SIGSTOP)

    def figures(self, pairs: int) -> Figures:
        """The time of each phase, without the turns of the other pairs."""
        output, _ = self._client.communicate()
        figures = {}
        for name, phase in json.loads(output)["phases"].items():
            figures[f"{name}, s"] = phase["seconds"] / pairs
            figures[f"{name}, server CPU s"] = phase["server_cpu_seconds"]
        return figures

    def close(self) -> None:
        """End the load generator, and resume the server so that it can be stopped."""
        with self._client:
            self._client.kill()
        self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        os.kill(self._server.pid, number)
        self._client.send_signal(number)


def compare(
    programs: Sequence[Path], phases: Sequence[str], flags: Flags, directory: Path
) -> dict[str, Figures]:
    """Run the load generator's phases on each program."""
    with ExitStack() as stack:
        pairs = {}
        for number, program in enumerate(programs, 1):
            # With PYTHONPATH, all programs might import the same sources.
            command = ["env", "-u", "PYTHONPATH", str(program)]
            server = Datastore(Kind.KVSHIM, directory / str(number), program=command)
            pair = pairs[f"kvshim {number}"] = Pair(stack.enter_context(server), phases, flags)
            stack.callback(pair.close)
        while sum(pair.is_done() for pair in pairs.values()) < len(pairs):
            for pair in pairs.values():
                pair.take_turn()
        return {name: pair.figures(len(pairs)) for name, pair in pairs.items()}


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.compare", description=__doc__)
    parser.add_argument("programs", nargs="+", type=Path, metavar="PROGRAM")
    parser.add_argument(
        "--phases",
        default=PHASES,
        metavar=PHASES,
        help="leave out any but create; late needs update",
    )
    parser.add_argument("--objects", type=int, default=50_000, metavar="50000")
    parser.add_argument("--repeats", type=int, default=5, metavar="5", help="of each read")
    parser.add_argument("--late-events", type=int, default=1000, metavar="1000")
    parser.add_argument("--late-pause", default="3s", metavar="3s", help="before late watchers")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str]) -> int:
    """Run in a temporary directory under `build/`."""
    options = parse(arguments)
    flags = {
        "n": options.objects,
        "get-passes": options.repeats,
        "list-repeats": options.repeats,
        "watchers": 20 * options.repeats,
        "late-events": options.late_events,
        "late-pause": options.late_pause,
    }
    programs = [program.absolute() for program in options.programs]
    try:
        load.build()
        with tempfile.TemporaryDirectory(prefix="bench-compare-", dir=ROOT / "build") as directory:
            print(table(compare(programs, options.phases.split(","), flags, Path(directory))))
    except (*FAILURES, KeyboardInterrupt) as failure:
        print(f"bench.compare: {str(failure) or 'interrupted'}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers
    sys.exit(main(sys.argv[1:]))
