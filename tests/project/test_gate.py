"""The gate and the rotation remember each failure, and repeat nothing that has passed."""

import json
import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from scripts import gate
from tests.project.throwaway_clone import COMMIT_A_CHANGE, enter_clone, shell

pytestmark = [pytest.mark.long, pytest.mark.ci]

SEED_7_FAILS = "[ $SEED != 7 ]"


@pytest.fixture(autouse=True)
def _clone(tmp_path, monkeypatch):
    enter_clone(tmp_path, monkeypatch)


def make(arguments, also=""):
    """Whether it passed, and the parts that ran. Each runs `also`, in a new process group."""
    shell("mkdir -p build; : > build/ran")
    command = ["env", f"ALSO={also}", "make", *arguments.split()]
    ended = subprocess.run(command, start_new_session=True, timeout=60, check=False)
    return ended.returncode == 0, shell("xargs < build/ran")


def backdate(part, days):
    results = json.loads(gate.RESULTS.read_text())
    results[part]["began"] = (datetime.now(UTC) - timedelta(days)).strftime("%Y-%m-%dT%H:%MZ")
    gate.RESULTS.write_text(json.dumps(results))


def add_part(line):
    shell(f"echo '{line}' >> .ci/parts.toml; git commit -qam part")


def test_failed_seed_is_repeated_on_later_commits_and_in_a_fresh_clone(monkeypatch):
    assert make("test-all PART=red SEED=7", SEED_7_FAILS) == (False, "red")
    shell(f"{COMMIT_A_CHANGE}; git clone -q . ../fresh")
    monkeypatch.chdir("../fresh")

    assert make("test-all PART=red SEED=8", SEED_7_FAILS) == (False, "red")
    assert make("gate SEED=9", SEED_7_FAILS) == (False, "red ci one two")

    assert make("gate SEED=10") == (True, "red")
    assert gate.latest("red").seed == "7"
    assert make("test-all PART=red SEED=11", SEED_7_FAILS) == (True, "red")


@pytest.mark.parametrize("kill", ["kill -INT 0", "kill -TERM 0", "kill -KILL 0", "kill -9 $PPID"])
def test_interrupted_run_keeps_its_seed_and_clears_no_result(kill):
    make("test-all PART=red SEED=7", "false")
    make("test-all PART=green SEED=1")
    failure = gate.latest("red")

    assert make("test-all PART=red", kill) == (False, "red")
    assert make("test-all PART=green SEED=7", kill) == (False, "green")

    assert gate.latest("red") == failure
    assert gate.latest("green").outcome is gate.Outcome.PASSED
    assert make("test-all PART=green SEED=8", SEED_7_FAILS) == (False, "green")


def test_failure_is_not_cleared_by_skips_a_selection_or_uncommitted_files():
    make("test-all PART=red", "false")

    make("test-all PART=red STRICT_SKIPS=", '[ -z "$STRICT_SKIPS" ]')
    assert gate.failed() == ["red"]
    make("test-all PART=red TESTS=a SUBJECT=b", '[ -n "$TESTS$SUBJECT" ]')
    assert gate.failed() == ["red"]
    Path("fix").touch()
    assert make("test-all PART=red") == (False, "red")

    shell(COMMIT_A_CHANGE)
    shell(re.search("make test-all .*", (gate.FOLDER / "summary.txt").read_text())[0])
    assert gate.failed() == []


def test_failure_and_its_log_outlast_a_stash_and_a_pass_on_an_earlier_commit():
    shell(COMMIT_A_CHANGE)
    make("test-all PART=red SEED=7", "echo the cause; false")
    shell("git stash -q; git checkout -q HEAD~1")
    assert make("test-all PART=red") == (False, "red")
    assert "the cause" in (gate.FOLDER / "red.failed.log").read_text()
    assert "failed" in gate.RESULTS.read_text()

    shell("git checkout -q main")
    assert make("gate", SEED_7_FAILS) == (False, "red ci one two")


def test_pass_beside_the_failed_branch_counts_only_once_that_is_deleted():
    shell(f"git switch -qc trial; {COMMIT_A_CHANGE}")
    make("test-all PART=red", "false")
    shell(f"git switch -q main; touch other; {COMMIT_A_CHANGE}")
    assert make("test-all PART=red") == (False, "red")
    shell("git branch -D trial")
    assert make("test-all PART=red") == (True, "red")


@pytest.mark.parametrize(("seed", "failed"), [(7, []), (8, ["red"])])
def test_later_pass_in_another_clone_clears_a_failure_only_with_its_seed(seed, failed):
    make("test-all PART=red SEED=7", "false")
    shell(f"""sed -i 's/failed/passed/; s/"7"/"{seed}"/' {gate.RESULTS}""")
    backdate("red", -1)
    assert gate.failed() == failed


