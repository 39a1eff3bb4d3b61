"""`kvshim import` of Dqlite's directories and of dbctl's archives."""

import hashlib
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.dqlite import (
    DBCTL_BACKUP,
    closed_name,
    expected,
    flip_bit,
    history,
    sample,
    write_member,
)
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import says, wording

pytestmark = pytest.mark.tiny_limits

LOST_ENTRIES = "--accept-lost-entries"


def member(top: Path, number: int, keys: int, voters=(1, 2, 3), **options) -> Path:
    """The first five keys are in a segment of their own."""
    log = history(keys + 2, voters)
    return write_member(top / f"m{number}", log, member=number, closed=(7, keys + 2), **options)


def damaged(top: Path, number: int, voters=(1, 2, 3)) -> Path:
    """Five of its twenty keys can be saved."""
    path = member(top, number, 20, voters)
    flip_bit(path / closed_name(8, 22), 100)
    return path


@pytest.mark.parametrize("kind", ["stopped", "killed", "archive"])
def test_import_of_real_files_has_every_key(kind, tmp_path):
    source = DBCTL_BACKUP if kind == "archive" else sample(kind, tmp_path)
    done = try_import(tmp_path / "new", source)
    assert done.stderr == ""
    assert {key: hashlib.sha256(value).hexdigest() for key, value in done.keys.items()} == {
        key: digest for key, (digest, *_) in expected().items()
    }
    assert says(done.stdout, wording("import.second_read_matches"))
    assert says(done.stdout, wording("import.revision_can_be_kept")) is (kind != "archive")


@pytest.mark.parametrize("flags", [["--bump-revision=0"], ["--bump-revision=1000"]])
def test_import_of_an_archive_must_raise_the_revision(flags, tmp_path):
    done = try_import(tmp_path / "new", DBCTL_BACKUP, *flags)
    assert done.keys is None
    assert says(done.stderr, wording("import.needs_bump"))


def test_import_of_one_dqlite_member_needs_consent(tmp_path):
    source = member(tmp_path, 1, 10)
    assert try_import(tmp_path / "new", source).keys is None
    done = try_import(tmp_path / "new", source, ACCEPT)
    assert len(done.keys) == 10
    assert says(done.stderr, wording("import.minority", given=1, voters=3))
    assert says(done.stderr, wording("import.log_ends", end="entry 12 of term 1"))


@pytest.mark.parametrize("step", [1, -1])
def test_import_takes_the_dqlite_member_with_the_later_term(step, tmp_path):
    *log, last = history(12, (1, 2, 3))
    newest = write_member(tmp_path / "m2", [*log, replace(last, term=2)], member=2)
    done = try_import(tmp_path / "new", *[newest, member(tmp_path, 1, 20)][::step])
    assert (done.stderr, len(done.keys)) == ("", 10)


def test_import_needs_no_flag_for_damage_outside_a_majority(tmp_path):
    stale, whole, broken = member(tmp_path, 1, 10), member(tmp_path, 2, 20), damaged(tmp_path, 3)
    refused = try_import(tmp_path / "new", stale, broken)
    assert refused.keys is None
    assert says(refused.stderr, wording("import.entries_refused", saved=12))
    assert len(try_import(tmp_path / "new", stale, whole, broken).keys) == 20
    flip_bit(broken / closed_name(1, 7), 20)
    assert len(try_import(tmp_path / "again", stale, whole, broken).keys) == 20
    assert try_import(tmp_path / "none", stale, broken).keys is None
    assert try_import(tmp_path / "none", LOST_ENTRIES, broken).keys is None


def test_import_rescues_a_damaged_single_member_with_the_flag(tmp_path):
    source = damaged(tmp_path, 1, voters=(1,))
    refused = try_import(tmp_path / "new", source)
    assert refused.keys is None
    assert says(
        refused.stderr, wording("import.entries_refused", option="--accept-lost-entries", saved=7)
    )
    done = try_import(tmp_path / "new", source, LOST_ENTRIES)
    assert len(done.keys) == 5
    assert says(done.stderr, wording("import.entries_lost", saved=7))


def test_import_refuses_members_of_two_dqlite_clusters(tmp_path):
    sources = member(tmp_path, 1, 10), member(tmp_path, 2, 20, cluster="other")
    assert says(try_import(tmp_path / "new", *sources).stderr, wording("import.other_cluster"))


def test_import_watches_dqlite_directories(tmp_path):
    sources = member(tmp_path, 1, 10), member(tmp_path, 2, 20)
    done = try_import(tmp_path / "new", *sources, meanwhile=(sources[0] / "open-1").touch)
    assert (done.keys, done.watched_seconds) == (None, 12)
    assert says(done.stderr, wording("import.source_changed"))


def test_import_knows_a_member_without_its_certificate_by_the_voters(tmp_path):
    own, foreign = member(tmp_path, 2, 20), member(tmp_path, 3, 30, voters=(1, 3, 4))
    for path in (own, foreign):
        (path / "cluster.crt").unlink()
    first = member(tmp_path, 1, 10)
    assert "cluster.crt" in try_import(tmp_path / "new", first, foreign).stderr
    assert len(try_import(tmp_path / "new", first, own).keys) == 20


def test_import_skips_a_wiped_member(tmp_path):
    (wiped := tmp_path / "wiped").mkdir()
    done = try_import(tmp_path / "new", wiped, member(tmp_path, 1, 10), member(tmp_path, 2, 20))
    assert len(done.keys) == 20
    assert str(wiped) in done.stdout
