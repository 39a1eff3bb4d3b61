"""The runner of `make mutants`, on a project of one function."""

import shutil
import sys
from pathlib import Path

import pytest

from scripts.mutants.__main__ import main
from scripts.mutants.changes import mutants_of, sample
from tests.project.sources import ROOT

MODULE = "raft/core/steps.py"
SOURCE = """\
def steps(left):
    count = 0
    while left > 0:
        left -= 1
        count += 1
    return min(count, 100)
"""
ENDLESS = f"{MODULE}:4:8-17:delete"
WRONG = f"{MODULE}:5:8-18:delete"
UNLIMITED = f"{MODULE}:6:11-26:only0"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_timeout")
    shutil.copytree(ROOT / "scripts/mutants", tmp_path / "scripts/mutants")
    (tmp_path / "tests/raft/core").mkdir(parents=True)
    (tmp_path / "raft/core").mkdir(parents=True)
    (tmp_path / "raft/__init__.py").touch()
    (tmp_path / MODULE).write_text(SOURCE)
    return tmp_path


def run(project: Path, assertion: str, *arguments: str, setup: str = "") -> None:
    test = f"{setup}\nfrom raft.core.steps import steps\ndef test(): assert {assertion}"
    (project / "tests/raft/core/test_steps.py").write_text(test)
    main(arguments, project)


def test_each_mutant_is_a_different_program(project: Path):
    sources = [mutant.applied_to(SOURCE) for mutant in mutants_of(project, MODULE)]
    assert len(set(sources) - {SOURCE.strip()}) == len(sources) == 7
    assert SOURCE.strip().replace(">", ">=") in sources


def test_sample_follows_from_the_seed(project: Path):
    def names(seed: int, count: int) -> list[str]:
        return [mutant.name for mutant in sample(project, ["raft/core"], seed, count)]

    assert names(0, 4) == names(0, 7)[:4] != names(1, 4)


def test_unknown_mutant_is_refused(project: Path):
    with pytest.raises(SystemExit, match="unknown mutant"):
        main([f"{MODULE}:1:0:delete"], project)


def test_failing_tests_judge_no_mutant(project: Path):
    with pytest.raises(SystemExit, match="fails without a mutant"):
        run(project, "steps(2) == 3")


def test_tests_that_import_the_checkout_judge_no_mutant(project: Path):
    with pytest.raises(SystemExit, match="does not run the copy"):
        run(project, "steps(2) == 2", setup=f"import sys; sys.path.insert(0, {str(project)!r})")


@pytest.mark.long
def test_run_tells_failures_timeouts_and_survivors_apart(project: Path, capsys):
    impatient = "from scripts.mutants import plugin; plugin.SPARE_CPU_SECONDS = 0.5"
    run(project, "steps(2) == 2", "--jobs=2", ENDLESS, WRONG, UNLIMITED, setup=impatient)

    output = capsys.readouterr().out
    verdicts = {tuple(line.split()[:2]) for line in output.splitlines()}
    assert verdicts >= {("timeout", ENDLESS), ("failed", WRONG), ("survived", UNLIMITED)}
    assert f"{UNLIMITED}  min(count, 100) -> count" in output
    assert "caught 2 of 3" in output
    assert (project / MODULE).read_text() == SOURCE


@pytest.mark.long
@pytest.mark.parametrize(("passes", "verdict"), [("run != 2", "survived"), ("run < 2", "unstable")])
def test_failure_with_another_cause_catches_no_mutant(project: Path, capsys, passes, verdict):
    counter = "with open('runs', 'a') as file: file.write('.'); run = file.tell()"
    run(project, f"steps(2) and {passes}", UNLIMITED, setup=counter)

    output = capsys.readouterr().out
    assert f"{verdict} {UNLIMITED}" in output
    assert "caught 0 of 1" in output


@pytest.mark.long
def test_limits_leave_the_cpu_clock_precise(project: Path, capsys):
    setup = "import time; readings = {time.process_time() for _ in range(1000)}"
    run(project, "steps(2) and len(readings) > 50", UNLIMITED, setup=setup)
    assert f"survived {UNLIMITED}" in capsys.readouterr().out


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_memory_of_the_tests_is_bounded(project: Path):
    with pytest.raises(SystemExit, match="MemoryError"):
        run(project, "len(bytes(4 << 30))")
