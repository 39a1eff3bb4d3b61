"""Every suite in `k8s.io/apiserver/pkg/storage/testing` passes on kvshim, as on etcd.

The driver (`*_test.go`) puts Kubernetes' storage, and then its watch cache, on a datastore, and
calls the suites by name. Both datastores are tested concurrently, since suites mostly wait. No
other test runs meanwhile: suites wait only a fifth of a second for an event.
"""

import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from conformance.build import TARGETS, binary, build, sources_of
from conformance.storage.page import (
    LOGS,
    NOT_ON_THE_CACHE,
    SUITES,
    Verdicts,
    log_of,
    section,
    shown,
    verdicts,
)
from conformance.summary import COLUMNS, Counts, Recorder, count
from tests.support.datastore import Kind

pytestmark = [pytest.mark.ci, pytest.mark.alone]

BUILD_SECONDS_MAX = 1200
RUN_SECONDS_MAX = 300

# Kubernetes runs its suites on an etcd without fsync. What others write to the disk is not tested
# here.
MEMORY = Path("/dev/shm")
IN_MEMORY = {"TMPDIR": str(MEMORY)} if MEMORY.is_dir() else {}

EXPORTED = re.compile(r"^func (Run\w+)\(.*\*?testing\.TB?\b", re.M)
CALLED = re.compile(r"\bsuites\.(Run\w+)\(")

ONLY_ON_THE_CACHE = {"RunTestOptionalWatchBookmarksWithCorrectResourceVersion"}


@pytest.fixture(scope="module")
def runs() -> dict[Kind, Verdicts]:
    """Run the suites on both datastores concurrently."""
    build(SUITES)
    build(TARGETS["etcd"])
    LOGS.mkdir(exist_ok=True)
    with ThreadPoolExecutor(len(COLUMNS)) as pool:
        return dict(zip(COLUMNS, pool.map(run, COLUMNS, map(log_of, COLUMNS)), strict=True))


def run(kind: Kind, log: Path) -> Verdicts:
    with log.open("wb") as out:
        subprocess.run(
            [binary(SUITES.name), "-test.v", f"-test.timeout={RUN_SECONDS_MAX}s"],
            env={**os.environ, **IN_MEMORY, "DATASTORE": str(kind.binary)},
            stdout=out,
            stderr=subprocess.STDOUT,
            timeout=RUN_SECONDS_MAX + 10,
            check=False,
        )
    return verdicts(log)


@pytest.mark.timeout(BUILD_SECONDS_MAX + RUN_SECONDS_MAX)
@pytest.mark.parametrize("kind", [Kind.KVSHIM, Kind.ETCD], ids=lambda kind: kind.value)
def test_kubernetes_storage_suite_passes(
    kind: Kind, runs: dict[Kind, Verdicts], record_property: Recorder
):
    ended = runs[kind]
    passed = sum(verdict == "PASS" for verdict in ended.values())
    count(record_property, kind, Counts(passed, len(ended) - passed))
    bad = [name for name, verdict in ended.items() if verdict != "PASS"]
    assert not bad, f"{log_of(kind)} says why"
    assert passed > 100, f"the run broke off; {log_of(kind)} says why"


def test_kubernetes_storage_page_shows_the_results(runs: dict[Kind, Verdicts]):
    assert shown() == section(runs), "run: python -m conformance.storage.page"


def test_kubernetes_storage_suites_are_all_driven(record_property: Recorder):
    for kind in COLUMNS:
        count(record_property, kind, Counts(1))
    sources = sources_of(SUITES, "k8s.io/apiserver/pkg/storage/testing").glob("*_tests.go")
    exported = {name for source in sources for name in EXPORTED.findall(source.read_text())}
    assert len(exported) > 50
    assert exported - called_on("store") == ONLY_ON_THE_CACHE
    assert exported - called_on("cacher") == NOT_ON_THE_CACHE.keys()


def called_on(layer: str) -> set[str]:
    return set(CALLED.findall(Path(__file__).with_name(f"{layer}_test.go").read_text()))
