"""`.ci/run` and the other tiers run their checks, and fail if any of them fails."""

import re
import shutil
from pathlib import Path

import pytest

from tests.project.stubbed import pytest_calls, run

pytestmark = [
    pytest.mark.long,
    pytest.mark.ci,
    pytest.mark.skipif(not shutil.which("make"), reason="needs make"),
]


def checks(commands: list[str]) -> set[str]:
    """The commands that test, lint or build."""
    marks = ("-m pytest", "ruff", "mypy", "-m build", "scripts.wheel", "build.py", "backup.stores")
    found = {line for line in commands if any(mark in line for mark in marks)}
    return {line for line in found if "--collect-only" not in line}


def test_ci_runs_make_test_and_the_longer_tests_that_are_marked_for_it(tmp_path: Path):
    code, in_ci = run(tmp_path / "ci", ".ci/run")
    assert code == 0
    code, by_make = run(tmp_path / "make", "make", "type", "test", "wheel", "programs")
    assert code == 0
    assert checks(by_make) <= checks(in_ci)
    longer = [line for line in checks(in_ci) - checks(by_make) if "-m pytest" in line]
    assert ["-m ci and " in line for line in longer] == [True] * 5


def test_gate_runs_ci_builds_the_release_and_runs_its_other_parts(tmp_path: Path):
    _, in_ci = run(tmp_path / "ci", ".ci/run")
    code, in_gate = run(tmp_path / "gate", "make", "gate", "SEED=7")
    assert code == 0
    assert checks(in_ci) <= checks(in_gate)
    assert any("scripts.deb arm64" in line for line in in_gate)
    marks = dict.fromkeys(re.findall(r'part="(\w+)"', "".join(in_gate)))
    assert list(marks) == ["packages", "upgrade", "simulation", "repairs"]
    assert "real_cuts.many --cuts 100" in in_gate[-1]
    seeds = (tmp_path / "gate/seeds").read_text().split()
    assert seeds.count("0") >= len(checks(in_ci))
    assert seeds[-1] == "7"


def test_make_test_long_runs_the_files_of_a_subject(tmp_path: Path):
    def files(subject: str) -> set[str]:
        code, commands = run(tmp_path / subject[-4:], "make", "test-long", f"SUBJECT={subject}")
        assert code == 0
        return set(re.findall(r"(test_\w+)\.py", " ".join(commands)))

    assert files("backup") == {"test_a", "test_b"}
    assert files("tests/backup restore") == {"test_a", "test_restore"}


@pytest.mark.parametrize(
    ("arguments", "failing", "passes"),
    [
        ("SUBJECT=bakcup", "", False),
        ("SUBJECT=backup", "*test_a*and alone*", False),
        ("SUBJECT=backup CODE=5", "*and alone*", True),
        ("SUBJECT=backup CODE=5", "*-m pytest*", False),
    ],
    ids=["unknown", "one failure", "no timed test", "no test"],
)
def test_subject_passes_only_if_tests_ran_and_passed(tmp_path, arguments, failing, passes):
    script = f": > commands; make test-long {arguments}"
    assert (run(tmp_path, "sh", "-c", script, failing=failing)[0] == 0) is passes


def test_make_run_takes_the_compiled_build_only_while_it_is_current(tmp_path: Path):
    shown = "make -n run | tail -1 >> commands"
    script = f"{shown}; make wheel; {shown}; touch -d tomorrow raft/a.py; {shown}"
    _, commands = run(tmp_path, "sh", "-c", script)
    started = [line.split()[0] for line in commands if "--data-dir" in line]
    assert started == [".venv/bin/kvshim", "build/compiled/bin/kvshim", ".venv/bin/kvshim"]


def test_make_compiles_only_the_wheels_that_a_package_needs(tmp_path: Path):
    code, commands = run(tmp_path, "make", "deb", "image", "ARCHITECTURES=arm64")
    assert code == 0
    assert re.findall(r"scripts.wheel --architecture (\w+)", "".join(commands)) == ["arm64"]


def test_ci_fails_if_any_check_fails(tmp_path: Path):
    _, commands = run(tmp_path / "passing", ".ci/run")
    unnoticed = [
        command
        for number, command in enumerate(sorted(checks(commands)))
        if run(tmp_path / str(number), ".ci/run", failing=command)[0] == 0
    ]
    assert unnoticed == []


def test_ci_goes_on_after_failed_tests_and_ends_with_their_list(tmp_path: Path):
    code, commands = run(tmp_path, ".ci/run", failing="*-m pytest*")
    listed = (tmp_path / "output").read_text().partition("\nFailed:\n")[2]
    suites = {line for line in checks(commands) if "-m pytest" in line}
    assert (code, len(suites)) == (1, 6)
    assert set(re.findall("FAILED in (.*)", listed)) == suites


def test_ci_builds_nothing_after_a_failed_cheap_check(tmp_path: Path):
    code, commands = run(tmp_path, ".ci/run", failing="ruff*")
    assert code == 1
    assert {line.split()[0] for line in checks(commands)} == {"ruff", "mypy"}


