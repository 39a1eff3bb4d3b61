"""Fuzzes for some seconds: `python -m conformance.fuzz 600`.

The corpus is kept in `build/fuzz/corpus`, where the next run continues. A finding is a file in
`build/fuzz`, which `python -m conformance.fuzz.harness FILE` runs again.
"""

import argparse
import re
import subprocess
import sys
from dataclasses import dataclass

from conformance.fuzz import seeds
from tests.support.datastore import BUILD_DIR, REPOSITORY

HERE = BUILD_DIR / "fuzz"
INPUT_BYTES_MAX = 4096
INPUT_SECONDS_MAX = 20
"""Time after which libFuzzer reports a hanging input. The harness itself counts CPU time."""
RSS_MIB_MAX = 512
STOP_SECONDS_MAX = 120


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a run."""

    passed: bool
    inputs: int
    report: str


def run(seconds: int, seed: int) -> Outcome:
    """Fuzz in a separate process."""
    seeds.write(HERE / "seeds")
    (HERE / "corpus").mkdir(exist_ok=True)
    options = {
        "seed": seed + 1,  # for 0, libFuzzer would choose one
        "max_total_time": seconds,
        "max_len": INPUT_BYTES_MAX,
        "timeout": INPUT_SECONDS_MAX,
        "rss_limit_mb": RSS_MIB_MAX,
        "artifact_prefix": f"{HERE}/",
        "print_final_stats": 1,
    }
    command = [sys.executable, "-m", "conformance.fuzz.harness"]
    command += [f"-{name}={value}" for name, value in options.items()]
    done = subprocess.run(
        [*command, str(HERE / "corpus"), str(HERE / "seeds")],
        cwd=REPOSITORY,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=seconds + STOP_SECONDS_MAX,
        text=True,
        errors="replace",
        check=False,
    )
    counted = re.search(r"number_of_executed_units: (\d+)", done.stdout)
    return Outcome(done.returncode == 0, int(counted[1]) if counted else 0, done.stdout)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n", maxsplit=1)[0])
    parser.add_argument("seconds", type=int)
    parser.add_argument("--seed", type=int, default=0)
    chosen = parser.parse_args()
    outcome = run(chosen.seconds, chosen.seed)
    print(outcome.report if not outcome.passed else f"{outcome.inputs} inputs, nothing found")
    return 0 if outcome.passed else 1


if __name__ == "__main__":
    sys.exit(main())
