"""The release script, in a throwaway repository with a local remote and a stand-in for `gh`."""

import os
import shutil
from pathlib import Path

import pytest

from scripts import release
from tests.project.throwaway_clone import COMMIT_A_CHANGE, enter_clone, shell

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.usefixtures("_clone")]

HUB = Path("../hub")


def steps(line):
    return release.main(line.split())


@pytest.fixture
def _clone(tmp_path, monkeypatch):
    enter_clone(tmp_path, monkeypatch)
    monkeypatch.setenv("HUB", str(HUB))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    shutil.copy(Path(__file__).with_name("fake_gh.sh"), tmp_path / "gh")


def test_release_publishes_the_tested_commit_with_its_checksums_and_notes():
    assert steps("test build tag") == 0
    assert shell("git -C ../remote tag") == ""
    assert not HUB.exists()

    assert steps("publish") == 0

    assert shell("git -C ../remote rev-list -1 v1.2.0") == shell("cat ../hub/files/COMMIT")
    assert shell("cd ../hub/files; sha256sum -c SHA256SUMS") == "COMMIT: OK\nkvshim.deb: OK"
    assert shell("cat ../hub/files/SHA256SUMS") in shell("git -C ../remote cat-file tag v1.2.0")
    assert shell("cat ../hub/draft") == "false"
    notes = (HUB / "notes").read_text()
    assert "(https://example.com/kvshim/blob/v1.2.0/docs/a.md#b)" in notes
    assert "Old" not in notes


@pytest.mark.parametrize(("failing", "ran"), [("ci", "ci one two ci"), ("one", "ci one two one")])
def test_release_needs_all_tests_and_repeats_only_the_failed(monkeypatch, failing, ran):
    monkeypatch.setenv("FAILING", failing)
    assert steps("test") == 1
    assert steps("build tag") == 1
    assert shell("git tag") == ""

    monkeypatch.delenv("FAILING")
    assert steps("test tag") == 0
    assert shell("xargs < build/ran") == ran


@pytest.mark.parametrize(
    ("change", "ran"),
    [(COMMIT_A_CHANGE, "ci one two"), ("make test-all PART=two", "two"), ("git commit -qam r", "")],
    ids=["another commit", "skips allowed", "only the results"],
)
def test_release_counts_only_strict_results_of_its_commit(change, ran):
    assert steps("test") == 0
    shell(f"{change}; : > build/ran")
    assert steps("test") == 0
    assert shell("xargs < build/ran") == ran


@pytest.mark.parametrize(
    "change",
    [
        "touch forgotten.py",
        "printf '\\n## 1.2.0, not released yet\\n\\n' > CHANGELOG.md; git commit -qam undated",
        "git tag v1.2.0; git commit -qm more --allow-empty",
        "echo damaged > .git/index",
    ],
    ids=["uncommitted", "undated", "version taken", "git status fails"],
)
def test_release_refuses_an_unfit_checkout(change):
    assert steps("check") == 0
    shell(change)
    assert steps("check") == 1


@pytest.mark.parametrize(
    "change",
    ["git commit -qm more --allow-empty", ": > build/release/kvshim.deb", "touch build/release/x"],
)
def test_release_tags_only_an_intact_build_of_its_commit(change):
    assert steps("build") == 0
    shell(change)
    assert steps("tag --tested-elsewhere") == 1
    assert shell("git tag") == ""
    assert steps("build tag --tested-elsewhere") == 0


@pytest.mark.parametrize(
    "change",
    [
        "git tag -d v1.2.0",
        "cd build/release; : > kvshim.deb; sha256sum COMMIT kvshim.deb > SHA256SUMS",
        "git push -qf origin $(git commit-tree -m other HEAD^{tree}):main",
        "git -C ../remote tag v1.2.0 main",
    ],
    ids=["no tag", "other files", "not on main", "tag taken"],
)
def test_release_publishes_nothing_that_differs_from_its_tag_or_the_remote(change):
    assert steps("build tag --tested-elsewhere") == 0
    shell(change)
    before = shell("git ls-remote origin")
    assert steps("publish") == 1
    assert shell("git ls-remote origin") == before
    assert not HUB.exists()


def test_failure_of_a_rotating_part_blocks_the_release(monkeypatch):
    assert steps("test build tag") == 0
    monkeypatch.setenv("FAILING", "red")
    shell("! make test-all PART=red")
    assert {steps(line) for line in ("check", "test", "tag --tested-elsewhere", "publish")} == {1}

    monkeypatch.delenv("FAILING")
    assert steps("test tag publish") == 0


def test_results_can_be_committed_between_the_tag_and_publishing():
    assert steps("test build tag") == 0
    shell("git commit -qam results")
    assert steps("publish") == 0
    assert shell("cat ../hub/files/COMMIT") == shell("git rev-parse HEAD~1")


def test_release_stays_a_draft_until_it_is_intact_and_then_never_changes(monkeypatch):
    for failing, code, is_draft in [
        ("upload", 1, "true"),
        ("", 0, "false"),
        ("upload", 0, "false"),
    ]:
        monkeypatch.setenv("FAILING", failing)
        assert steps("build tag publish --tested-elsewhere") == code
        assert shell("cat ../hub/draft") == is_draft


def test_release_pushes_only_tagged_images_and_then_a_chart_that_names_them():
    for program in ("podman", "helm"):
        script = f'echo {program} "$@" >> ../calls; [ $1 != package ] || cp $2/values.yaml ..'
        Path("..", program).write_text(f"#!/bin/sh\n{script}\n")
    shell("""
        chmod +x ../podman ../helm; mkdir -p deploy/helm/kvshim
        echo 'repository: localhost/kvshim/etcd' > deploy/helm/kvshim/values.yaml
        sed -i s/kvshim.deb/amd64.oci.tar/ Makefile; git add .; git commit -qm chart
    """)
    push = "push --to registry.example/Owner/name"
    assert steps(f"build {push}") == 1
    assert not Path("../calls").exists()

    assert steps(f"tag {push} --tested-elsewhere") == 0

    assert shell("awk '/ push / {print $NF}' ../calls").split() == [
        "docker://registry.example/owner/name:1.2.0",
        "docker://registry.example/owner/name/etcd:1.2.0",
        "oci://registry.example/owner/name/charts",
    ]
    assert shell("cat ../values.yaml") == "repository: registry.example/owner/name/etcd"
    shell(": > build/release/amd64.oci.tar")
    assert steps(push) == 1
