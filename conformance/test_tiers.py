"""Each test runs in exactly one tier, by the commands that stubs receive from make.

It is here because collecting conformance/ needs that folder's libraries.
"""

import json
import os
import subprocess
import sys
from dataclasses import dataclass

import pytest

from conformance.scheduling import ON_REQUEST
from tests.project import stubbed
from tests.support.datastore import REPOSITORY

pytestmark = [pytest.mark.ci, pytest.mark.timeout(600)]

ANY_MARKS = "long or not long"
REQUIRED_IN_CI = {
    "the comparison with etcd": "conformance/differential/",
    "Kubernetes' storage tests": "conformance/storage/",
    "an API server": "conformance/kubernetes/test_story_1",
    "the released stores": "tests/system/released/test_stores.py::test_released_store_is_served",
    "the previous docs": "tests/system/released/test_documented.py",
    "failover": "tests/system/cluster/test_kills.py::test_frozen_leader_is_replaced",
    "a power cut": "tests/system/real_cuts/test_real_cuts.py::test_members_start_after_power_cuts",
    "a restore": "tests/backup/restore/test_restored_cluster.py",
    "an upgrade": "tests/system/cluster/test_rolling.py::test_rolling_upgrade",
    "front ends": "tests/node/front_ends/test_kills.py",
}


@dataclass(frozen=True)
class Run:
    """One call of pytest."""

    paths: tuple[str, ...]
    ignored: tuple[str, ...]
    marks: str

    def takes(self, test, matching):
        is_collected = test.startswith(self.paths) and not test.startswith(self.ignored)
        return is_collected and self.marks in matching


def runs_of(project, *command):
    code, _ = stubbed.run(project, *command)
    assert code == 0, command
    runs = []
    for _, words in stubbed.pytest_calls(project):
        if "-k" in words:
            continue
        paths = [word for word in words if word.startswith(("tests", "conformance"))]
        ignored = [word.partition("=")[2] for word in words if word.startswith("--ignore=")]
        ignored += [folder for option, folder in ON_REQUEST.items() if option not in words]
        marks = words[words.index("-m") + 1] if "-m" in words else ANY_MARKS
        runs.append(Run(tuple(paths), tuple(ignored), marks))
    return runs


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    """The calls of pytest in each tier."""
    commands = {"ci": ".ci/run", "long": "make test-long", "parts": "make test-all"}
    with_k3s = ("env", "K3S=k3s", "K3S_INSTALLER=install.sh")  # or its part is passed over
    return {
        tier: runs_of(tmp_path_factory.mktemp(tier), *with_k3s, *command.split())
        for tier, command in commands.items()
    }


@pytest.fixture(scope="module")
def tests(runs, tmp_path_factory):
    """The expressions of marks that match each test."""
    listing = tmp_path_factory.mktemp("tiers") / "listing.json"
    tests = {}
    for arguments in (["tests"], ["conformance", *ON_REQUEST]):
        listing.write_text(json.dumps([run.marks for each in runs.values() for run in each]))
        subprocess.run(
            [sys.executable, "-m", "pytest", *arguments, "--co", "-qq", "-ptests.support.listing"],
            cwd=REPOSITORY,
            env={**os.environ, "TEST_LISTING": str(listing)},
            check=True,
        )
        tests |= json.loads(listing.read_text())
    return tests


def selects_its_own(run):
    return "part=" in run.marks or run.paths == (ON_REQUEST["--users"],)


@pytest.fixture(scope="module")
def tiers(runs, tests):
    """The tiers of each test. Parts may repeat any test, so only their own count."""
    own = runs | {"parts": list(filter(selects_its_own, runs["parts"]))}
    return {
        test: [tier for tier in own if any(run.takes(test, matching) for run in own[tier])]
        for test, matching in tests.items()
    }


def test_each_test_runs_in_exactly_one_tier(tiers):
    assert {test: found for test, found in tiers.items() if len(found) != 1} == {}


def test_parts_include_the_other_tiers(runs):
    assert {*runs["ci"], *runs["long"]} <= set(runs["parts"])


def test_each_call_of_pytest_in_a_part_finds_tests(runs, tests):
    """A part need not have tests of both turns, with and without the mark `alone`."""
    idle = [
        run
        for run in runs["parts"]
        if not run.marks.endswith(" and alone")
        and not any(run.takes(test, matching) for test, matching in tests.items())
    ]
    assert idle == []


def test_ci_keeps_a_real_run_of_each_main_promise(tiers):
    in_ci = [test for test, found in tiers.items() if found == ["ci"]]
    missing = [
        promise
        for promise, path in REQUIRED_IN_CI.items()
        if not any(test.startswith(path) for test in in_ci)
    ]
    assert missing == []
