"""Times from a node's notes: given where they are known, and never guessed."""

import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from kvshim.cluster.upkeep.times_file import TimeNote, TimesFile
from kvshim.inspection.noted_times import NotedTimes
from kvshim.inspection.source import AmbiguousTime
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.member_file import MemberNote, write_member
from kvshim.store.mvcc.store import Store
from tests.inspection.support import write_store
from tests.support.waiting import wait_until


@pytest.fixture
def note(tmp_path):
    """Adds a note, with times in seconds, to a stopped node whose store is at revision 50."""
    write_member(tmp_path, MemberNote(cluster_id=7, generation=1))
    with closing(Store(Backend.open(tmp_path / "kv-1.db"))) as store, store.write() as batch:
        batch.skip(49)

    def add(since, from_revision, at, revision):
        added = TimeNote(int(since * 1000), from_revision, int(at * 1000), revision)
        TimesFile(tmp_path, 7).append(added)

    return add


def seconds_of(times, *revisions):
    return [(found := times.time_of(each)) and found / 1000 for each in revisions]


def revisions_at(times, *seconds):
    return [times.revision_at(int(each * 1000)) for each in seconds]


def test_times_through_quiet_periods_pauses_and_lost_notes(tmp_path, note):
    note(100, 1, 101, 10)
    note(500, 10, 501, 20)  # after a quiet period
    note(600, 20, 900, 30)  # after catching up
    note(950, 40, 951, 50)  # the note before is lost
    times = NotedTimes(tmp_path)

    assert seconds_of(times, 1, 2, 10, 11, 20) == [None, 101, 101, 501, 501]
    assert seconds_of(times, 21, 30, 31, 40, 41, 51) == [None, None, None, None, 951, None]
    assert revisions_at(times, 99, 100.5, 101, 300, 500.5, 501) == [None, 1, 10, 10, 10, 20]
    assert revisions_at(times, 600, 700, 900, 920, 950, 5000) == [20, None, 30, None, 40, 50]


def test_time_after_the_last_note_is_unknown_if_the_store_has_gone_on(tmp_path, note):
    note(100, 1, 101, 10)
    assert revisions_at(NotedTimes(tmp_path), 100, 102) == [1, None]


def test_revisions_after_a_note_of_this_second_are_of_the_present(tmp_path, note):
    now = time.time()
    note(now - 1, 1, now, 10)
    found = NotedTimes(tmp_path).time_of(50)
    assert found >= int(now * 1000) if found else time.time() > now + 5


def test_note_that_follows_the_first_question_is_found_by_a_later_one(tmp_path, note):
    note(100, 1, 101, 10)
    times = NotedTimes(tmp_path)
    assert times.time_of(50) is None
    note(101, 10, 102, 50)
    assert wait_until(lambda: times.time_of(50)) == 102_000


def test_busy_node_that_takes_no_notes_is_waited_for_once(tmp_path, note, monkeypatch):
    """As while its disk is nearly full, which is when people look for what is big."""
    note(100, 1, 101, 10)
    seconds = [0.0]
    clock = SimpleNamespace(time=time.time, monotonic=lambda: sum(seconds), sleep=seconds.append)
    monkeypatch.setattr("kvshim.inspection.noted_times.time", clock)
    monkeypatch.setattr(NotedTimes, "_was_just_written", lambda _: True)

    assert seconds_of(NotedTimes(tmp_path), 20, 30, 40) == [None] * 3
    assert 1 < sum(seconds) < 2


def test_notes_of_revisions_that_were_used_again_are_ignored(tmp_path, note):
    note(100, 1, 101, 30)
    times = NotedTimes(tmp_path)
    assert seconds_of(times, 20) == [101]
    note(0, 0, 200, 10)
    note(300, 10, 301, 50)
    assert seconds_of(times, 50, 20, 5) == [301, 301, None]
    assert revisions_at(times, 150, 250) == [None, 10]


def test_time_that_a_clock_showed_twice_is_refused_with_both_revisions(tmp_path, note):
    note(100, 1, 101, 10)
    note(200, 10, 201, 20)
    note(201, 20, 150, 30)
    note(300, 30, 301, 50)
    assert revisions_at(NotedTimes(tmp_path), 120, 250) == [10, 30]
    with pytest.raises(AmbiguousTime) as caught:
        revisions_at(NotedTimes(tmp_path), 160)
    assert caught.value.revisions == [10, 30]


def test_clock_that_went_back_in_a_quiet_period_is_noticed(tmp_path, note):
    note(100, 1, 101, 10)
    note(200, 10, 201, 20)
    note(149, 20, 150, 50)
    with pytest.raises(AmbiguousTime) as caught:
        revisions_at(NotedTimes(tmp_path), 160)
    assert caught.value.revisions == [10, 50]


def test_small_correction_of_the_clock_gives_the_newer_revision(tmp_path, note):
    note(100, 1, 101, 10)
    note(200, 10, 201, 20)
    note(201, 20, 199, 50)
    assert revisions_at(NotedTimes(tmp_path), 198, 200) == [10, 50]


def test_a_printed_time_selects_the_version_that_it_stands_beside(tmp_path, kvshim):
    write_store(tmp_path, [(b"/key", b"%d" % revision) for revision in (2, 3, 4)])
    write_member(tmp_path, MemberNote(cluster_id=7, generation=1))
    for revision in (2, 3, 4):
        at_ms = 1_700_000_000_300 + 1000 * revision
        TimesFile(tmp_path, 7).append(TimeNote(at_ms - 1000, revision - 1, at_ms, revision))
    key = ("/key", "--data-dir", tmp_path)

    times = [row.split()[1] for row in kvshim("history", *key).out.splitlines()[1:]]

    assert times == [row["time"] for row in kvshim("history", *key, "-o", "json").json["changes"]]
    assert [kvshim("show", *key, "--at", each).out.strip() for each in times] == ["2", "3", "4"]
