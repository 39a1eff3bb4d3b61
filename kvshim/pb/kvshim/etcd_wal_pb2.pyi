from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class WalRecord(_message.Message):
    __slots__ = ("type", "data")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    type: int
    data: bytes
    def __init__(self, type: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class WalMetadata(_message.Message):
    __slots__ = ("member", "cluster")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    member: int
    cluster: int
    def __init__(self, member: _Optional[int] = ..., cluster: _Optional[int] = ...) -> None: ...

class WalEntry(_message.Message):
    __slots__ = ("type", "term", "index", "data")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    type: int
    term: int
    index: int
    data: bytes
    def __init__(self, type: _Optional[int] = ..., term: _Optional[int] = ..., index: _Optional[int] = ..., data: _Optional[bytes] = ...) -> None: ...

class WalConfChange(_message.Message):
    __slots__ = ("member_json",)
    MEMBER_JSON_FIELD_NUMBER: _ClassVar[int]
    member_json: bytes
    def __init__(self, member_json: _Optional[bytes] = ...) -> None: ...

class WalSnapshot(_message.Message):
    __slots__ = ("index", "term")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    index: int
    term: int
    def __init__(self, index: _Optional[int] = ..., term: _Optional[int] = ...) -> None: ...

class WalRequest(_message.Message):
    __slots__ = ("put", "delete", "transaction", "compaction", "lease_grant", "lease_revocation")
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    COMPACTION_FIELD_NUMBER: _ClassVar[int]
    LEASE_GRANT_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVOCATION_FIELD_NUMBER: _ClassVar[int]
    put: bytes
    delete: bytes
    transaction: bytes
    compaction: bytes
    lease_grant: bytes
    lease_revocation: bytes
    def __init__(self, put: _Optional[bytes] = ..., delete: _Optional[bytes] = ..., transaction: _Optional[bytes] = ..., compaction: _Optional[bytes] = ..., lease_grant: _Optional[bytes] = ..., lease_revocation: _Optional[bytes] = ...) -> None: ...
