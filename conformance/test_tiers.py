"""Each test runs in exactly one tier, by the commands that make would run.

It is here because collecting conformance/ needs that folder's libraries.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from dataclasses import dataclass

import pytest

from conformance.scheduling import ON_REQUEST
from tests.project.makefile import make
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


def runs_of(*targets):
    commands = make("-nr", "STRICT_SKIPS=1", *targets)
    runs = []
    for words in map(shlex.split, re.findall(r"-m pytest ([^;&\n]*)", commands)):
        if "--collect-only" in words or "-k" in words:
            continue
        paths = [word for word in words if word.startswith(("tests", "conformance"))]
        ignored = [word.partition("=")[2] for word in words if word.startswith("--ignore=")]
        ignored += [folder for option, folder in ON_REQUEST.items() if option not in words]
        marks = words[words.index("-m") + 1] if "-m" in words else ANY_MARKS
        runs.append(Run(tuple(paths), tuple(ignored), marks))
    return runs


@pytest.fixture(scope="module")
def tiers(tmp_path_factory):
    """The tiers of each test. Parts may repeat any test, so only their own count."""
    stages = " ".join(re.findall(r"(?m)^stage make (.*)", (REPOSITORY / ".ci/run").read_text()))
    parts = runs_of(*(f"part/{part}" for part in make("test-parts").split()))
    runs = {
        "ci": runs_of(*(word for word in stages.split() if word[0].isalpha())),
        "long": runs_of("test-long"),
        "parts": [run for run in parts if "part=" in run.marks] + runs_of("part/users"),
    }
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
    return {
        test: [tier for tier in runs if any(run.takes(test, matching) for run in runs[tier])]
        for test, matching in tests.items()
    }


def test_each_test_runs_in_exactly_one_tier(tiers):
    assert {test: found for test, found in tiers.items() if len(found) != 1} == {}


def test_ci_keeps_a_real_run_of_each_main_promise(tiers):
    in_ci = [test for test, found in tiers.items() if found == ["ci"]]
    missing = [
        promise
        for promise, path in REQUIRED_IN_CI.items()
        if not any(test.startswith(path) for test in in_ci)
    ]
    assert missing == []
