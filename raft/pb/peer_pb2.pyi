from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Hello(_message.Message):
    __slots__ = ("oldest_version", "newest_version", "cluster_id", "member_id", "target_id", "purpose", "format_version", "run_id", "peer_urls", "moved", "founding_id")
    class Purpose(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        PURPOSE_UNSPECIFIED: _ClassVar[Hello.Purpose]
        URGENT: _ClassVar[Hello.Purpose]
        BULK: _ClassVar[Hello.Purpose]
        SNAPSHOT: _ClassVar[Hello.Purpose]
        CALLS: _ClassVar[Hello.Purpose]
        CLIENT: _ClassVar[Hello.Purpose]
    PURPOSE_UNSPECIFIED: Hello.Purpose
    URGENT: Hello.Purpose
    BULK: Hello.Purpose
    SNAPSHOT: Hello.Purpose
    CALLS: Hello.Purpose
    CLIENT: Hello.Purpose
    OLDEST_VERSION_FIELD_NUMBER: _ClassVar[int]
    NEWEST_VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    TARGET_ID_FIELD_NUMBER: _ClassVar[int]
    PURPOSE_FIELD_NUMBER: _ClassVar[int]
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    RUN_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_URLS_FIELD_NUMBER: _ClassVar[int]
    MOVED_FIELD_NUMBER: _ClassVar[int]
    FOUNDING_ID_FIELD_NUMBER: _ClassVar[int]
    oldest_version: int
    newest_version: int
    cluster_id: int
    member_id: int
    target_id: int
    purpose: Hello.Purpose
    format_version: int
    run_id: int
    peer_urls: _containers.RepeatedScalarFieldContainer[str]
    moved: bool
    founding_id: int
    def __init__(self, oldest_version: _Optional[int] = ..., newest_version: _Optional[int] = ..., cluster_id: _Optional[int] = ..., member_id: _Optional[int] = ..., target_id: _Optional[int] = ..., purpose: _Optional[_Union[Hello.Purpose, str]] = ..., format_version: _Optional[int] = ..., run_id: _Optional[int] = ..., peer_urls: _Optional[_Iterable[str]] = ..., moved: _Optional[bool] = ..., founding_id: _Optional[int] = ...) -> None: ...

class HelloAnswer(_message.Message):
    __slots__ = ("refusal", "version", "cluster_id", "member_id", "format_version", "removed", "run_id", "runs_twice", "founding_id", "certificate_refused", "certificate_replaced")
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    RUN_ID_FIELD_NUMBER: _ClassVar[int]
    RUNS_TWICE_FIELD_NUMBER: _ClassVar[int]
    FOUNDING_ID_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_REFUSED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_REPLACED_FIELD_NUMBER: _ClassVar[int]
    refusal: str
    version: int
    cluster_id: int
    member_id: int
    format_version: int
    removed: bool
    run_id: int
    runs_twice: bool
    founding_id: int
    certificate_refused: bool
    certificate_replaced: bool
    def __init__(self, refusal: _Optional[str] = ..., version: _Optional[int] = ..., cluster_id: _Optional[int] = ..., member_id: _Optional[int] = ..., format_version: _Optional[int] = ..., removed: _Optional[bool] = ..., run_id: _Optional[int] = ..., runs_twice: _Optional[bool] = ..., founding_id: _Optional[int] = ..., certificate_refused: _Optional[bool] = ..., certificate_replaced: _Optional[bool] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("index", "term", "data", "kind")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    index: int
    term: int
    data: bytes
    kind: int
    def __init__(self, index: _Optional[int] = ..., term: _Optional[int] = ..., data: _Optional[bytes] = ..., kind: _Optional[int] = ...) -> None: ...

class Mark(_message.Message):
    __slots__ = ("index", "term", "crc")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    CRC_FIELD_NUMBER: _ClassVar[int]
    index: int
    term: int
    crc: int
    def __init__(self, index: _Optional[int] = ..., term: _Optional[int] = ..., crc: _Optional[int] = ...) -> None: ...

class PreVoteRequest(_message.Message):
    __slots__ = ("term", "last_index", "last_term", "nonce", "conceded")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_TERM_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    CONCEDED_FIELD_NUMBER: _ClassVar[int]
    term: int
    last_index: int
    last_term: int
    nonce: int
    conceded: bool
    def __init__(self, term: _Optional[int] = ..., last_index: _Optional[int] = ..., last_term: _Optional[int] = ..., nonce: _Optional[int] = ..., conceded: _Optional[bool] = ...) -> None: ...

class PreVoteResponse(_message.Message):
    __slots__ = ("term", "granted", "nonce", "voters", "commit", "marks", "last_index", "leads")
    TERM_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    term: int
    granted: bool
    nonce: int
    voters: _containers.RepeatedScalarFieldContainer[int]
    commit: int
    marks: _containers.RepeatedCompositeFieldContainer[Mark]
    last_index: int
    leads: bool
    def __init__(self, term: _Optional[int] = ..., granted: _Optional[bool] = ..., nonce: _Optional[int] = ..., voters: _Optional[_Iterable[int]] = ..., commit: _Optional[int] = ..., marks: _Optional[_Iterable[_Union[Mark, _Mapping]]] = ..., last_index: _Optional[int] = ..., leads: _Optional[bool] = ...) -> None: ...

class VoteRequest(_message.Message):
    __slots__ = ("term", "last_index", "last_term", "transfer")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_TERM_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    term: int
    last_index: int
    last_term: int
    transfer: bool
    def __init__(self, term: _Optional[int] = ..., last_index: _Optional[int] = ..., last_term: _Optional[int] = ..., transfer: _Optional[bool] = ...) -> None: ...

class VoteResponse(_message.Message):
    __slots__ = ("term", "granted")
    TERM_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    term: int
    granted: bool
    def __init__(self, term: _Optional[int] = ..., granted: _Optional[bool] = ...) -> None: ...

class AppendRequest(_message.Message):
    __slots__ = ("term", "prev_index", "prev_term", "commit", "entries", "last_index", "marks")
    TERM_FIELD_NUMBER: _ClassVar[int]
    PREV_INDEX_FIELD_NUMBER: _ClassVar[int]
    PREV_TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    term: int
    prev_index: int
    prev_term: int
    commit: int
    entries: _containers.RepeatedCompositeFieldContainer[Entry]
    last_index: int
    marks: _containers.RepeatedCompositeFieldContainer[Mark]
    def __init__(self, term: _Optional[int] = ..., prev_index: _Optional[int] = ..., prev_term: _Optional[int] = ..., commit: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ..., last_index: _Optional[int] = ..., marks: _Optional[_Iterable[_Union[Mark, _Mapping]]] = ...) -> None: ...

class AppendResponse(_message.Message):
    __slots__ = ("term", "index")
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    term: int
    index: int
    def __init__(self, term: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class AppendRejected(_message.Message):
    __slots__ = ("term", "index", "hint_index", "hint_term")
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    HINT_INDEX_FIELD_NUMBER: _ClassVar[int]
    HINT_TERM_FIELD_NUMBER: _ClassVar[int]
    term: int
    index: int
    hint_index: int
    hint_term: int
    def __init__(self, term: _Optional[int] = ..., index: _Optional[int] = ..., hint_index: _Optional[int] = ..., hint_term: _Optional[int] = ...) -> None: ...

class Heartbeat(_message.Message):
    __slots__ = ("term", "commit", "round", "quiet")
    TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    QUIET_FIELD_NUMBER: _ClassVar[int]
    term: int
    commit: int
    round: int
    quiet: bool
    def __init__(self, term: _Optional[int] = ..., commit: _Optional[int] = ..., round: _Optional[int] = ..., quiet: _Optional[bool] = ...) -> None: ...

class HeartbeatResponse(_message.Message):
    __slots__ = ("term", "round", "stalled")
    TERM_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    term: int
    round: int
    stalled: bool
    def __init__(self, term: _Optional[int] = ..., round: _Optional[int] = ..., stalled: _Optional[bool] = ...) -> None: ...

class NewerTerm(_message.Message):
    __slots__ = ("term",)
    TERM_FIELD_NUMBER: _ClassVar[int]
    term: int
    def __init__(self, term: _Optional[int] = ...) -> None: ...

class TimeoutNow(_message.Message):
    __slots__ = ("term",)
    TERM_FIELD_NUMBER: _ClassVar[int]
    term: int
    def __init__(self, term: _Optional[int] = ...) -> None: ...

class Proposal(_message.Message):
    __slots__ = ("data", "kind")
    DATA_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    kind: int
    def __init__(self, data: _Optional[bytes] = ..., kind: _Optional[int] = ...) -> None: ...

class Forward(_message.Message):
    __slots__ = ("term", "session", "sequence", "proposals")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    PROPOSALS_FIELD_NUMBER: _ClassVar[int]
    term: int
    session: int
    sequence: int
    proposals: _containers.RepeatedCompositeFieldContainer[Proposal]
    def __init__(self, term: _Optional[int] = ..., session: _Optional[int] = ..., sequence: _Optional[int] = ..., proposals: _Optional[_Iterable[_Union[Proposal, _Mapping]]] = ...) -> None: ...

class ForwardRefused(_message.Message):
    __slots__ = ("term", "session", "sequence")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    term: int
    session: int
    sequence: int
    def __init__(self, term: _Optional[int] = ..., session: _Optional[int] = ..., sequence: _Optional[int] = ...) -> None: ...

class ReadIndexRequest(_message.Message):
    __slots__ = ("term", "session", "sequence")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    term: int
    session: int
    sequence: int
    def __init__(self, term: _Optional[int] = ..., session: _Optional[int] = ..., sequence: _Optional[int] = ...) -> None: ...

class ReadIndexResponse(_message.Message):
    __slots__ = ("term", "session", "sequence", "index", "unmatched")
    TERM_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    UNMATCHED_FIELD_NUMBER: _ClassVar[int]
    term: int
    session: int
    sequence: int
    index: int
    unmatched: bool
    def __init__(self, term: _Optional[int] = ..., session: _Optional[int] = ..., sequence: _Optional[int] = ..., index: _Optional[int] = ..., unmatched: _Optional[bool] = ...) -> None: ...

class SnapshotOffer(_message.Message):
    __slots__ = ("leader_term", "index", "term", "voters", "learners", "size", "sha256", "ballots")
    LEADER_TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    LEARNERS_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    BALLOTS_FIELD_NUMBER: _ClassVar[int]
    leader_term: int
    index: int
    term: int
    voters: _containers.RepeatedScalarFieldContainer[int]
    learners: _containers.RepeatedScalarFieldContainer[int]
    size: int
    sha256: bytes
    ballots: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, leader_term: _Optional[int] = ..., index: _Optional[int] = ..., term: _Optional[int] = ..., voters: _Optional[_Iterable[int]] = ..., learners: _Optional[_Iterable[int]] = ..., size: _Optional[int] = ..., sha256: _Optional[bytes] = ..., ballots: _Optional[_Iterable[int]] = ...) -> None: ...

class SnapshotChunk(_message.Message):
    __slots__ = ("offset", "crc", "data", "zstd")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CRC_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    ZSTD_FIELD_NUMBER: _ClassVar[int]
    offset: int
    crc: int
    data: bytes
    zstd: bool
    def __init__(self, offset: _Optional[int] = ..., crc: _Optional[int] = ..., data: _Optional[bytes] = ..., zstd: _Optional[bool] = ...) -> None: ...

class SnapshotProgress(_message.Message):
    __slots__ = ("offset", "done", "refusal", "retry", "takes_zstd")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    TAKES_ZSTD_FIELD_NUMBER: _ClassVar[int]
    offset: int
    done: bool
    refusal: str
    retry: bool
    takes_zstd: bool
    def __init__(self, offset: _Optional[int] = ..., done: _Optional[bool] = ..., refusal: _Optional[str] = ..., retry: _Optional[bool] = ..., takes_zstd: _Optional[bool] = ...) -> None: ...

class CallRequest(_message.Message):
    __slots__ = ("id", "method", "payload", "timeout_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    id: int
    method: str
    payload: bytes
    timeout_ms: int
    def __init__(self, id: _Optional[int] = ..., method: _Optional[str] = ..., payload: _Optional[bytes] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class CallAnswer(_message.Message):
    __slots__ = ("id", "code", "text", "payload")
    ID_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    id: int
    code: str
    text: str
    payload: bytes
    def __init__(self, id: _Optional[int] = ..., code: _Optional[str] = ..., text: _Optional[str] = ..., payload: _Optional[bytes] = ...) -> None: ...

class ClientOffer(_message.Message):
    __slots__ = ("host", "port", "encrypted", "certificate")
    HOST_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTED_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_FIELD_NUMBER: _ClassVar[int]
    host: str
    port: int
    encrypted: bool
    certificate: bytes
    def __init__(self, host: _Optional[str] = ..., port: _Optional[int] = ..., encrypted: _Optional[bool] = ..., certificate: _Optional[bytes] = ...) -> None: ...

class ClientAnswer(_message.Message):
    __slots__ = ("refusal",)
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    refusal: str
    def __init__(self, refusal: _Optional[str] = ...) -> None: ...
