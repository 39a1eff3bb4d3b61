from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Member(_message.Message):
    __slots__ = ("id", "name", "peer_urls", "client_urls", "learner", "managed", "failure_domain", "spare", "retention", "shared_flags", "replaces")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PEER_URLS_FIELD_NUMBER: _ClassVar[int]
    CLIENT_URLS_FIELD_NUMBER: _ClassVar[int]
    LEARNER_FIELD_NUMBER: _ClassVar[int]
    MANAGED_FIELD_NUMBER: _ClassVar[int]
    FAILURE_DOMAIN_FIELD_NUMBER: _ClassVar[int]
    SPARE_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    SHARED_FLAGS_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    peer_urls: _containers.RepeatedScalarFieldContainer[str]
    client_urls: _containers.RepeatedScalarFieldContainer[str]
    learner: bool
    managed: bool
    failure_domain: str
    spare: bool
    retention: BackupRetention
    shared_flags: _containers.RepeatedScalarFieldContainer[str]
    replaces: int
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., peer_urls: _Optional[_Iterable[str]] = ..., client_urls: _Optional[_Iterable[str]] = ..., learner: _Optional[bool] = ..., managed: _Optional[bool] = ..., failure_domain: _Optional[str] = ..., spare: _Optional[bool] = ..., retention: _Optional[_Union[BackupRetention, _Mapping]] = ..., shared_flags: _Optional[_Iterable[str]] = ..., replaces: _Optional[int] = ...) -> None: ...

class BackupRetention(_message.Message):
    __slots__ = ("keep_ms", "keep_daily_ms")
    KEEP_MS_FIELD_NUMBER: _ClassVar[int]
    KEEP_DAILY_MS_FIELD_NUMBER: _ClassVar[int]
    keep_ms: int
    keep_daily_ms: int
    def __init__(self, keep_ms: _Optional[int] = ..., keep_daily_ms: _Optional[int] = ...) -> None: ...

class Members(_message.Message):
    __slots__ = ("members", "removed")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[Member]
    removed: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., removed: _Optional[_Iterable[int]] = ...) -> None: ...

class RoleNumbers(_message.Message):
    __slots__ = ("voters", "standbys")
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    STANDBYS_FIELD_NUMBER: _ClassVar[int]
    voters: int
    standbys: int
    def __init__(self, voters: _Optional[int] = ..., standbys: _Optional[int] = ...) -> None: ...

class RoleNumbersRequest(_message.Message):
    __slots__ = ("numbers", "first")
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    numbers: RoleNumbers
    first: bool
    def __init__(self, numbers: _Optional[_Union[RoleNumbers, _Mapping]] = ..., first: _Optional[bool] = ...) -> None: ...

class RoleNumbersResponse(_message.Message):
    __slots__ = ("numbers",)
    NUMBERS_FIELD_NUMBER: _ClassVar[int]
    numbers: RoleNumbers
    def __init__(self, numbers: _Optional[_Union[RoleNumbers, _Mapping]] = ...) -> None: ...

class TieBreakerState(_message.Message):
    __slots__ = ("enabled", "ballots", "changed_index")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    BALLOTS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_INDEX_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    ballots: _containers.RepeatedScalarFieldContainer[int]
    changed_index: int
    def __init__(self, enabled: _Optional[bool] = ..., ballots: _Optional[_Iterable[int]] = ..., changed_index: _Optional[int] = ...) -> None: ...

class TieBreakerRequest(_message.Message):
    __slots__ = ("enabled",)
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    def __init__(self, enabled: _Optional[bool] = ...) -> None: ...

class SpareRequest(_message.Message):
    __slots__ = ("add", "remove")
    ADD_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    add: Member
    remove: int
    def __init__(self, add: _Optional[_Union[Member, _Mapping]] = ..., remove: _Optional[int] = ...) -> None: ...

class MemberChange(_message.Message):
    __slots__ = ("id", "member")
    ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    id: int
    member: Member
    def __init__(self, id: _Optional[int] = ..., member: _Optional[_Union[Member, _Mapping]] = ...) -> None: ...

