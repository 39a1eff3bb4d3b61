"""Fixed weeks are clean, planted faults are found, and a killed week leaves nothing behind."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import REPOSITORY
from tests.support.logs import log_tail
from tests.support.planted import planted_program
from tests.support.process import serving
from tests.support.waiting import wait_until
from tests.system.weeks.launch import STORY, launch, why_unavailable
from tests.system.weeks.plan import Week, choose
from tests.system.weeks.planted import BUGS
from tests.system.weeks.verdicts import Verdict

pytestmark = pytest.mark.timeout(900)

FIXED = (
    "three/flags 1 share-hung+2 switch-off pause:leader",
    "pair/5m 2 slow-disk:follower+2 power-cut:leader+1 compaction",
    "standby/users 3 thin-link:b+2 flipped-bit:b compaction",
)


@pytest.fixture(autouse=True, scope="module")
def _machine():
    if reason := why_unavailable():
        pytest.skip(reason)


def decided(week, directory, **options):
    """The result and the end of the story. An undecided week gets a second try."""
    if reason := why_unavailable(week.variants):
        pytest.skip(reason)
    result = launch(week, logs := directory / "first", **options)
    if result.verdict == Verdict.UNDECIDED:
        result = launch(week, logs := directory / "second", **options)
    return result, log_tail(logs / STORY)


@pytest.mark.long
@pytest.mark.parametrize("week", [Week.parse(line) for line in FIXED], ids=lambda week: week.shape)
def test_fixed_week_is_clean(week, tmp_path):
    result, story = decided(week, tmp_path)
    assert result.verdict == Verdict.CLEAN, story
    assert result.taken == [turn.step for turn in week.turns]
    assert result.overlaps
    assert not result.limits


@pytest.mark.long
def test_truncated_log_makes_an_absent_member_need_a_snapshot(tmp_path):
    """Members of --initial-cluster begin without one, and backups make the log longest."""
    week = Week.parse("three/flags 4 partition:follower+1 log-truncated")
    result, story = decided(week, tmp_path)
    assert result.verdict == Verdict.CLEAN, story
    assert any(LogEvent.SNAPSHOT_SENT in log.read_text() for log in tmp_path.glob("*/?.log")), story


@pytest.mark.nightly(part="weeks")
@pytest.mark.parametrize(
    ("line", "advised"),
    [
        ("three/flags/no-backups 1 every-copy-damaged", "kvshim repair"),
        ("one/no-backups 1 dead-page compaction scrub", "kvshim recover --from-this-node"),
        ("one/users/no-backups 3 lost-log follow-advice lost-disk", "an empty cluster"),
        ("one/no-backups 4 live-image:a+1 join", "on b: kvshim recover --from-this-node"),
        ("one/flags/no-backups 1 live-image:a+1 join", "add the machine as a new node"),
        ("one 1 moved-directory", ".snapshot"),
        ("one 2 join moved-directory", "stop all other members"),
    ],
    ids=[
        "three",
        "one",
        "nothing-left",
        "image-before-the-join",
        "image-before-member-add",
        "moved",
        "moved-beside-a-standby",
    ],
)
def test_week_without_an_intact_store_is_healed_by_its_advice(line, advised, tmp_path):
    result = launch(week := Week.parse(line), tmp_path)
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    assert result.taken == [turn.step for turn in week.turns]
    assert advised in (tmp_path / STORY).read_text()


@pytest.mark.nightly(part="weeks")
@pytest.mark.parametrize(
    "line",
    [
        "three 1 dropped-disk:leader dropped-disk:follower",
        "pair 1 dropped-disk:leader",
        "one 1 mounted-copy dropped-disk",
    ],
)
def test_week_with_a_lost_or_covered_disk_heals_without_a_command(line, tmp_path):
    result = launch(week := Week.parse(line), tmp_path)
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    assert result.taken == [turn.step for turn in week.turns]
    assert "as advised" not in (tmp_path / STORY).read_text()


@pytest.mark.nightly(part="weeks")
@pytest.mark.parametrize(
    "line",
    [
        "three 2 wrong-clock:a+1 full-backup",
        "standby/no-backups 1 worsening-disk:leader+1 compaction",
    ],
    ids=["full-backup-three-hours-ahead", "only-voter-syncs-for-five-seconds"],
)
def test_week_has_a_true_restore_point_and_status(line, tmp_path):
    result, story = decided(week := Week.parse(line), tmp_path)
    assert result.verdict == Verdict.CLEAN, story
    assert result.taken == [turn.step for turn in week.turns]


@pytest.mark.nightly(part="weeks")
def test_store_lost_after_all_members_moved_is_rebuilt_with_the_original_list(tmp_path):
    result = launch(Week.parse("three/flags 2 all-new-addresses lost-store:b"), tmp_path)
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    story = (tmp_path / STORY).read_text()
    assert "as advised, on b: start it with the original --initial-cluster" in story


@pytest.mark.nightly(part="weeks")
def test_week_with_auto_heals_a_lost_disk_without_a_command(tmp_path):
    result = launch(
        Week.parse("three/auto/users 1 lost-disk:leader power-cut:leader join"), tmp_path
    )
    assert result.verdict == Verdict.CLEAN, log_tail(tmp_path / STORY)
    story = (tmp_path / STORY).read_text()
    assert story.count("has joined by itself") == 2
    assert "as advised" not in story


@pytest.mark.nightly(part="weeks")
@pytest.mark.parametrize("name", BUGS)
def test_week_finds_the_planted_bug(name, tmp_path):
    bug = BUGS[name]
    program = planted_program(tmp_path / "source", bug.edits)
    result, story = decided(bug.week, tmp_path, program=program)
    assert bug.explains(result), story


@pytest.mark.nightly(part="weeks")
@pytest.mark.parametrize("week", list(dict.fromkeys(bug.week for bug in BUGS.values())), ids=str)
def test_week_is_clean_without_its_bug(week, tmp_path):
    result, story = decided(week, tmp_path, program=planted_program(tmp_path / "source", ()))
    assert result.verdict == Verdict.CLEAN, story
    assert result.taken == [turn.step for turn in week.turns]


@pytest.mark.nightly(part="weeks")
def test_search_prints_a_shorter_week_that_fails_too(tmp_path):
    def failing(*command):
        inherited = {name: value for name, value in os.environ.items() if "MAKE" not in name}
        done = subprocess.run(
            [*command, f"INTO={tmp_path}"],
            cwd=REPOSITORY,
            env=inherited,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode, done.stdout
        assert f" {Verdict.FAILED} in " in done.stdout, done.stdout + done.stderr
        return done.stdout

    (faulty,) = planted_program(tmp_path / "source", BUGS["lost-log-is-recreated"].edits)
    weeks = (choose(seed, ["lost-log", "compaction"], ["three"]) for seed in range(10_000))
    seed = next(w.seed for w in weeks if str(w).startswith(f"three {w.seed} lost-log:c "))
    search = f"make bad-weeks SEED={seed} MINUTES=0.05 JOBS=1 SHRINK=2 SHAPES=three"
    found = failing(*search.split(), "STEPS=lost-log compaction", f"KVSHIM_PROGRAM={faulty}")
    replay = shlex.split(re.search("replay: (.*)", found)[1])
    assert f"WEEK=three {seed} lost-log:c" in replay
    failing(*replay)


@pytest.mark.nightly(part="weeks")
def test_killed_search_leaves_no_process_or_loop_device(tmp_path):
    def output(*command):
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    def is_frozen():
        return any(" scrub \n" in story.read_text() for story in tmp_path.glob(f"*/{STORY}"))

    week = "one 0 share-hung+2 frozen-disk+1 scrub"
    command = [sys.executable, "-m", "tests.system.weeks", "--week", week, "--into", tmp_path]
    with serving(command, tmp_path / "log", is_frozen, 300, cwd=REPOSITORY) as search:
        node = output("pgrep", "--oldest", "--full", f"data-dir={tmp_path}").strip()
        mounts = Path(f"/proc/{node}/mounts").read_text().splitlines()
        (device,) = (line.split()[0] for line in mounts if f"{tmp_path}" in line and "ext4" in line)
        backing = ("losetup", "--noheadings", "--output=BACK-MAJ:MIN,BACK-INO", device)
        image = output(*backing)
        assert image.strip()
        search.kill()
    wait_until(lambda: not output("pgrep", "--full", str(tmp_path)), 60)
    wait_until(lambda: output(*backing) != image, 60)
