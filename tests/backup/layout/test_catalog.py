"""The catalog reads a place from file names: gaps, duplicates and unfinished copies included."""

from kvshim.backup.layout.catalog import clusters, timeline, timeline_names, with_changes
from kvshim.backup.layout.names import (
    MANIFEST,
    VERIFIED,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
)
from tests.backup.memory_destination import MemoryDestination

CLUSTER = 0xC0FFEE
LINE = TimelineName(1, 1_000)
FOLDER = f"{cluster_folder(CLUSTER)}{LINE}/"


def copy_at(index: int, *endings: str, time_ms: int | None = None) -> list[str]:
    name = FullBackupName(EntryName(index, 1), index * 100 if time_ms is None else time_ms)
    return [FOLDER + name.stem + ending for ending in endings or (".db.zst", MANIFEST)]


def changes(first: int, last: int) -> str:
    return FOLDER + ChangesName(first, EntryName(last, 1), last * 100).file


async def test_catalog_lists_clusters_and_timelines_and_ignores_foreign_files():
    others = ["lost+found/x", "readme.txt", f"{cluster_folder(CLUSTER)}notes/x"]
    second = f"{cluster_folder(CLUSTER)}{TimelineName(2, 500)}/changes/x"
    place = MemoryDestination([*others, *copy_at(10), second, cluster_folder(5) + "x/y"])
    assert await clusters(place) == [5, CLUSTER]
    assert await timeline_names(place, CLUSTER) == [LINE, TimelineName(2, 500)]
    assert await timeline_names(place, 6) == []


async def test_catalog_copy_counts_once_all_its_files_exist():
    place = MemoryDestination(
        [
            *copy_at(10, ".db.zst", MANIFEST),
            *copy_at(20, ".db.zst.age", MANIFEST, VERIFIED),
            *copy_at(30, ".db.zst"),
            *copy_at(40, MANIFEST),
            *copy_at(50, MANIFEST, VERIFIED),
        ]
    )
    found = await timeline(place, CLUSTER, LINE)
    assert [(copy.index, copy.encrypted, copy.verified) for copy in found.full_backups] == [
        (10, False, False),
        (20, True, True),
    ]
    assert [(copy.index, copy.was_complete) for copy in found.unfinished] == [
        (30, False),
        (40, True),
        (50, True),
    ]


async def test_catalog_changes_chain_over_duplicates_up_to_a_gap():
    files = [changes(11, 15), changes(11, 13), changes(14, 18), changes(16, 20), changes(22, 30)]
    found = await timeline(MemoryDestination([*copy_at(10), *files]), CLUSTER, LINE)
    chain = found.since(10)
    assert chain[-1].last.index == 20
    reached = 10
    for each in chain:
        assert each.first <= reached + 1 <= each.last.index
        reached = each.last.index
    assert found.end == (EntryName(20, 1), 2_000)
    assert found.since(10, 13)[-1].last.index >= 13
    assert found.since(20) == []


async def test_catalog_holds_only_the_changes_that_are_asked_for():
    files = [changes(first, first + 4) for first in range(11, 60, 5)]
    place = MemoryDestination([*copy_at(10), *copy_at(30), *copy_at(42), *files])
    found = await timeline(place, CLUSTER, LINE)
    assert found.end == (EntryName(60, 1), 6_000)
    assert [each.first for each in found.changes] == [41, 46, 51, 56]
    window = await with_changes(place, found, 12, 30)
    assert [each.first for each in window.changes] == [11, 16, 21, 26, 31]


async def test_catalog_finds_a_long_file_of_the_old_program_that_spans_a_copy():
    place = MemoryDestination(
        [*copy_at(10), *copy_at(9_000), changes(11, 9_500), changes(9_501, 9_600)]
    )
    assert (await timeline(place, CLUSTER, LINE)).end[0].index == 9_600


async def test_copy_before_an_entry_holds_no_later_entry():
    place = MemoryDestination([*copy_at(10), *copy_at(20)])
    found = await timeline(place, CLUSTER, LINE)
    assert found.full_backup_before(9) is None
    assert [getattr(found.full_backup_before(index), "index", 0) for index in (10, 19, 20, 99)] == [
        10,
        10,
        20,
        20,
    ]