def test_ci_ends_after_a_failed_build(tmp_path: Path):
    code, commands = run(tmp_path, ".ci/run", failing="*scripts.wheel*")
    assert code == 1
    assert not [line for line in checks(commands) if "-m pytest" in line]


def test_ci_fixes_the_seed_and_keeps_timed_tests_from_workers_and_nice(tmp_path: Path):
    _, commands = run(tmp_path, "env", "SEED=7", ".ci/run")
    assert set((tmp_path / "seeds").read_text().split()) == {"0"}
    assert [" -n " in line for line in commands if "and alone" in line] == [False, False]
    niced = (tmp_path / "niced").read_text().splitlines()
    assert ["--cpu-timeouts" in line for line in niced if "pytest" in line] == [True]


def test_make_test_all_gives_all_parts_one_fresh_or_given_seed(tmp_path: Path):
    def seed_of(name: str, *arguments: str) -> str:
        parts = "PART=seeds power-cuts sources"
        code, commands = run(tmp_path / name, "make", "test-all", parts, *arguments)
        (seed,) = set((tmp_path / name / "seeds").read_text().split())
        assert code == 0
        assert any(line.endswith(f"--seed {seed}") for line in commands)
        return seed

    assert seed_of("one") != seed_of("other")
    assert seed_of("given", "SEED=7") == "7"


def test_given_seed_runs_after_the_one_that_failed(tmp_path: Path):
    make = "make test-all PART=power-cuts"
    script = f"{make} SEED=7; FAILING='*--seed 8' {make} SEED=8"
    code, commands = run(tmp_path, "sh", "-c", script, failing="*--seed 7")
    assert code != 0
    assert re.findall(r"--seed (\d)", " ".join(commands)) == ["7", "7", "8"]


@pytest.mark.parametrize("failing", ["*and alone*", "*and not alone*"])
def test_part_runs_both_turns_and_fails_with_either(tmp_path: Path, failing: str):
    code, commands = run(tmp_path, "make", "test-all", "PART=clusters", failing=failing)
    assert code != 0
    assert sum("-m pytest" in line for line in commands) == 2


def test_part_runs_all_its_commands_and_fails_with_any(tmp_path: Path):
    code, commands = run(tmp_path, "make", "part/pairs", failing="*pytest tests*")
    assert code != 0
    assert "conformance.pair seaweedfs --faults 20" in commands[-1]


def test_part_tests_nothing_after_a_failed_build(tmp_path: Path):
    code, commands = run(tmp_path, "make", "part/repairs", failing="*scripts.wheel*")
    assert code != 0
    assert not [line for line in commands if "-m pytest" in line]


def test_part_fails_if_its_mark_selects_no_test(tmp_path: Path):
    assert run(tmp_path, "make", "part/repairs", "CODE=5", failing="*-m pytest*")[0] != 0


@pytest.mark.parametrize(
    ("part", "program"), [("repairs", "build/compiled/bin/kvshim"), ("sources", "")]
)
def test_part_tests_the_compiled_program_if_it_builds_it(tmp_path: Path, part: str, program: str):
    assert run(tmp_path, "env", "KVSHIM_PROGRAM=other", "make", f"part/{part}")[0] == 0
    assert {tested for tested, _ in pytest_calls(tmp_path)} == {program}


def test_make_real_cluster_runs_all_stories_or_the_named_ones(tmp_path: Path):
    def stories(name: str, *arguments: str) -> list[str]:
        _, commands = run(tmp_path / name, "make", "real-cluster", *arguments)
        return re.findall(r'part="real-cluster-(.*?)"', "".join(commands))

    assert stories("two", "STORY=helm pair") == ["helm", "pair"]
    assert stories("unknown", "STORY=heml") == []
    assert {"stacked", "helm", "ansible"} < set(stories("all"))


def test_make_test_all_keeps_results_and_continues_with_the_remaining_parts(tmp_path: Path):
    (tmp_path / "three.toml").write_text(
        "".join(f"[{name}]\nrun = ['pytest -m \"$mark\"']\n" for name in ("one", "two", "three"))
    )
    make = "make test-all"
    first = f"{make} PART='one two'; {make} -n; cp build/test-all/summary.txt first"
    script = f"cp three.toml .ci/parts.toml; {first}; : > commands; FAILING= {make} PART=remaining"

    code, commands = run(tmp_path, "sh", "-c", script, failing='*part="one"*')

    rows = [re.split(r"  +", line) for line in (tmp_path / "first").read_text().splitlines()[1:4]]
    assert [row[1] for row in rows] == ["failed", "passed", "not run"]
    assert rows[1][-1] == "needs root (1); not strict"
    assert code == 0
    assert re.findall(r'part="(\w+)"', "".join(commands)) == ["one", "three"]
    kept = tmp_path / "build/test-all"
    assert (tmp_path / "output").read_text().endswith((kept / "summary.txt").read_text())
    assert "pytest -m" in (kept / "two.log").read_text()
