"""`python -m bench.instructions`: fails if requests take more instructions, or a node more memory.

It measures the compiled checkout and the previous release on this machine, since both depend on
the compiler, on Python and on the CPU. `make bench-instructions` compiles the checkout first.
"""

import argparse
import shutil
import sys
from pathlib import Path

from bench.instructions.counting import count_requests
from bench.instructions.memory import measure_memory
from bench.instructions.record import (
    FILE,
    GROWTH_MIB_MAX,
    GROWTH_PERCENT_MAX,
    Counts,
    Memory,
    Record,
    percent,
)
from bench.instructions.releases import COMPILED_PYTHON, compiled_release
from kvshim import __version__
from tests.support.datastore import REPOSITORY
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES


def as_toml(version: str, counts: Counts, memory: Memory) -> str:
    """A version's sections for `counts.toml`."""
    requests = [f"{request} = {round(count, -2):_}" for request, count in counts.items()]
    states = [f"{state} = {mib:.1f}" for state, mib in memory.items()]
    return "\n".join([f'[counts."{version}"]', *requests, "", f'[memory."{version}"]', *states, ""])


def measure(version: str, python: Path) -> tuple[Counts, Memory]:
    """Measure the kvshim of `python`, and print its sections."""
    counts, memory = count_requests(python), measure_memory(python)
    print(as_toml(version, counts, memory), flush=True)
    return counts, memory


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.instructions", description=__doc__)
    parser.add_argument("--release", choices=RELEASES, help="only measure this release")
    options = parser.parse_args(arguments)
    if shutil.which("valgrind") is None:
        parser.error("valgrind is not in PATH: install it")
    record = Record.parse(FILE.read_text())
    release = options.release or PREVIOUS_RELEASE
    counts_before, memory_before = measure(release, compiled_release(release))
    if options.release:
        return 0
    counts, memory = measure(__version__, REPOSITORY / COMPILED_PYTHON)
    for request, count in counts.items():
        print(f"{request}: {percent(counts_before[request], count):+.1f} %")
    for state, mib in memory.items():
        print(f"memory, {state}: {mib - memory_before[state]:+.1f} MiB")
    grown = {
        f"{GROWTH_PERCENT_MAX:g} %": record.unexplained(release, counts_before, counts),
        f"{GROWTH_MIB_MAX:g} MiB": record.unexplained_memory(release, memory_before, memory),
    }
    for limit, names in grown.items():
        if names:
            print(
                f"Grown by over {limit} since {release}: {', '.join(names)}. "
                f"Remove the cause, or state the reason in {FILE.relative_to(REPOSITORY)}.",
                file=sys.stderr,
            )
    return 1 if any(grown.values()) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
