"""Makes skipped tests visible. A pytest plugin.

A test that cannot run here skips with the reason "needs <what>", and one line at the end of the run
says what was left out. With `STRICT_SKIPS=1`, as in CI and at night, such a skip is a failure.
The reason of each skip is also appended to the file `$TEST_SKIPS`, for `make test-all`.
"""

import os
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest

ALLOWED = {
    "etcd behaves differently": "the run on etcd checks the tests, and leaves out our extensions",
    "front ends have no member API": "these tests also run on members with their own log",
    "the grpcio transport serves no HTTP": "these tests also run on the default transport",
}
"""The skips that CI accepts, and why. Each of these tests also runs in another configuration."""

Report = pytest.TestReport | pytest.CollectReport


def reason_of(report: Report) -> str:
    """Why a test or a file was skipped."""
    reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
    return reason.removeprefix("Skipped: ")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, Report, Report]:
    return _checked((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report() -> Generator[None, Report, Report]:
    return _checked((yield))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reasons = Counter(map(reason_of, terminalreporter.stats.get("skipped", [])))
    if reasons:
        listed = ", ".join(f"{reason} ({count})" for reason, count in reasons.most_common())
        terminalreporter.write_line(f"left out: {listed}")
    is_worker = hasattr(terminalreporter.config, "workerinput")  # its controller counts for it
    if not is_worker and (path := os.environ.get("TEST_SKIPS")):
        with Path(path).open("a") as file:
            file.writelines(f"{reason}\n" for reason in reasons.elements())


def _checked(report: Report) -> Report:
    if report.skipped and os.environ.get("STRICT_SKIPS") and reason_of(report) not in ALLOWED:
        report.longrepr = (
            f"Skipped in CI: {reason_of(report)}. Install what the test needs in .ci/install,"
            " or list the reason in tests/support/skips.py."
        )
        report.outcome = "failed"
        vars(report).pop("wasxfail", None)  # pytest does not count a failure that has it
    return report
