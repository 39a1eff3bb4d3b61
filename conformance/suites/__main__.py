"""etcd's tests on kvshim: `make suites`, or `python -m conformance.suites KV Lease`.

Prints the result of each test. Fails if a test fails that is not in the table of exceptions, or if
one passes that is in it. Unexpected failures are repeated on etcd, to show whether the test or the
machine is to blame. etcd's results never change the exit code.
"""

import argparse
import re
import sys
from collections.abc import Sequence

from conformance.suites.results import Test, failures, outdated, unexplained
from conformance.suites.run import expected, log_of, run, runnable
from tests.support.datastore import Kind

KINDS = (Kind.ETCD, Kind.KVSHIM)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m conformance.suites", description=__doc__)
    parser.add_argument("--on", choices=[kind.value for kind in KINDS], help="only on this one")
    parser.add_argument("--jobs", type=int, default=2, help="so many tests at the same time")
    parser.add_argument("patterns", nargs="*", help="regular expressions: only tests named so")
    options = parser.parse_args()
    pattern = re.compile("|".join(options.patterns))
    chosen = [test for test in runnable() if pattern.search(str(test))]
    if options.on == Kind.ETCD.value:
        _try(Kind.ETCD, chosen, options.jobs)
        return 0
    surprises = _try(Kind.KVSHIM, chosen, options.jobs)
    if not options.on and (failed := [test for test, new in surprises.items() if new]):
        _try(Kind.ETCD, failed, options.jobs)
    return 1 if surprises else 0


def _try(kind: Kind, chosen: Sequence[Test], jobs: int) -> dict[Test, list[str]]:
    """Returns the tests that need attention, each with its unexplained failures."""
    passed, bad, surprises = 0, [], {}
    for test, ended in run(kind, chosen, jobs):
        failed = failures(ended)
        new, old = unexplained(ended, expected(kind)), outdated(ended, expected(kind))
        passed += not failed
        word = "FAIL" if new else "differs, as is known" if failed else "pass"
        print(f"{kind.value}: {word}: {test}", *new, flush=True)
        bad += [f"{name} fails: {log_of(kind, test)}" for name in new]
        bad += [f"{name} passes: take it out of exceptions.py" for name in old]
        if new or old:
            surprises[test] = new
    print(f"\n{kind.value}: {passed} of {len(chosen)} tests passed", *bad, sep="\n", flush=True)
    return surprises


if __name__ == "__main__":
    sys.exit(main())
