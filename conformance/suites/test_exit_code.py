"""Only kvshim's results decide the exit code of `make suites`. No test of etcd runs here."""

from collections.abc import Iterator, Sequence

import pytest

from conformance.suites import __main__ as suites
from conformance.suites.results import Test, Verdicts
from tests.support.datastore import Kind

pytestmark = pytest.mark.ci

USUAL, KNOWN = Test("e2e", "TestA"), Test("e2e", "TestForceNewCluster")


@pytest.mark.parametrize(
    ("arguments", "failing", "code", "of_etcd"),
    [
        pytest.param([], [KNOWN], 0, [], id="as expected"),
        pytest.param([], [USUAL, KNOWN], 1, [USUAL], id="new failure"),
        pytest.param([], [], 1, [], id="outdated exception"),
        pytest.param(["--on=kvshim"], [USUAL, KNOWN], 1, [], id="only kvshim"),
        pytest.param(["--on=etcd"], [], 0, [USUAL, KNOWN], id="only etcd"),
    ],
)
def test_etcd_suite_shows_failures_of_etcd_but_judges_only_kvshim(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *,
    arguments: list[str],
    failing: list[Test],
    code: int,
    of_etcd: list[Test],
) -> None:
    def run(kind: Kind, chosen: Sequence[Test], _jobs: int) -> Iterator[tuple[Test, Verdicts]]:
        for test in chosen:
            yield test, {str(test): "FAIL" if kind is Kind.ETCD or test in failing else "PASS"}

    monkeypatch.setattr(suites, "run", run)
    monkeypatch.setattr(suites, "runnable", lambda: [USUAL, KNOWN])
    monkeypatch.setattr("sys.argv", ["suites", *arguments])

    assert suites.main() == code
    output = capsys.readouterr().out
    assert [test for test in (USUAL, KNOWN) if f"etcd: FAIL: {test}" in output] == of_etcd
