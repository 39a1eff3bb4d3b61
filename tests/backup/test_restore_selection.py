"""The selection of cluster, timeline, entry and copy for a time, a revision, or neither."""

from __future__ import annotations

import pytest

from kvshim.backup.catalog import Copy, Timeline
from kvshim.backup.changes import Moment
from kvshim.backup.names import ChangesName, CopyName, EntryName, TimelineName
from kvshim.backup.restore_selection import (
    BackupNotFound,
    ClusterBackups,
    changes_near,
    cluster_by_id,
    copies_before,
    format_time,
    gap_after,
    last_moment,
    lineage,
    moment_at,
    newest_timeline,
    refuse_new_beginning,
    related_clusters,
    timeline_at,
)
from tests.support.messages import pattern, wording

T0 = 1_766_400_000_000
"""2025-12-22T10:40:00Z; the times below are in seconds after it."""


def ms_at(seconds: float) -> int:
    return T0 + int(seconds * 1000)


def timeline(
    number: int,
    copies: list[tuple[int, int]],
    changes: list[tuple[int, int, int]] = [],  # noqa: B006
) -> Timeline:
    """Copies are (entry, seconds), files of changes are (first, last, seconds)."""
    begun = copies[0][1] if copies else changes[0][2]
    return Timeline(
        1,
        TimelineName(number, ms_at(begun)),
        [Copy(CopyName(EntryName(index, 2), ms_at(seconds))) for index, seconds in copies],
        [
            ChangesName(first, EntryName(last, 2), ms_at(seconds))
            for first, last, seconds in changes
        ],
    )


def cluster(cluster_id: int, seconds: int, predecessor: int = 0) -> ClusterBackups:
    """A cluster whose backups last ten seconds."""
    whole = timeline(1, [(1, seconds)], [(2, 9, seconds + 10)])
    return ClusterBackups(cluster_id, [whole], predecessor)


# -- clusters


def ids(found: list[ClusterBackups]) -> list[int]:
    return [each.cluster_id for each in found]


def test_lineage_of_the_only_cluster_needs_no_choice() -> None:
    assert ids(lineage([cluster(7, 0)])) == [7]


def test_lineage_begins_with_the_restored_cluster() -> None:
    line = [cluster(0xA, 0), cluster(0xC, 200, 0xB), cluster(0xB, 100, 0xA)]
    assert ids(lineage(line)) == [0xC, 0xB, 0xA]
    assert ids(lineage([cluster(0xC, 200, 0xB)])) == [0xC], "the old folder was removed"


def test_lineage_is_ambiguous_if_a_predecessor_still_sends() -> None:
    with pytest.raises(
        BackupNotFound,
        match=pattern(
            wording(
                "restore.several_clusters",
                "--cluster",
                listed=wording(
                    "restore.cluster", cluster_id="a", origin="", newest="2025-12-22T10:50:10Z"
                )
                + ", "
                + wording(
                    "restore.cluster", cluster_id="b", origin=wording("restore.cluster_origin")
                ),
            )
        ),
    ):
        lineage([cluster(0xA, 600), cluster(0xB, 100, 0xA)])


def test_lineage_is_ambiguous_if_a_restore_drill_runs_beside_its_source() -> None:
    """The result does not depend on which of the two has sent last."""
    for ends in (600, 95):
        with pytest.raises(
            BackupNotFound, match=pattern(wording("restore.several_clusters", "--cluster"))
        ):
            lineage([cluster(0xA, ends), cluster(0xB, 100, 0xA)])


def test_lineage_at_a_time_before_all_drills_is_the_source_cluster() -> None:
    found = [cluster(0xA, 0), *(cluster(0xB + number, 5, 0xA) for number in range(3))]
    assert ids(lineage(found, ms_at(3))) == [0xA]
    with pytest.raises(BackupNotFound, match=r"--cluster: a .* b .* c .* d "):
        lineage(found, ms_at(8))


