"""Runs etcd's tests, each in its own network and process namespace.

All of etcd's tests start servers on the same ports. In separate networks several tests run
concurrently, on etcd and on kvshim, and reach only what they started. When a test ends, all its
processes end too.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from conformance.suites.exceptions import DIFFERENT, LEFT_OUT
from conformance.suites.programs import HERE, PACKAGES, ROOM, link_files, prepare, tests_program
from conformance.suites.results import Test, Verdicts, unexplained, verdicts
from tests.support.datastore import Kind

TEST_SECONDS_MAX = 600
HOPELESS_SECONDS_MAX = 60
"""Some tests that are known to fail on kvshim wait for ever."""
LOGS = ROOM / "logs"

NETWORK = "ip link set lo up && ip address add 8.8.8.8/32 dev lo"
"""Some tests need an address besides 127.0.0.1, and take the one that leads to 8.8.8.8, which is
the network's own here. All other addresses are unreachable at once, those of name servers too: Go
asks these for
more than addresses, and would wait."""

ALONE = [
    *("unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"),
    *("sh", "-c", f'{NETWORK} && "$@"', "sh"),
]
"""The shell stays as the first process, which reaps orphans."""

LOG_READERS = {
    Kind.ETCD: {},
    Kind.KVSHIM: {"LOG_READER": f"{sys.executable} -P {HERE / 'entries.py'}"},
}
"""The history checker reads etcd's log itself."""

MEMORY = Path("/dev/shm")
"""Disks are not tested. Tests that wait only a second would depend on them."""


def all_tests() -> list[Test]:
    """All tests of the packages."""
    listed = [Test(package, name) for package in PACKAGES for name in _listed(package)]
    return [test for test in listed if test.name.startswith("Test")]


def runnable() -> list[Test]:
    """The tests that are not left out."""
    return [test for test in all_tests() if str(test) not in LEFT_OUT]


def _listed(package: str) -> list[str]:
    return subprocess.run(
        [tests_program(package), "-test.list", "."],
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    ).stdout.splitlines()


def run(kind: Kind, chosen: Iterable[Test], jobs: int) -> Iterator[tuple[Test, Verdicts]]:
    """Run the tests on a datastore, several at a time. Yields each result as soon as it is known.

    The tests give a cluster ten seconds to start, which is enough only on an idle machine. So
    unexpected failures are tried once more, one test after the other.
    """
    programs = prepare(kind)
    again = []
    with ThreadPoolExecutor(jobs) as pool:
        running = {pool.submit(_run, kind, programs, test): test for test in chosen}
        for done in as_completed(running):
            test, ended = running[done], done.result()
            if unexplained(ended, expected(kind)) and jobs > 1:
                again.append(test)
            else:
                yield test, ended
    for test in again:
        yield test, _run(kind, programs, test)


def expected(kind: Kind) -> Mapping[str, str]:
    """The tests that are known to fail, with reasons."""
    return DIFFERENT if kind is Kind.KVSHIM else {}


def log_of(kind: Kind, test: Test) -> Path:
    """The output of the test and its servers."""
    return LOGS / kind.value / test.package / f"{test.name}.log"


def _run(kind: Kind, programs: Path, test: Test) -> Verdicts:
    log = log_of(kind, test)
    log.parent.mkdir(parents=True, exist_ok=True)
    directory = tempfile.mkdtemp(prefix="suites-", dir=MEMORY if MEMORY.is_dir() else None)
    working = link_files(Path(directory), test.package)
    hopeless = str(test) in expected(kind)
    seconds_max = HOPELESS_SECONDS_MAX if hopeless else TEST_SECONDS_MAX
    command = [*ALONE, str(tests_program(test.package)), f"-bin-dir={programs}"]
    command += ["-test.v", f"-test.run=^{test.name}$", f"-test.timeout={seconds_max}s"]
    with log.open("wb") as out:
        try:
            subprocess.run(
                command,
                cwd=working,
                env={**os.environ, "TMPDIR": directory, **LOG_READERS[kind]},
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=subprocess.STDOUT,
                timeout=seconds_max + 20,
                check=False,
            )
        except subprocess.TimeoutExpired:
            out.write(b"\nsuites: killed\n")
        finally:
            shutil.rmtree(directory, ignore_errors=True)
    return verdicts(test, log.read_text(errors="replace"))