def test_failure_of_a_removed_part_names_the_files_to_correct(capfd):
    add_part("former = {run = []}")
    make("test-all PART=former", "false")
    shell("git revert --no-edit HEAD")
    capfd.readouterr()
    assert make("gate") == (False, "")
    results, copy = re.findall(r"\S+\.json", capfd.readouterr().err)
    shell(f"sed -i s/former/red/ {results}; rm {copy}")
    assert make("gate") == (True, "red ci one two")


def test_gate_resumes_and_only_a_change_besides_the_results_needs_a_new_one():
    assert make("gate", "! grep -q one build/ran || kill -INT 0") == (False, "ci one")
    shell("git commit -qam results")
    assert make("gate") == (True, "one two")
    shell("git commit -qam results")
    assert make("gate") == (True, "")
    shell(COMMIT_A_CHANGE)
    assert make("gate") == (True, "ci one two")


@pytest.mark.parametrize(
    ("path", "repeated"),
    [
        ("tests/test_a.py", "ci"),
        ("conformance/go.mod", "ci"),
        ("docs/picture.png", "ci"),
        ("deploy/README.md", "ci"),
        ("deploy/unit.service", "ci one two"),
        ("kvshim/tests/a.py", "ci one two"),
    ],
)
def test_change_of_only_tests_or_docs_repeats_only_the_parts_for_each_commit(path, repeated):
    make("gate")
    shell(f"mkdir -p $(dirname {path}); touch {path}; git add .; git commit -qm change")
    assert make("gate") == (True, repeated)


def test_change_of_docs_does_not_hide_an_earlier_change_of_code():
    make("gate")
    shell(f"{COMMIT_A_CHANGE}; echo >> CHANGELOG.md; git commit -qam docs")
    assert make("gate") == (True, "ci one two")


def test_gate_counts_no_pass_on_a_commit_that_the_clone_lacks():
    make("gate")
    shell(f"sed -i s/{gate.tested_commit()}/0123456789ab/ {gate.RESULTS}")
    assert make("gate") == (True, "ci one two")


def test_each_case_of_a_part_runs_singly_and_has_its_own_result():
    add_part('story = {run = [], cases = {a = "", b = ""}}')
    assert make("test-all PART=story FAILING=story-a") == (False, "story-a story-b")
    assert gate.failed() == ["story-a"]
    assert make("test-all PART=story-a") == (True, "story-a")


def test_summary_asks_for_a_commit_of_the_results_at_most_daily():
    assert f"Commit {gate.RESULTS}" not in shell("make test-all PART=red")
    shell("GIT_COMMITTER_DATE=2020-01-01T00:00Z git commit -q --amend --no-edit")
    assert f"Commit {gate.RESULTS}" in shell("make test-all PART=red")


def test_gate_counts_no_run_during_which_files_changed():
    assert make("gate", "touch edited") == (False, "ci")
    assert make("gate") == (False, "")
    Path("edited").unlink()
    assert make("gate") == (True, "ci one two")


def test_gate_tests_nothing_if_git_cannot_list_the_changes(capfd):
    shell("touch edited; echo damaged > .git/index")
    assert make("gate") == (False, "")
    assert ".git/index" in capfd.readouterr().err


def test_results_are_never_written_in_place():
    """A kill would leave half a file, which the next run refuses."""
    make("test-all PART=red", "false")
    with gate.RESULTS.open() as results, (gate.FOLDER / "red.json").open() as copy:
        assert make("test-all PART=red") == (True, "red")
        assert json.load(results)["red"]["outcome"] == json.load(copy)["outcome"] == "failed"


def test_rotation_takes_a_failed_part_then_a_new_one_then_the_oldest():
    make("test-all PART=red STRICT_SKIPS=1")
    make("test-all PART=blue STRICT_SKIPS=1", "false")
    assert make("test-oldest") == (True, "blue")
    assert make("test-oldest") == (True, "green")
    backdate("green", 30)
    backdate("red", 3)
    assert [make("test-oldest")[1] for _ in range(2)] == ["green", "red"]


def test_rotation_passes_over_a_part_whose_variables_are_not_set():
    add_part('pink = {run = [], variables = "PINK"}')
    assert "pink" not in make("test-all PART=all STRICT_SKIPS=1")[1]
    assert make("test-oldest")[1] != "pink"
    assert make("test-oldest PINK=1") == (True, "pink")


def test_gate_prints_the_age_of_a_rotating_result():
    make("test-oldest")
    backdate("red", 30)
    assert re.search(r"(?m)^red +passed +30 days", shell("make gate"))


def test_results_with_a_merge_conflict_are_refused_and_kept(capfd):
    gate.RESULTS.write_text("<<<<<<< ours\n")
    assert make("test-all PART=red") == (False, "")
    assert gate.RESULTS.read_text() == "<<<<<<< ours\n"
    assert capfd.readouterr().err.startswith(str(gate.RESULTS))
