"""The gate fails on more instructions or more memory, unless a reason is stated."""

from pathlib import Path

import pytest

from bench.instructions import __main__ as command
from bench.instructions.counting import WORKLOADS
from bench.instructions.memory import STATES
from bench.instructions.record import FILE, Record
from tests.support.previous_versions import PREVIOUS_RELEASE


def growth(since: str = PREVIOUS_RELEASE, request: str = "get", reason: str = "a check") -> str:
    return (
        f'[[growth]]\nsince = "{since}"\nrequest = "{request}"\npercent = 10\nreason = "{reason}"'
    )


def memory_growth(state: str, since: str = PREVIOUS_RELEASE, reason: str = "a cache") -> str:
    return f'[[memory_growth]]\nsince = "{since}"\nstate = "{state}"\nmib = 5\nreason = "{reason}"'


def exit_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stated: str, count: int = 1000, **mib: float
) -> int:
    """Of the command, after a release with 1,000 instructions for a get, and 40 MiB."""
    (file := tmp_path / "counts.toml").write_text(f"[counts]\n{stated}")
    release, checkout = Path(PREVIOUS_RELEASE), tmp_path / command.COMPILED_PYTHON
    counts = {release: {"get": 1000, "put": 1000}, checkout: {"get": count, "put": 900}}
    memory = {release: dict.fromkeys(STATES, 40.0), checkout: dict.fromkeys(STATES, 40.0) | mib}
    monkeypatch.setattr(command, "FILE", file)
    monkeypatch.setattr(command, "REPOSITORY", tmp_path)
    monkeypatch.setattr(command, "compiled_release", Path)
    monkeypatch.setattr(command, "count_requests", counts.__getitem__)
    monkeypatch.setattr(command, "measure_memory", memory.__getitem__)
    monkeypatch.setattr(command.shutil, "which", str)
    return command.main([])


@pytest.mark.parametrize(
    ("count", "stated", "code"),
    [
        pytest.param(500, "", 0, id="fewer"),
        pytest.param(1030, "", 0, id="at the limit"),
        pytest.param(1031, "", 1, id="above the limit"),
        pytest.param(1100, growth(), 0, id="with a reason"),
        pytest.param(1101, growth(), 1, id="more than the reason allows"),
        pytest.param(1100, growth(reason=" "), 1, id="empty reason"),
        pytest.param(1100, growth(request="put"), 1, id="reason of another request"),
        pytest.param(1100, growth(since="0.4.0"), 1, id="reason of an earlier release"),
    ],
)
def test_count_of_instructions_fails_on_unexplained_growth(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, stated: str, code: int
):
    assert exit_code(tmp_path, monkeypatch, stated, count=count) == code


@pytest.mark.parametrize(
    ("mib", "reason", "code"),
    [
        pytest.param(30, None, 0, id="less"),
        pytest.param(42, None, 0, id="at the limit"),
        pytest.param(42.1, None, 1, id="above the limit"),
        pytest.param(45, {}, 0, id="with a reason"),
        pytest.param(45.1, {}, 1, id="more than the reason allows"),
        pytest.param(45, {"reason": " "}, 1, id="empty reason"),
        pytest.param(45, {"state": "other"}, 1, id="reason of another state"),
        pytest.param(45, {"since": "0.4.0"}, 1, id="reason of an earlier release"),
    ],
)
def test_memory_fails_on_unexplained_growth(tmp_path, monkeypatch, mib, reason, code):
    for state in STATES:
        stated = "" if reason is None else memory_growth(**{"state": state} | reason)
        assert exit_code(tmp_path, monkeypatch, stated, **{state: mib}) == code


def test_printed_figures_can_be_pasted_into_the_record():
    record = Record.parse(command.as_toml("1.2.3", {"keys-only-list": 1_234_567}, {"empty": 35.26}))
    assert record.counts == {"1.2.3": {"keys-only-list": 1_234_600}}
    assert record.memory == {"1.2.3": {"empty": 35.3}}


def test_record_has_the_previous_release_and_names_only_counted_requests():
    record = Record.parse(FILE.read_text())
    assert set(record.counts[PREVIOUS_RELEASE]) == set(WORKLOADS)
    assert {each.request for each in record.growths} <= set(WORKLOADS)
    assert set(record.memory[PREVIOUS_RELEASE]) == set(STATES)
    assert {each.state for each in record.memory_growths} <= set(STATES)