class MemberAttributesRequest(_message.Message):
    __slots__ = ("id", "name", "client_urls", "failure_domain", "retention", "shared_flags")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_URLS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_DOMAIN_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    SHARED_FLAGS_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    client_urls: _containers.RepeatedScalarFieldContainer[str]
    failure_domain: str
    retention: BackupRetention
    shared_flags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., client_urls: _Optional[_Iterable[str]] = ..., failure_domain: _Optional[str] = ..., retention: _Optional[_Union[BackupRetention, _Mapping]] = ..., shared_flags: _Optional[_Iterable[str]] = ...) -> None: ...

class MemberAttributesResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class MemberUpdateRequest(_message.Message):
    __slots__ = ("id", "peer_urls")
    ID_FIELD_NUMBER: _ClassVar[int]
    PEER_URLS_FIELD_NUMBER: _ClassVar[int]
    id: int
    peer_urls: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[int] = ..., peer_urls: _Optional[_Iterable[str]] = ...) -> None: ...

class MembersResponse(_message.Message):
    __slots__ = ("members",)
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class DiskTimes(_message.Message):
    __slots__ = ("write_seconds", "stalled_seconds", "awaits_refill", "replaced")
    WRITE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    STALLED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    AWAITS_REFILL_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    write_seconds: float
    stalled_seconds: float
    awaits_refill: bool
    replaced: SlowLeaderReplaced
    def __init__(self, write_seconds: _Optional[float] = ..., stalled_seconds: _Optional[float] = ..., awaits_refill: _Optional[bool] = ..., replaced: _Optional[_Union[SlowLeaderReplaced, _Mapping]] = ...) -> None: ...

class SlowLeaderReplaced(_message.Message):
    __slots__ = ("seconds_ago", "write_seconds", "others_seconds")
    SECONDS_AGO_FIELD_NUMBER: _ClassVar[int]
    WRITE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    OTHERS_SECONDS_FIELD_NUMBER: _ClassVar[int]
    seconds_ago: float
    write_seconds: float
    others_seconds: float
    def __init__(self, seconds_ago: _Optional[float] = ..., write_seconds: _Optional[float] = ..., others_seconds: _Optional[float] = ...) -> None: ...

class RenewLeasesRequest(_message.Message):
    __slots__ = ("leases",)
    LEASES_FIELD_NUMBER: _ClassVar[int]
    leases: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, leases: _Optional[_Iterable[int]] = ...) -> None: ...

class RenewLeasesAnswer(_message.Message):
    __slots__ = ("ttls",)
    TTLS_FIELD_NUMBER: _ClassVar[int]
    ttls: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, ttls: _Optional[_Iterable[int]] = ...) -> None: ...

class ClusterInfoRequest(_message.Message):
    __slots__ = ("founder_id",)
    FOUNDER_ID_FIELD_NUMBER: _ClassVar[int]
    founder_id: int
    def __init__(self, founder_id: _Optional[int] = ...) -> None: ...

class ClusterInfo(_message.Message):
    __slots__ = ("cluster_id", "members", "member_id", "founding", "incarnation", "founders", "leader_id", "objection")
    class FoundersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    FOUNDING_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    FOUNDERS_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    OBJECTION_FIELD_NUMBER: _ClassVar[int]
    cluster_id: int
    members: Members
    member_id: int
    founding: bool
    incarnation: int
    founders: _containers.ScalarMap[int, int]
    leader_id: int
    objection: str
    def __init__(self, cluster_id: _Optional[int] = ..., members: _Optional[_Union[Members, _Mapping]] = ..., member_id: _Optional[int] = ..., founding: _Optional[bool] = ..., incarnation: _Optional[int] = ..., founders: _Optional[_Mapping[int, int]] = ..., leader_id: _Optional[int] = ..., objection: _Optional[str] = ...) -> None: ...

class FollowRequest(_message.Message):
    __slots__ = ("state", "attributes", "format_version")
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    FORMAT_VERSION_FIELD_NUMBER: _ClassVar[int]
    state: bytes
    attributes: MemberAttributesRequest
    format_version: int
    def __init__(self, state: _Optional[bytes] = ..., attributes: _Optional[_Union[MemberAttributesRequest, _Mapping]] = ..., format_version: _Optional[int] = ...) -> None: ...

class FollowAnswer(_message.Message):
    __slots__ = ("state", "applied_index", "leader_id", "members")
    STATE_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    state: bytes
    applied_index: int
    leader_id: int
    members: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, state: _Optional[bytes] = ..., applied_index: _Optional[int] = ..., leader_id: _Optional[int] = ..., members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...
