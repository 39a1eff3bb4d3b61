"""The values of `kvshim status`. Pure.

As JSON they pass through the admin socket, between members, and to scripts; docs/status.md explains
the keys. A new field needs a default, since the previous release does not send it. Times are UTC in
the format of RFC 3339, unless their name ends in `_ms`: those are Unix times, and 0 means never.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Annotated, Final

from kvshim.admin.space import SpaceReport
from kvshim.base.advice import Advice, Step, lines, numbered, one_line, steps_of, usual_count
from kvshim.base.json_values import HEX, INLINE, LOCAL, OMIT_NONE, Key
from kvshim.config.role_numbers import RoleNumbers

FRONT_END: Final = "front end"
"""The role of each member whose log is in PostgreSQL."""


class Severity(StrEnum):
    """How much a cause matters.

    CRITICAL: clients' requests fail. WARNING: requests succeed, and the operator has to act.
    INFO: advice.
    """

    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class PairMode(StrEnum):
    """What the tie-breaker does, once it is turned on."""

    READY = "ready"
    NOT_READY = "not-ready"
    ALONE = "alone"
    UNUSED = "unused"


@dataclass(frozen=True, slots=True)
class Cause:
    """One problem: `text` describes it, `advice` says what to do. Neither ends in a full stop.

    `code` is stable, for scripts. `member_id` is 0 if the problem is not about a single member.
    Build one with `kvshim.admin.status_codes`.
    """

    code: str
    severity: Severity
    text: str
    advice: str = ""
    member_id: Annotated[int, HEX] = 0
    steps: Annotated[Sequence[str] | None, OMIT_NONE] = None
    """The same advice as a list, if it has several steps."""
    usual_steps: Annotated[int | None, OMIT_NONE] = None
    """How many of `steps` a terminal shows; None for all. `status -o json` leaves this out."""
    stops_backups: Annotated[bool | None, OMIT_NONE] = None
    """For `backup-failing`: False if the member only could not take over from the sender."""
    own_steps: Annotated[tuple[Step, ...], LOCAL] = field(default=(), compare=False, repr=False)
    """What `advice` and `steps` were rendered from. Change them only with `with_advice`."""

    def with_advice(self, advice: Advice) -> Cause:
        """This cause with other advice."""
        plan = steps_of(advice)
        steps = tuple(lines(plan)) if len(plan) > 1 else None
        usual = count if (count := usual_count(plan)) < len(plan) else None
        return replace(self, advice=one_line(plan), steps=steps, usual_steps=usual, own_steps=plan)

    @property
    def plan(self) -> tuple[Step, ...]:
        """The steps. Those from another process are already rendered, and have only a text."""
        return self.own_steps or tuple(map(Step, self.steps or ())) or steps_of(self.advice)

    @property
    def text_with_code(self) -> str:
        """The text, and the code by which a reader looks it up."""
        return f"{self.text} [{self.code}]"

    @property
    def advice_lines(self) -> list[str]:
        """The advice: one line, numbered steps, or nothing."""
        if self.steps:
            return numbered(self.steps)
        return [self.advice] if self.advice else []

    def folded(self) -> Cause:
        """This cause without the steps for rare cases."""
        if not (self.steps and self.usual_steps):
            return self
        return replace(self, steps=self.steps[: self.usual_steps])

    @property
    def sentence(self) -> str:
        """The text and the advice."""
        return f"{self.text}; {self.advice}" if self.advice else self.text


@dataclass(frozen=True, slots=True)
class Health:
    """The result of the diagnosis. The most severe cause comes first."""

    can_write: bool
    can_read: bool
    healthy: bool
    causes: Sequence[Cause]


NOT_DIAGNOSED: Final = Health(can_write=False, can_read=False, healthy=False, causes=())


@dataclass(frozen=True, slots=True)
class QuorumStatus:
    """How many voters there are, and how many more may fail."""

    voters: int
    majority: int
    failures_tolerated: int
    voters_reached: int
    warnings: Sequence[str]


NOT_COUNTED: Final = QuorumStatus(0, 0, 0, 0, ())


@dataclass(frozen=True, slots=True)
class Alarm:
    """An active alarm. A client may raise one for any hexadecimal `member_id`, even "0"."""

    member_id: str
    alarm: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSummary:
    """A member, as far as etcd's client API shows it."""

    id: Annotated[int, HEX]
    name: str
    role: str
    leads: bool
    reached: bool | None
    """None if it was not queried."""
    lag_entries: int | None
    """How far its log is behind the leader's; None if unknown."""
    peer_urls: Sequence[str]
    client_urls: Sequence[str]


