"""Runs the tests of `tests/serving/api` where `make test` does not.

On etcd they prove that they demand what etcd does. On a front end, and on kvshim's other
transport, they prove that clients see no difference.

The tests run in a separate process, since they have options and fixtures of their own.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from conformance.summary import Counts, Recorder, count
from tests.support.datastore import Kind

ROOT = Path(__file__).resolve().parent.parent
WHERE = {
    "--datastore=etcd": [],
    "--datastore=front-end": [pytest.mark.nightly(part="conformance")],
    "--transport=grpcio": [pytest.mark.nightly(part="conformance")],
}
SECONDS_MAX = 1200
LINES_SHOWN = 60
ENDED = re.compile(r"(\d+) (\w+)")


@pytest.mark.timeout(SECONDS_MAX + 10)
@pytest.mark.parametrize(
    "where",
    [
        pytest.param(where, marks=[pytest.mark.xdist_group(where), *marks])
        for where, marks in WHERE.items()
    ],
)
def test_api_tests_pass_elsewhere(where: str, record_property: Recorder):
    if "etcd" in where and not (ROOT / "build" / "etcd").exists():
        pytest.fail("build/etcd is missing; `python conformance/build.py etcd` builds it")
    command = [sys.executable, "-m", "pytest", "tests/serving/api", where, "-q", "-x"]
    done = subprocess.run(
        [*command, "-p", "no:cacheprovider"],
        cwd=ROOT,
        timeout=SECONDS_MAX,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    ended = {how: int(number) for number, how in ENDED.findall(done.stdout.splitlines()[-1])}
    kind = Kind.ETCD if "etcd" in where else Kind.KVSHIM
    count(record_property, kind, Counts(**{how: ended.get(how, 0) for how in ("passed", "failed")}))
    shown = done.stdout.splitlines()[-LINES_SHOWN:]
    failed = [line for line in shown if line.startswith(("FAILED", "ERROR"))]
    assert done.returncode == 0, "\n".join(failed + shown)  # a summary has only the first line
