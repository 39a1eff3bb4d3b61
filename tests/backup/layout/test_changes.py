"""The file format of changes round-trips, and damage is detected."""

import random
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.changes import (
    Changes,
    TimeMark,
    decode_changes,
    encode_changes,
    with_rising_times,
)
from kvshim.backup.layout.encryption import AgeCipher, KeyFileError, key_of
from kvshim.backup.layout.names import ChangesName, EntryName
from raft.interface import Entry, EntryKind, Index, Term
from raft.storage.log_reader import LogPart
from tests.support.messages import pattern, wording
from tests.support.seeds import seeds

CIPHER = AgeCipher(key_of("correct horse battery", 7))


def encoded_file(
    data: list[bytes], first: int = 5, cipher: AgeCipher | None = None
) -> tuple[ChangesName, bytes, LogPart, list[TimeMark]]:
    entries = [
        Entry(Index(first + at), Term(3), each, EntryKind.NORMAL) for at, each in enumerate(data)
    ]
    part = LogPart(Term(2), 77, entries, [at * 11 for at in range(len(entries))])
    moments = [TimeMark(1_000 + at, entry.index) for at, entry in enumerate(entries)]
    name, file = encode_changes(
        part, moments, 2_000, cluster_id=9, cluster_version=4, cipher=cipher
    )
    return name, file, part, moments


@given(st.lists(st.binary(max_size=200), min_size=1, max_size=20), st.integers(1, 2**62))
def test_changes_file_round_trips_entries_and_moments(data: list[bytes], first: int):
    name, file, part, moments = encoded_file(data, first)
    last = EntryName(first + len(data) - 1, 3, (len(data) - 1) * 11)
    assert name == ChangesName(first, last, 2_000)
    assert decode_changes(name, file, None) == Changes(
        EntryName(first - 1, 2, 77), 4, list(part.entries), moments
    )


def test_encrypted_changes_need_their_key():
    name, file, part, _ = encoded_file([b"secret of a cluster"], cipher=CIPHER)
    assert name.file.endswith(".zst.age")
    assert b"secret" not in file
    assert decode_changes(name, file, CIPHER).entries == part.entries
    with pytest.raises(KeyFileError, match="--key-file"):
        decode_changes(name, file, None)
    with pytest.raises(KeyFileError, match=pattern(wording("backup_file.wrong_key"))):
        decode_changes(name, file, AgeCipher(key_of("correct horse battery", 8)))


@pytest.mark.parametrize("cipher", [None, CIPHER], ids=["plain", "encrypted"])
@pytest.mark.parametrize("seed", seeds(50))
def test_damaged_changes_file_is_refused_or_still_whole(seed: int, cipher: AgeCipher | None):
    chance = random.Random(seed)
    name, file, part, _ = encoded_file([chance.randbytes(50) for _ in range(5)], cipher=cipher)
    if chance.random() < 0.5:
        damaged = file[: chance.randrange(len(file))]
    else:
        at = chance.randrange(len(file))
        damaged = file[:at] + bytes([file[at] ^ 1 << chance.randrange(8)]) + file[at + 1 :]
    with suppress(DestinationError, KeyFileError):
        assert decode_changes(name, damaged, cipher).entries == part.entries


def test_changes_file_under_a_wrong_name_is_refused():
    name, *_ = encoded_file([b"a", b"b"])
    _, other, *_ = encoded_file([b"a", b"b", b"c"])
    with pytest.raises(DestinationError, match=pattern(wording("backup_file.wrong_content"))):
        decode_changes(name, other, None)


@given(st.lists(st.integers(0, 100)), st.integers(0, 50))
def test_moments_rise_even_if_the_clock_goes_back(times: list[int], after_ms: int):
    found = list(with_rising_times([TimeMark(time, at) for at, time in enumerate(times)], after_ms))
    assert [moment.index for moment in found] == list(range(len(times)))
    for before, behind in zip([after_ms, *(m.time_ms for m in found)], found, strict=False):
        assert behind.time_ms > before
    if times and times == sorted(set(times)) and times[0] > after_ms:
        assert [moment.time_ms for moment in found] == times
