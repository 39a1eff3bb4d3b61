"""kvshim answers like etcd: sequences that once differed, three fixed seeds, and the run's own.

The suite can tell servers apart: it finds differences in kine at once.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from conformance.build import TARGETS, build
from conformance.differential import suite
from conformance.differential.client import Client
from conformance.differential.compare import Difference, first_difference
from conformance.differential.differences import FREE, RULES
from conformance.differential.generate import sequence
from conformance.differential.others import maintenance
from conformance.differential.pair import Pair, Result
from conformance.differential.run import Transcript
from conformance.differential.shrink import shrink
from conformance.differential.steps import Sequence, load
from kvshim.pb.etcd import rpc_pb2
from tests.support.datastore import Kind
from tests.support.seeds import run_seed

pytestmark = pytest.mark.ci

SEEDS = ("one", "two", "three", str(run_seed()))
REQUESTS = int(os.environ.get("DIFFERENTIAL_REQUESTS", "200000"))
REQUESTS_IN_CI = 20_000
SECONDS_MAX = 1800
KINE_REQUESTS = 600
KEPT = sorted(suite.FOUND.glob("*.json"))


@pytest.fixture(scope="module")
def pair() -> Iterator[Pair]:
    """One pair for all short stories. Each leaves it empty unless it fails."""
    build(TARGETS["etcd"])
    with Pair(Kind.KVSHIM) as started:
        yield started


@pytest.mark.parametrize("path", KEPT, ids=lambda path: path.stem)
def test_differential_sequences_that_once_differed(pair: Pair, path: Path):
    pair.restart()
    difference = pair.run(load(path)).difference
    assert difference is None, str(difference)


@pytest.mark.timeout(SECONDS_MAX)
@pytest.mark.parametrize(
    "requests",
    [REQUESTS_IN_CI, pytest.param(REQUESTS, marks=pytest.mark.nightly(part="conformance"))],
)
@pytest.mark.parametrize(
    "seed",
    [pytest.param(seed, marks=pytest.mark.xdist_group(f"differential-{seed}")) for seed in SEEDS],
)
def test_differential_random_requests_have_equal_answers(seed: str, requests: int):
    """A share of the requests for each seed, so that each pytest worker takes one."""
    build(TARGETS["etcd"])
    share = suite.Share(Kind.KVSHIM, (seed,), 0, 1, -(-requests // len(SEEDS)))
    report = suite.run_share(share)
    suite.write(report.found)
    told = "\n".join(f"seed {found.seed}: {found.difference}" for found in report.found)
    assert not report.found, f"{told}\nseed {seed}; shortest forms are in {suite.FOUND}"
    assert report.requests >= share.requests
    print(f"{report.requests} requests in {report.sequences} sequences, all alike")


@pytest.mark.nightly(part="conformance")
@pytest.mark.timeout(300)
@pytest.mark.skipif(not Kind.KINE.binary.exists(), reason="needs build/kine")
def test_differential_tells_kine_from_etcd():
    share = suite.Share(Kind.KINE, ("kine",), 0, 1, KINE_REQUESTS, tries_max=0)
    assert suite.run_share(share).found


def test_differential_finds_and_shortens_a_wrong_answer(pair: Pair):
    """The table of exceptions normally hides this wrong answer, which may differ."""
    made = sequence("shorten/1")
    made.insert(len(made) // 2, {"call": "Maintenance/Status", "request": {}})
    assert pair.run(made).difference is None

    def shows_status(candidate: list[dict[str, object]]) -> bool:
        return any(step.get("call") == "Maintenance/Status" for step in candidate)

    assert shrink(made, shows_status, 1000) == [{"call": "Maintenance/Status", "request": {}}]


@pytest.mark.parametrize(("sessions", "differs"), [(False, True), (True, False)])
def test_differential_ignores_the_order_of_leases_only_if_etcd_renews_them(
    sessions: bool, differs: bool
):
    """Seen in 2 of 360 runs of `lock-given-up` on a busy machine, between etcd and itself."""
    told = [Transcript(sessions=sessions), Transcript(sessions=sessions)]
    for transcript, leases in zip(told, ((1, 2), (2, 1)), strict=True):
        statuses = [rpc_pb2.LeaseStatus(ID=lease) for lease in leases]
        answer = rpc_pb2.LeaseLeasesResponse(leases=statuses)
        transcript.answers.append(("end Lease/LeaseLeases", answer))
    assert (first_difference(*told) is not None) == differs


def test_differential_accepts_a_leftover_key_only_in_etcd(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
):
    """Seen once in many runs, and in half of those with an etcd that pauses after it proposes."""
    stays = {Kind.ETCD: 1, Kind.KVSHIM: 0}

    def run(client: Client, _: Sequence) -> Transcript:
        kind = client.store.kind
        stays[kind] -= 1
        answers = [("key n/2", "is not as it should be")] if stays[kind] >= 0 else []
        return Transcript(answers, stayed=bool(answers))

    monkeypatch.setattr(pair, "_run", run)
    assert pair.run([]).difference is None
    stays = {Kind.ETCD: 0, Kind.KVSHIM: 1}
    assert pair.run([]).difference is not None


def test_differential_sequences_raise_no_alarm_that_clears_by_itself():
    own = {"action": "ACTIVATE", "memberID": {"$member": 0}, "alarm": "NOSPACE"}
    random = Random(1)
    requests = [maintenance(random)["request"] for _ in range(5000)]
    assert own | {"memberID": 1} in requests
    assert own not in requests


def test_differential_shortening_never_adds_a_voter():
    """It would not start, and each later request would wait for its timeout."""
    add = {"call": "Cluster/MemberAdd", "request": {"isLearner": True}}
    assert shrink([add], bool, 100) == [add]


def test_differential_reports_a_difference_that_is_slow_to_shorten(monkeypatch: pytest.MonkeyPatch):
    runs = []

    def run_for_a_minute(_: Pair, made: Sequence) -> Result:
        runs.append(made)
        return Result(Difference("0", "", "differs") if made == runs[0] else None, len(made))

    monkeypatch.setattr(suite, "Pair", MagicMock())
    monkeypatch.setattr(suite, "_run_once", run_for_a_minute)
    monkeypatch.setattr(suite, "time", SimpleNamespace(monotonic=lambda: 60 * len(runs)))

    (found,) = suite.run_share(suite.Share(Kind.KVSHIM, ("one",), 0, 1, 1)).found

    assert found.shortest == sequence("one/0")
    assert len(runs) < 6


def test_differential_sequences_depend_only_on_the_seed():
    assert sequence("one/0") == sequence("one/0") != sequence("one/1")


def test_differential_exceptions_all_have_a_reason():
    text = (suite.FOUND.parents[2] / "docs" / "differences.md").read_text()
    assert all(entry.why for entry in (*FREE, *RULES))
    missing = [free.field for free in FREE if f"`{free.field}`" not in text]
    missing += [rule.message for rule in RULES if f"`{rule.message}`" not in text]
    assert not missing, f"docs/differences.md lacks {missing}"