def test_lineage_lists_unrelated_clusters() -> None:
    with pytest.raises(
        BackupNotFound, match=pattern(wording("restore.several_clusters", listed="a (… b (…"))
    ):
        lineage([cluster(0xA, 0), cluster(0xB, 100)])
    both = [cluster(0xA, 0), cluster(0xB, 100)]
    assert ids(cluster_by_id(both, 0xA)) == [0xA]
    with pytest.raises(
        BackupNotFound,
        match=pattern(wording("restore.unknown_cluster", cluster_id="cc", there="a (… b (…")),
    ):
        cluster_by_id(both, 0xCC)


def test_lineage_ignores_clusters_without_a_whole_copy() -> None:
    begun = ClusterBackups(0xB, [timeline(1, [], [(2, 5, 900)])], 0xA)
    assert ids(lineage([cluster(0xA, 0), begun])) == [0xA]
    with pytest.raises(BackupNotFound, match=pattern(wording("restore.nothing_restorable"))):
        lineage([begun])
    with pytest.raises(BackupNotFound, match=pattern(wording("restore.nothing_restorable"))):
        lineage([])
    with pytest.raises(
        BackupNotFound, match=pattern(wording("restore.unknown_cluster", there="nothing"))
    ):
        cluster_by_id([begun], 0xB)


def test_lineage_ends_in_a_circle_of_predecessors() -> None:
    assert ids(lineage([cluster(1, 0, 2), cluster(2, 50, 1)])) == [2, 1]


def test_related_clusters_share_an_ancestor_or_descendant() -> None:
    found = [cluster(1, 0), cluster(2, 10, 1), cluster(3, 20, 1), cluster(4, 30, 3), cluster(5, 40)]
    assert ids(related_clusters(found, 1)) == [1, 2, 3, 4]
    assert ids(related_clusters(found, 4)) == [1, 3, 4]
    assert ids(related_clusters(found, 5)) == [5]


# -- timelines

FIRST = timeline(1, [(1, 0), (50, 100)], [(2, 20, 40), (21, 60, 110), (61, 70, 130)])
SECOND = timeline(2, [(90, 200)], [(91, 99, 210)])
LINE = [ClusterBackups(1, [FIRST, SECOND])]


@pytest.mark.parametrize(
    ("seconds", "number"), [(0, 1), (50, 1), (130, 1), (131, 1), (199, 1), (200, 2), (210, 2)]
)
def test_timeline_at_a_time_holds_it_or_ended_before(seconds: int, number: int) -> None:
    assert timeline_at(LINE, ms_at(seconds))[1].name.number == number


def test_timeline_at_a_time_without_backups_names_the_range() -> None:
    with pytest.raises(
        BackupNotFound,
        match=pattern(
            wording(
                "restore.time_too_early", oldest="2025-12-22T10:40:00Z", newest="2025-12-22T10:43:…"
            )
        ),
    ):
        timeline_at(LINE, ms_at(-1))
    with pytest.raises(
        BackupNotFound,
        match=pattern(wording("restore.time_too_late", newest="2025-12-22T10:43:30Z…")),
    ):
        timeline_at(LINE, ms_at(211))


def test_timeline_at_a_time_before_the_restore_is_the_predecessors() -> None:
    line = lineage([cluster(0xA, 0), cluster(0xB, 100, 0xA)])
    assert timeline_at(line, ms_at(105))[0].cluster_id == 0xB
    assert timeline_at(line, ms_at(5))[0].cluster_id == 0xA
    assert newest_timeline(line)[0].cluster_id == 0xB


def test_newest_timeline_is_the_last_with_a_whole_copy() -> None:
    unfinished = timeline(3, [], [(100, 110, 300)])
    found = [ClusterBackups(1, [FIRST, SECOND, unfinished])]
    assert newest_timeline(found)[1] is SECOND
    assert found[0].newest_ms == ms_at(300)
    assert found[0].ends_ms == ms_at(210)


def test_gap_after_a_timeline_is_described_by_its_ends() -> None:
    timelines = [FIRST, SECOND]
    last = Moment(ms_at(130), 70)
    assert gap_after(timelines, FIRST, last, ms_at(130)) == ""
    between = wording(
        "restore.time_in_gap",
        begin="2025-12-22T10:42:10Z",
        until=wording("restore.gap_end", later="2025-12-22T10:43:20Z"),
    )
    assert gap_after(timelines, FIRST, last, ms_at(150)) == between