@dataclass(frozen=True, slots=True)
class TlsVerdict:
    """Whether a connection has failed on TLS or a certificate."""

    failed: bool
    replaced_member_id: Annotated[int, HEX] = 0
    """The member whose certificate was refused because it has had a later one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus(MemberSummary):
    """A member, as another member sees it."""

    failure_domain: str
    failure: str = ""
    """Why it is not reachable."""
    tls: Annotated[TlsVerdict | None, OMIT_NONE] = None
    """None without a failure."""
    recovered_into: Annotated[int, HEX] = 0
    """The id of the cluster that `kvshim recover` made from its data."""
    program_version: int | None
    """The highest cluster version that it supports; None if unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupReport:
    """The state of the backups on one member with --backup-to."""

    member_id: Annotated[int, HEX] = 0
    url: str = ""
    destination_id: Annotated[str, Key("place")] = ""
    """Equal on members that share a destination; empty until it has been opened."""
    sends: bool = False
    key: str = ""
    """Identifies the encryption key; empty without one."""
    interval_seconds: Annotated[float | None, OMIT_NONE] = None
    lag_seconds: float = 0.0
    """The age of the oldest change that cannot be restored yet."""
    sent_ms: int = 0
    """The latest restore point."""
    full_backup_ms: Annotated[int, Key("copied_ms")] = 0
    verified_ms: Annotated[int, Key("proved_ms")] = 0
    awaits_full_backup: bool = False
    unverified: Annotated[str, Key("unproved")] = ""
    """Why the newest full backup is not verified."""
    error: Annotated[str, Key("trouble")] = ""
    """Why backups cannot be sent."""
    not_deleted: str = ""
    """Why expired backups are not deleted."""
    key_problem: str = ""
    other_clusters: Sequence[str] = ()
    """Clusters in the destination that have the same id and different data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    """The cluster as one member sees it, and that member's own store."""

    cluster_id: Annotated[int, HEX]
    member_id: Annotated[int, HEX]
    name: str = ""
    leader_id: Annotated[int, HEX]
    leader_since: str
    term: int
    revision: Annotated[int | None, OMIT_NONE] = None
    applied_index: int
    commit_index: int
    cluster_version: int
    program_version: int
    db_bytes: int
    db_bytes_in_use: int
    quota_bytes: Annotated[int | None, OMIT_NONE] = None
    """0 if there is no quota."""
    space: Annotated[SpaceReport | None, OMIT_NONE] = None
    disk_free_bytes: int | None = None
    disk_bytes: int | None = None
    alarms: Annotated[Sequence[Alarm] | None, OMIT_NONE] = None
    wanted: RoleNumbers
    backups: Annotated[Sequence[BackupReport] | None, OMIT_NONE] = None
    tie_breaker: Annotated[PairMode | None, OMIT_NONE] = None
    members: Sequence[MemberStatus]
    quorum: QuorumStatus


@dataclass(frozen=True, slots=True)
class PeerReport:
    """A member's answer to another member."""

    view: Annotated[MemberView, INLINE]
    reported: Sequence[Cause] = ()
    """The problems that its components have found."""
    reads: Annotated[bool | None, OMIT_NONE] = None
    writes: Annotated[bool | None, OMIT_NONE] = None
    """Whether a read and a write have just succeeded; None if it has not tried them."""
    backup_configured: bool = False
    """It runs with --backup-to."""
    settings_counter: int = 0
    """The changes of `kvshim setup` that it has; 0 if that is unknown."""


@dataclass(frozen=True, slots=True)
class CertificateStatus:
    """A certificate that the node uses. `not_after` is empty if the file cannot be read."""

    kind: str
    file: str
    not_after: str


@dataclass(frozen=True, slots=True)
class LastBackup:
    """The last copy of the store that a command made, such as `etcdctl snapshot save`."""

    taken_at: str
    kind: str
    path: str
    revision: int
    may_lack_writes: bool = False


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """A node's answer to the operator."""

    view: Annotated[MemberView, INLINE]
    certificates: Sequence[CertificateStatus]
    last_backup: LastBackup | None
    backup_configured: Annotated[bool | None, OMIT_NONE] = None
    warnings: Sequence[str] = ()
    """About the certificates."""
    kvshim_version: Annotated[str | None, OMIT_NONE] = None
    """That of the node's process; None before 0.9.0."""
    health: Annotated[Health, INLINE] = NOT_DIAGNOSED


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointStatus:
    """The answer of one client URL, or the `error` that it gave."""

    endpoint: str
    error: str
    member_id: Annotated[int, HEX]
    name: str
    version: str
    db_bytes: int
    db_bytes_in_use: int
    quota_bytes: int
    space: Annotated[SpaceReport | None, OMIT_NONE] = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientView:
    """The cluster as etcd's client API shows it."""

    cluster_id: Annotated[int, HEX]
    leader_id: Annotated[int, HEX]
    term: int
    revision: int
    alarms: Sequence[Alarm]
    members: Sequence[MemberSummary]
    endpoints: Sequence[EndpointStatus]
    quorum: QuorumStatus


@dataclass(frozen=True, slots=True)
class RemoteStatus:
    """The result of `kvshim status --endpoints`."""

    view: Annotated[ClientView, INLINE]
    health: Annotated[Health, INLINE]


type Status = NodeStatus | RemoteStatus
type View = MemberView | ClientView
