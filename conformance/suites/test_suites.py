"""A part of etcd's own tests that takes a minute; `make suites` runs all of them.

The tests give servers only seconds to start and to answer, so no other test runs meanwhile.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from conformance.suites.exceptions import DIFFERENT, LEFT_OUT
from conformance.suites.page import section, shown
from conformance.suites.results import Test, Verdicts, failures, outdated, unexplained, verdicts
from conformance.suites.run import LOGS, all_tests, run, runnable
from conformance.summary import COLUMNS, Counts, Recorder, count
from tests.support.datastore import Kind

pytestmark = [pytest.mark.alone, pytest.mark.nightly(part="conformance")]

BUILD_SECONDS_MAX = 1200
RUN_SECONDS_MAX = 400
JOBS = 2

PART = (
    "common/TestAuthTxn",
    "common/TestKVPut",
    "common/TestLeaseGrantAndList",
    "common/TestTxnSucc",
    "e2e/TestCtlV3Elect",
    "e2e/TestCtlV3Lock",
    "e2e/TestCtlV3MakeMirror",
    "e2e/TestCtlV3MemberAdd",
    "e2e/TestCtlV3Snapshot",
    "e2e/TestCtlV3WatchInteractiveNoTLS",
    "e2e/TestCurlV3Auth",
    "e2e/TestCurlV3KVTxn",
    "e2e/TestCurlV3LockOperations",
    "e2e/TestCurlV3Watch",
    "e2e/TestDeleteEventDrop_Issue18089",
    "e2e/TestEtcdMultiPeer",
    "e2e/TestMemberReplace",
    "e2e/TestStartWatcherFromCompactedRevision",
    "e2e/TestTxnRangeConsistency",
    "histories/TestMemberKilled",
)


@pytest.fixture(scope="module")
def runs() -> dict[Kind, Verdicts]:
    """Run the tests on both concurrently, since they mostly wait."""
    with ThreadPoolExecutor(len(COLUMNS)) as pool:
        return dict(zip(COLUMNS, pool.map(_ended, COLUMNS), strict=True))


def _ended(kind: Kind) -> Verdicts:
    chosen = [test for test in runnable() if str(test) in PART]
    return {name: ended for _, of_it in run(kind, chosen, JOBS) for name, ended in of_it.items()}


@pytest.mark.timeout(BUILD_SECONDS_MAX + RUN_SECONDS_MAX)
@pytest.mark.parametrize("kind", [Kind.KVSHIM, Kind.ETCD], ids=lambda kind: kind.value)
def test_etcd_suite_part_passes(
    kind: Kind, runs: dict[Kind, Verdicts], record_property: Recorder
) -> None:
    ended = runs[kind]
    passed = sum(ended[name] == "PASS" for name in PART)
    count(record_property, kind, Counts(passed, len(PART) - passed))
    assert not failures(ended), f"{LOGS / kind.value} says why"
    assert passed == len(PART)


@pytest.mark.timeout(BUILD_SECONDS_MAX)
def test_etcd_suite_page_shows_the_exceptions() -> None:
    assert shown() == section(), "run: python -m conformance.suites.page"


@pytest.mark.timeout(BUILD_SECONDS_MAX)
def test_etcd_suite_exceptions_name_existing_tests() -> None:
    there = {str(test) for test in all_tests()}
    assert len(there) > 300
    assert there.issuperset(PART)
    assert LEFT_OUT.keys() <= there
    assert {"/".join(name.split("/")[:2]) for name in DIFFERENT} <= there - LEFT_OUT.keys()


def test_etcd_suite_exception_covers_subtests() -> None:
    said = """
    --- FAIL: TestA (1.00s)
        --- FAIL: TestA/one (0.50s)
            --- FAIL: TestA/one/deep (0.50s)
        --- PASS: TestA/two (0.50s)
    """
    ended = verdicts(Test("e2e", "TestA"), said)
    assert failures(ended) == ["e2e/TestA/one/deep"]
    assert unexplained(ended, {"e2e/TestA/two": "why"}) == ["e2e/TestA/one/deep"]
    assert not unexplained(ended, {"e2e/TestA/one": "why"})
    assert outdated(ended, {"e2e/TestA/two": "why", "e2e/TestB": "why"}) == ["e2e/TestA/two"]


def test_etcd_suite_counts_an_unfinished_test_as_failed() -> None:
    assert failures(verdicts(Test("e2e", "TestA"), "panic: test timed out")) == ["e2e/TestA"]