def test_gap_within_a_timeline_is_described_by_what_is_left_around_it() -> None:
    thinned = timeline(1, [(1, 0), (50, 100)], [(2, 20, 40), (51, 60, 110)])
    restored = Moment(ms_at(40), 20)
    assert gap_after([thinned], thinned, restored, ms_at(30)) == ""
    between = wording(
        "restore.time_in_gap",
        begin="2025-12-22T10:40:40Z",
        until=wording("restore.gap_end", later="2025-12-22T10:41:40Z"),
    )
    assert gap_after([thinned], thinned, restored, ms_at(60)) == between


def test_cluster_that_began_anew_with_its_old_id_is_refused() -> None:
    refuse_new_beginning(LINE[0])
    anew = timeline(3, [(5, 300)], [(6, 9, 310)])
    with pytest.raises(
        BackupNotFound,
        match=pattern(
            wording("restore.cluster_started_again", "--at", before="2025-12-22T10:43:30.000Z…")
        ),
    ):
        refuse_new_beginning(ClusterBackups(1, [FIRST, SECOND, anew]))


# -- moments


@pytest.mark.parametrize(
    ("seconds", "first"), [(10, [2]), (40, [2]), (41, [21, 2]), (130, [61, 21, 2]), (999, [61])]
)
def test_changes_near_a_time_come_most_likely_first(seconds: int, first: list[int]) -> None:
    assert [name.first for name in changes_near(FIRST, ms_at(seconds))][: len(first)] == first


def test_last_moment_is_not_later_than_the_time() -> None:
    moments = [Moment(ms_at(1), 5), Moment(ms_at(2), 8), Moment(ms_at(3), 8)]
    assert last_moment(moments, ms_at(2.9)) == moments[1]
    assert last_moment(moments, ms_at(3)) == moments[2]
    assert last_moment(moments, ms_at(0.9)) is None


def test_copies_before_a_moment_are_chosen_by_entry_and_not_by_time() -> None:
    """A copy may hold writes after the moment, and these cannot be removed from it."""
    moment = Moment(ms_at(101), 45)
    assert moment_at(FIRST, ms_at(101), moment) == moment
    assert [copy.index for copy in copies_before(FIRST, 45)] == [1]
    assert [copy.index for copy in copies_before(FIRST, 50)] == [50, 1]
    assert [copy.index for copy in copies_before(FIRST, None)] == [50, 1]


def test_moment_at_a_time_before_all_moments_is_the_first_copy() -> None:
    assert moment_at(SECOND, ms_at(201), None) == Moment(ms_at(200), 90)
    assert moment_at(SECOND, ms_at(201), Moment(ms_at(200), 80)) == Moment(ms_at(200), 90)
    assert [copy.index for copy in copies_before(SECOND, 80)] == [90]


def test_moment_at_a_time_without_changes_is_the_newest_copy_by_then() -> None:
    old = timeline(1, [(10, 0), (20, 100), (30, 200)], [(31, 40, 210)])
    assert moment_at(old, ms_at(150), None) == Moment(ms_at(100), 20)
    assert moment_at(old, ms_at(205), None) == Moment(ms_at(200), 30)
    assert moment_at(old, ms_at(210), Moment(ms_at(209), 38)) == Moment(ms_at(209), 38)


def test_moment_at_a_time_in_a_gap_is_the_copy_before_the_gap() -> None:
    """The copy at entry 60 is unfinished, and changes were sent after it."""
    gap = timeline(1, [(10, 0), (90, 200)], [(11, 20, 20), (61, 90, 180), (91, 99, 210)])
    assert moment_at(gap, ms_at(100), Moment(ms_at(100), 70)) == Moment(ms_at(0), 10)
    assert moment_at(gap, ms_at(15), Moment(ms_at(15), 18)) == Moment(ms_at(15), 18)
    assert moment_at(gap, ms_at(205), Moment(ms_at(205), 95)) == Moment(ms_at(205), 95)


# -- times


def test_times_are_shown_in_the_form_that_can_be_typed() -> None:
    assert format_time(ms_at(0.9)) == "2025-12-22T10:40:00Z"
