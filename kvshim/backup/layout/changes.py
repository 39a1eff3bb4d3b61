"""The file format of incremental changes: log entries and their commit times. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.encryption import Cipher, KeyFileError
from kvshim.backup.layout.names import ChangesName, EntryName
from kvshim.backup.layout.zstd_frames import compress_frame, decompress_frame
from kvshim.pb.kvshim import backup_pb2
from raft.interface import Entry, EntryKind, Index, Term
from raft.storage.log_reader import LogPart


@dataclass(frozen=True, slots=True)
class TimeMark:
    """A restore point: entries up to `index` include every write acknowledged before `time_ms`."""

    time_ms: int
    index: int


@dataclass(frozen=True, slots=True)
class Changes:
    """The content of one file."""

    previous: EntryName
    cluster_version: int
    entries: Sequence[Entry]
    moments: Sequence[TimeMark]


def encode_changes(
    part: LogPart,
    moments: Iterable[TimeMark],
    time_ms: int,
    *,
    cluster_id: int,
    cluster_version: int,
    cipher: Cipher | None,
) -> tuple[ChangesName, bytes]:
    """Encode `part`, which must not be empty. Returns the file's name and its bytes."""
    message = backup_pb2.Changes(
        cluster_id=cluster_id,
        cluster_version=cluster_version,
        previous_term=part.previous_term,
        previous_crc=part.previous_crc,
        entries=[
            backup_pb2.ChangesEntry(index=e.index, term=e.term, data=e.data, kind=e.kind)
            for e in part.entries
        ],
        moments=[backup_pb2.Moment(time_ms=m.time_ms, index=m.index) for m in moments],
    )
    data = compress_frame(message.SerializeToString(), with_checksum=True)
    last = part.entries[-1]
    name = ChangesName(
        part.entries[0].index,
        EntryName(last.index, last.term, part.crcs[-1]),
        time_ms,
        cipher is not None,
    )
    return name, data if cipher is None else cipher.encrypt(data)


def decode_changes(name: ChangesName, data: bytes, cipher: Cipher | None) -> Changes:
    """Decode a file. Raises `KeyFileError`, and `DestinationError` for a damaged file."""
    if name.encrypted:
        if cipher is None:
            raise KeyFileError("the backup is encrypted: pass --key-file")
        data = cipher.decrypt(data)
    try:
        message = backup_pb2.Changes.FromString(decompress_frame(data))
        entries = [
            Entry(Index(e.index), Term(e.term), e.data, EntryKind(e.kind)) for e in message.entries
        ]
    except (DecodeError, ValueError) as error:
        raise DestinationError(f"{name.file} is damaged: {error}") from None
    if not entries or (entries[0].index, entries[-1].index) != (name.first, name.last.index):
        raise DestinationError(f"{name.file} is damaged: its entries do not match its name")
    return Changes(
        EntryName(name.first - 1, message.previous_term, message.previous_crc),
        message.cluster_version,
        entries,
        [TimeMark(m.time_ms, m.index) for m in message.moments],
    )


def with_rising_times(moments: Iterable[TimeMark], after_ms: int) -> Iterator[TimeMark]:
    """Make the times strictly increasing and later than `after_ms`, in case the clock went back."""
    for moment in moments:
        after_ms = max(moment.time_ms, after_ms + 1)
        yield TimeMark(after_ms, moment.index)
