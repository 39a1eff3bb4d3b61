"""Names of backup files round-trip, sort by entry, and differ from foreign files."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.backup.layout.names import (
    MANIFEST,
    VERIFIED,
    ChangesName,
    EntryName,
    FullBackupName,
    TimelineName,
    cluster_folder,
    cluster_named,
    time_ms,
    time_text,
)

INDICES = st.integers(0, 2**63 - 1)
TIMES = st.integers(0, 253_402_300_799_999)  # up to the year 9999
ENTRIES = st.builds(EntryName, INDICES, INDICES, st.integers(0, 2**32 - 1))


@given(ENTRIES, TIMES, st.booleans())
def test_copy_names_round_trip(at: EntryName, time: int, encrypted: bool):
    copy = FullBackupName(at, time)
    ending = ".db.zst.age" if encrypted else ".db.zst"
    assert FullBackupName.parse(copy.file(encrypted=encrypted)) == (copy, ending)
    assert FullBackupName.parse(copy.stem + MANIFEST) == (copy, MANIFEST)
    assert FullBackupName.parse(copy.stem + VERIFIED) == (copy, VERIFIED)


@given(INDICES, ENTRIES, TIMES, st.booleans())
def test_changes_names_round_trip(first: int, last: EntryName, time: int, encrypted):
    changes = ChangesName(first, last, time, encrypted)
    assert ChangesName.parse(changes.file) == changes


@given(st.integers(0, 999_999), TIMES)
def test_timeline_names_round_trip(number: int, time: int):
    name = TimelineName(number, time)
    assert TimelineName.parse(str(name)) == name


@given(st.lists(st.tuples(INDICES, ENTRIES, TIMES), max_size=20))
def test_changes_names_sort_by_entry(some: list[tuple[int, EntryName, int]]):
    names = [ChangesName(first, last, time) for first, last, time in some]
    listed = sorted(names, key=lambda name: name.file)
    assert [name.first for name in listed] == sorted(name.first for name in names)


@given(st.integers(0, 2**64 - 1))
def test_cluster_folder_round_trips(cluster_id: int):
    assert cluster_named(cluster_folder(cluster_id).rstrip("/")) == cluster_id


@given(TIMES)
def test_times_in_names_keep_their_milliseconds(time: int):
    assert time_ms(time_text(time)) == time


@pytest.mark.long
@given(st.text())
def test_parsing_any_text_as_a_backup_name_never_fails(text: str):
    for kind in (FullBackupName, ChangesName, TimelineName):
        kind.parse(text)
    cluster_named(text)


@pytest.mark.parametrize(
    "name",
    [
        "copies/00000000000000000007-1-0000abcd-20261222T101500.000Z.db.zst.part",
        "copies/00000000000000000007-1-0000abcd-20261222T101500.000Z.db.zst\n",
        "copies/7-1-0000abcd-20261222T101500.000Z.db.zst",
        "copies/00000000000000000007-1-0000abcd-20261322T101500.000Z.db.zst",  # month 13
        "copies/.DS_Store",
        "../copies/00000000000000000007-1-0000abcd-20261222T101500.000Z.db.zst",
        "lost+found",
    ],
)
def test_foreign_file_is_no_copy(name: str):
    assert FullBackupName.parse(name) is None


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        (EntryName(7, 2, 5), EntryName(7, 2, 5), True),
        (EntryName(7, 2, 5), EntryName(7, 2, 6), False),
        (EntryName(7, 2, 5), EntryName(7, 2), True),
        (EntryName(7, 2, 5), EntryName(7, 3, 5), False),
        (EntryName(7, 2, 5), EntryName(8, 2, 5), False),
    ],
)
def test_entry_names_agree_unless_a_known_part_differs(
    one: EntryName, other: EntryName, same: bool
):
    assert one.agrees(other) is same
    assert other.agrees(one) is same
