"""`.ci/run` and the other tiers run their checks, and fail if any of them fails.

The real script and Makefile run in an empty project, in which every program is a stub.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
STUB = """#!/bin/sh
[ "$1" != scripts/parts.py ] || exec "$REAL_PYTHON" -S "$@"
command="${0##*/} $*"
echo "$command" >> commands
echo "${TEST_SEED:-0}" >> seeds
[ -z "$NICED" ] || echo "$command" >> niced
case "$command" in $FAILING) echo "FAILED in $command"; exit "${CODE:-1}" ;; esac
case "$command" in
*"-m venv"*)
    mkdir -p "$3/bin"
    for name in python ruff mypy; do ln -sf "$STUB" "$3/bin/$name"; done ;;
*"-m pytest"*) echo "needs root" >> "${TEST_SKIPS:-/dev/null}" ;;
micromamba*) mkdir -p "${command##* }/bin"; ln -s "$STUB" "${command##* }/bin/python" ;;
*"-m build"* | *"-m scripts.wheel"*) mkdir -p "${command##* }" ;;
esac
"""
EMPTY_FILES = (
    *("pyproject.toml", "kvshim/a.py", "pglog/a.py", "raft/a.py"),
    *("tests/backup/test_a.py", "tests/cli/test_restore.py", "conformance/backup/test_b.py"),
    *(f"requirements/{name}.txt" for name in ("conformance", "dev", "docs", "kvshim")),
)
COPIED = ("Makefile", ".ci/run", "scripts/parts.py")
PROGRAMS = ("cc", "go", "java", "micromamba", "mvn", "node", "npm")
STUBBED = (".ci/install", *(f"bin/{name}" for name in PROGRAMS))

pytestmark = [
    pytest.mark.long,
    pytest.mark.ci,
    pytest.mark.skipif(not shutil.which("make"), reason="needs make"),
]


def run(project: Path, *command: str, failing: str = "") -> tuple[int, list[str]]:
    """The exit code of a command in a new project, and the commands that the stubs received.

    Commands that match the shell pattern `failing` fail. The output is kept in the file `output`.
    """
    stub = project / "bin" / "python"
    for name in (*EMPTY_FILES, *STUBBED, *COPIED):
        (project / name).parent.mkdir(parents=True, exist_ok=True)
    for name in EMPTY_FILES:
        (project / name).touch()
    stub.write_text(STUB)
    stub.chmod(0o755)
    for name in STUBBED:
        (project / name).symlink_to(stub)
    (project / "bin" / "git").write_text('#!/bin/sh\n[ "$3" != HEAD ] || echo 1a2b3c\n')
    (project / "bin" / "git").chmod(0o755)
    for name in COPIED:
        shutil.copy(ROOT / name, project / name)
    environment = {
        "PATH": f"{stub.parent}{os.pathsep}{os.environ['PATH']}",
        "PYTHON": str(stub),
        "REAL_PYTHON": sys.executable,
        "STUB": str(stub),
        "FAILING": failing,
    }
    # On a busy machine, a stub at the lowest priority may wait long for a core.
    (project / "bin" / "nice").write_text('#!/bin/sh\nshift 2\nNICED=1 exec "$@"\n')
    (project / "bin" / "nice").chmod(0o755)
    ended = subprocess.run(
        command, cwd=project, env=environment, capture_output=True, timeout=60, check=False
    )
    (project / "output").write_bytes(ended.stdout)
    return ended.returncode, (project / "commands").read_text().splitlines()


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


def test_gate_runs_ci_and_make_test_long_and_builds_the_release(tmp_path: Path):
    _, in_ci = run(tmp_path / "ci", ".ci/run")
    _, in_long = run(tmp_path / "long", "make", "test-long")
    _, in_gate = run(tmp_path / "gate", "make", "gate", "SEED=7")
    assert checks(in_ci + in_long) <= checks(in_gate)
    assert any("--target 3.14-arm64" in line for line in in_gate)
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
    def compiled(*arguments: str) -> list[str]:
        code, commands = run(tmp_path / "-".join(arguments), "make", *arguments)
        assert code == 0
        return [line.split()[-3] for line in commands if "scripts.wheel" in line]

    assert compiled("deb", "ARCHITECTURE=arm64", "PYTHONS=3.13") == ["3.13-arm64"]
    assert compiled("image", "ARCHITECTURE=arm64") == ["3.11-arm64"]
    assert compiled("deb", "image", "PYTHONS=3.13", "PURE=1") == []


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
        parts = "PART=seeds power-cuts python-3.12"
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


def test_make_test_all_keeps_results_and_continues_with_the_remaining_parts(tmp_path: Path):
    make = "make test-all PARTS='simulation wheels debian'"
    first = f"{make} PART='simulation wheels'; {make} -n; cp build/test-all/summary.txt first"
    script = f"{first}; : > commands; FAILING= {make} PART=remaining"

    code, commands = run(tmp_path, "sh", "-c", script, failing="*simulation*")

    rows = [re.split(r"  +", line) for line in (tmp_path / "first").read_text().splitlines()[1:4]]
    assert [row[1] for row in rows] == ["failed", "passed", "not run"]
    assert rows[1][-1] == "needs root (1); not strict"
    assert code == 0
    assert re.findall(r'part="(\w+)"', "".join(commands)) == ["simulation", "debian"]
    kept = tmp_path / "build/test-all"
    assert (tmp_path / "output").read_text().endswith((kept / "summary.txt").read_text())
    assert "-m pytest" in (kept / "wheels.log").read_text()
