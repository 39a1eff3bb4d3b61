"""The table of status codes: the severity of each, and what it hides. Pure.

Every cause is built by `StatusCode.cause`. A member of another version may report a code that is
not listed here, so `Cause.code` is a string, and `rule_of` accepts any.

`python -m scripts.status_codes` generates the reference from this table and
kvshim/cli/status_codes.toml.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, StrEnum, auto, unique
from typing import Final, Self

from kvshim.admin.status import Cause, Severity
from kvshim.base.advice import Advice


class Trait(Enum):
    """What follows from a cause, besides the codes that it hides."""

    IMPAIRS = auto()
    """Unless it is only advice, its member could not stand in for a failed voter."""
    EXPLAINS_FAILURES = auto()
    """If critical, it says why requests fail, and replaces the guesses about the quorum."""
    OTHER_HISTORY = auto()
    """Its member does not return until the operator has chosen which data to keep."""
    EXACT_ADVICE = auto()
    """A message that covers it takes its advice."""
    DAMAGED_STORE = auto()
    """A message sends all such causes as one incident, with the advice of the worst."""
    SENT_AS_CRITICAL = auto()
    """Other members show it as a warning. If they sent it as one, it would be sent twice."""
    SENT_AS_INFO = auto()
    """It is sent although it is only advice."""
    ABOUT_OBSERVER = auto()
    """It names no member, but may hold only for the one that took the status."""
    ABOUT_CLUSTER = auto()
    """It names the member that found it, but holds for all."""


@dataclass(frozen=True, slots=True)
class CodeRule:
    """One row of the table."""

    severity: Severity
    sometimes: Severity | None = None
    """The severity of a milder or graver case."""
    traits: tuple[Trait, ...] = ()
    hides: tuple[str, ...] = ()
    """The status omits these codes, for all members."""
    hides_if_critical: tuple[str, ...] = ()
    hides_on_member: tuple[str, ...] = ()
    """The status omits these codes for the same member."""
    supersedes: tuple[str, ...] = ()
    """Earlier stages of the same problem. They are not resolved while this one lasts."""
    covers: tuple[str, ...] = ()
    """The status shows these codes, but they need no message of their own."""


_CRITICAL: Final = Severity.CRITICAL
_WARNING: Final = Severity.WARNING
_INFO: Final = Severity.INFO

_SYMPTOMS: Final = ("node-waits", "not-storing", "lagging", "not-reported", "not-proved")
_IMPAIRED: Final = (*_SYMPTOMS, "last-majority")
_UNREACHABLE: Final = ("not-reached", *_IMPAIRED)
_ABSENT: Final = ("not-reached", "recovered", "lagging")
_FAILED_CONNECTIONS: Final = ("one-way", "crash-loop")


@unique
class StatusCode(StrEnum):
    """The code of a cause, with its rule. Released codes keep their spelling."""

    rule: CodeRule

    def __new__(cls, code: str, rule: CodeRule) -> Self:
        member = str.__new__(cls, code)
        member._value_ = code
        member.rule = rule
        return member

    def cause(
        self,
        text: str,
        advice: Advice = "",
        member_id: int = 0,
        *,
        severity: Severity | None = None,
    ) -> Cause:
        """A cause with this code. Pass `severity` only for a code that has two."""
        cause = Cause(self.value, severity or self.rule.severity, text, member_id=member_id)
        return cause.with_advice(advice)

    # Quorum and leader
    NO_QUORUM = (
        "no-quorum",
        CodeRule(
            _CRITICAL,
            covers=(
                "peer-tls",
                "peer-dns",
                "log-damaged",
                "repairing",
                "backup-behind",
                *_UNREACHABLE,
            ),
        ),
    )
    NO_LEADER = "no-leader", CodeRule(_CRITICAL, traits=(Trait.ABOUT_OBSERVER,))
    LEADER_SILENT = (
        "leader-silent",
        CodeRule(_CRITICAL, covers=("store-damaged", "disk-hangs", "repairing", *_IMPAIRED)),
    )
    WRITES_STUCK = "writes-stuck", CodeRule(_CRITICAL, covers=("disk-hangs", *_IMPAIRED))
    LAST_MAJORITY = "last-majority", CodeRule(_WARNING)
    NOT_PROVED = "not-proved", CodeRule(_WARNING, traits=(Trait.ABOUT_OBSERVER,))
    ONE_COPY = "one-copy", CodeRule(_WARNING, covers=("store-damaged", "disk-hangs", *_SYMPTOMS))
    TIE_BREAKER = "tie-breaker", CodeRule(_WARNING)
    ONE_VOTER = "one-voter", CodeRule(_INFO)
    TWO_VOTERS = "two-voters", CodeRule(_INFO)
    EVEN_VOTERS = "even-voters", CodeRule(_INFO)
    LAST_RESORT = "last-resort", CodeRule(_INFO)

    # Split brain
    REFUSES_LEADER = (
        "refuses-leader",
        CodeRule(
            _CRITICAL,
            traits=(
                Trait.IMPAIRS,
                Trait.EXPLAINS_FAILURES,
                Trait.OTHER_HISTORY,
                Trait.SENT_AS_CRITICAL,
            ),
            hides=("backup-partial",),
            hides_on_member=("log-damaged", "repairing"),
            covers=("no-leader", "backup-shared", "backup-partial", *_UNREACHABLE),
        ),
    )
    OTHER_CLUSTER = (
        "other-cluster",
        CodeRule(_WARNING, traits=(Trait.OTHER_HISTORY,), covers=("peer-tls", *_UNREACHABLE)),
    )
    STARTED_EMPTY = (
        "started-empty",
        CodeRule(
            _WARNING,
            sometimes=_CRITICAL,
            traits=(Trait.EXPLAINS_FAILURES,),
            hides_if_critical=("refuses-leader", "backup-shared"),
        ),
    )
    RECOVERED = "recovered", CodeRule(_WARNING)
    RUNS_TWICE = "runs-twice", CodeRule(_WARNING)

    # Damage and disks
    CORRUPT = (
        "corrupt",
        CodeRule(
            _CRITICAL,
            traits=(Trait.DAMAGED_STORE,),
            covers=("store-damaged", "repairing", *_IMPAIRED),
        ),
    )
    STORE_DAMAGED = (
        "store-damaged",
        CodeRule(
            _CRITICAL,
            traits=(Trait.DAMAGED_STORE, Trait.EXACT_ADVICE, Trait.SENT_AS_CRITICAL),
            covers=("repairing", *_IMPAIRED),
        ),
    )
    LOG_DAMAGED = (
        "log-damaged",
        CodeRule(_WARNING, traits=(Trait.IMPAIRS,), covers=("repairing", *_IMPAIRED)),
    )
    REPAIRING = "repairing", CodeRule(_WARNING, traits=(Trait.IMPAIRS,), covers=_IMPAIRED)
    REPAIRED = "repaired", CodeRule(_INFO)
    REPAIRS_STOPPED = "repairs-stopped", CodeRule(_WARNING)
    FILES_LOST = (
        "files-lost",
        CodeRule(_WARNING, sometimes=_CRITICAL, traits=(Trait.IMPAIRS,), covers=_IMPAIRED),
    )
    FILE_UNUSABLE = "file-unusable", CodeRule(_WARNING)
    DISK_HANGS = (
        "disk-hangs",
        CodeRule(
            _WARNING, traits=(Trait.IMPAIRS, Trait.EXACT_ADVICE), covers=("slow-disk", *_IMPAIRED)
        ),
    )
    SLOW_DISK = "slow-disk", CodeRule(_INFO, sometimes=_WARNING)
    SLOW_LEADER_REPLACED = "slow-leader-replaced", CodeRule(_INFO)

    # Space and alarms
    NOSPACE = (
        "nospace",
        CodeRule(_CRITICAL, supersedes=("quota-forecast", "quota-near", "quota-refusing")),
    )
    QUOTA_REFUSING = (
        "quota-refusing",
        CodeRule(_WARNING, sometimes=_CRITICAL, supersedes=("quota-forecast", "quota-near")),
    )
    QUOTA_NEAR = "quota-near", CodeRule(_WARNING, supersedes=("quota-forecast",))
    QUOTA_FORECAST = "quota-forecast", CodeRule(_INFO, traits=(Trait.SENT_AS_INFO,))
    DISK_NEAR = "disk-near", CodeRule(_WARNING)
    ALARM_LEFT = "alarm-left", CodeRule(_CRITICAL)
    ALARM = "alarm", CodeRule(_WARNING)

    # Network, certificates and clocks
    LINK_LOSES_LARGE_PACKETS = (
        "link-loses-large-packets",
        CodeRule(_WARNING, traits=(Trait.IMPAIRS,), hides=_FAILED_CONNECTIONS),
    )
    LINK_STALLED = (
        "link-stalled",
        CodeRule(_WARNING, traits=(Trait.IMPAIRS,), hides=_FAILED_CONNECTIONS),
    )
    LINK_SLOW = "link-slow", CodeRule(_INFO, hides=_FAILED_CONNECTIONS)
    PEER_UNREACHABLE = "peer-unreachable", CodeRule(_WARNING, hides=("one-way",))
    PEER_DNS = "peer-dns", CodeRule(_WARNING, hides=("one-way",))
    ADDRESS_GONE = "address-gone", CodeRule(_WARNING, covers=("one-way", *_UNREACHABLE))
    ONE_WAY = "one-way", CodeRule(_WARNING, hides_on_member=_ABSENT, covers=_UNREACHABLE)
    PEER_TLS = "peer-tls", CodeRule(_WARNING, covers=_UNREACHABLE)
    CERTIFICATE = "certificate", CodeRule(_WARNING)
    CLIENT_CERTIFICATE = "client-certificate", CodeRule(_WARNING)
    CERTIFICATE_REFUSED = "certificate-refused", CodeRule(_WARNING)
    CA_DATES = "ca-dates", CodeRule(_WARNING)
    CLOCK_WRONG = "clock-wrong", CodeRule(_WARNING)
    CLOCK_SKEW = "clock-skew", CodeRule(_WARNING)

    # Members. Of two codes that impair a member, the earlier one is the reason.
    NOT_SERVING = "not-serving", CodeRule(_CRITICAL)
    NOT_REACHED = "not-reached", CodeRule(_WARNING, covers=_IMPAIRED)
    NOT_STARTED = "not-started", CodeRule(_WARNING)
    STARTING = "starting", CodeRule(_INFO, hides_on_member=_ABSENT)
    CRASH_LOOP = "crash-loop", CodeRule(_WARNING, traits=(Trait.IMPAIRS,), covers=_UNREACHABLE)
    NOT_JOINED = "not-joined", CodeRule(_INFO)
    NOT_ENABLED = "not-enabled", CodeRule(_WARNING)
    OWN_STORE = "own-store", CodeRule(_WARNING)
    K3S_SETTINGS = "k3s-settings", CodeRule(_WARNING)
    K3S_TOKEN = "k3s-token", CodeRule(_WARNING)
    K3S_TOKEN_NOT_KEPT = "k3s-token-not-kept", CodeRule(_INFO)
    UNFINISHED = "unfinished", CodeRule(_WARNING)
    UNCLEAN_STARTS = "unclean-starts", CodeRule(_WARNING)
    NODE_WAITS = (
        "node-waits",
        CodeRule(
            _WARNING, traits=(Trait.IMPAIRS,), covers=("not-storing", "lagging", "last-majority")
        ),
    )
    NOT_STORING = (
        "not-storing",
        CodeRule(_WARNING, traits=(Trait.IMPAIRS,), covers=("lagging", "last-majority")),
    )
    LAGGING = "lagging", CodeRule(_WARNING, covers=("last-majority",))
    NOT_REPORTED = "not-reported", CodeRule(_WARNING, sometimes=_INFO)
    CHECK_FAILED = "check-failed", CodeRule(_WARNING)
    SHORTAGE = "shortage", CodeRule(_WARNING)
    NO_DATA = "no-data", CodeRule(_INFO)

    # Kubernetes
    KUBERNETES_DOWN = "kubernetes-down", CodeRule(_WARNING)

    # Backups and notifications
    BACKUP_FAILING = "backup-failing", CodeRule(_WARNING)
    BACKUP_BEHIND = "backup-behind", CodeRule(_WARNING)
    BACKUP_UNPROVED = "backup-unproved", CodeRule(_WARNING)
    BACKUP_PARTIAL = "backup-partial", CodeRule(_WARNING)
    BACKUP_KEYS_DIFFER = "backup-keys-differ", CodeRule(_WARNING)
    BACKUP_KEY_CHANGED = "backup-key-changed", CodeRule(_WARNING, sometimes=_INFO)
    BACKUP_NOT_COMPARED = "backup-not-compared", CodeRule(_WARNING)
    BACKUP_NOT_DELETED = "backup-not-deleted", CodeRule(_WARNING)
    BACKUP_NOT_MOUNTED = "backup-not-mounted", CodeRule(_WARNING)
    BACKUP_SHARED = "backup-shared", CodeRule(_WARNING, traits=(Trait.ABOUT_CLUSTER,))
    SETTINGS_BEHIND = "settings-behind", CodeRule(_INFO)
    REHEARSAL = "rehearsal", CodeRule(_INFO)
    NOTIFY_FAILED = "notify-failed", CodeRule(_WARNING)
    HEARTBEAT_FAILED = "heartbeat-failed", CodeRule(_WARNING)

    # Front ends on PostgreSQL
    DATABASE_AWAY = "database-away", CodeRule(_CRITICAL, traits=(Trait.EXPLAINS_FAILURES,))
    DATABASE_REFUSES = (
        "database-refuses",
        CodeRule(_WARNING, sometimes=_INFO, traits=(Trait.IMPAIRS,)),
    )
    DATABASE_RIGHTS = "database-rights", CodeRule(_WARNING)
    DATABASE_HIDES = "database-hides", CodeRule(_INFO)
    HISTORY_LOST = "history-lost", CodeRule(_WARNING)
    CACHE_SET_ASIDE = "cache-set-aside", CodeRule(_INFO)
    LOG_GROWS = "log-grows", CodeRule(_WARNING)
    LOG_MOVES = "log-moves", CodeRule(_CRITICAL, traits=(Trait.EXPLAINS_FAILURES,))
    WRITER_UNREACHABLE = (
        "writer-unreachable",
        CodeRule(_CRITICAL, traits=(Trait.EXPLAINS_FAILURES,)),
    )
    WRITER_REFUSES = "writer-refuses", CodeRule(_CRITICAL, traits=(Trait.EXPLAINS_FAILURES,))
    ONE_FRONT_END = "one-front-end", CodeRule(_INFO)

    # Only with --endpoints
    ENDPOINT_SILENT = "endpoint-silent", CodeRule(_WARNING)
    ENDPOINT_STRANGE = "endpoint-strange", CodeRule(_WARNING)
    NOT_ASKED = "not-asked", CodeRule(_INFO)
    SHARED_ADDRESS = "shared-address", CodeRule(_INFO, sometimes=_WARNING)


FAULTY_LINK_CODES: Final = (StatusCode.LINK_LOSES_LARGE_PACKETS, StatusCode.LINK_STALLED)
LINK_CODES: Final = (*FAULTY_LINK_CODES, StatusCode.LINK_SLOW)
"""The gravest first."""

FOLLOW_FAILED_BACKUPS: Final = (
    StatusCode.BACKUP_BEHIND,
    StatusCode.BACKUP_FAILING,
    StatusCode.BACKUP_NOT_DELETED,
)
"""While backups cannot be sent, further causes with these codes need no message."""

_RULES: Final = {str(code): code.rule for code in StatusCode}
_UNKNOWN: Final = CodeRule(_WARNING)


def rule_of(cause: Cause) -> CodeRule:
    """The rule of a cause's code. An unknown code hides nothing, and has no traits."""
    return _RULES.get(cause.code, _UNKNOWN)


def has_trait(cause: Cause, trait: Trait) -> bool:
    """True if the cause's code has this trait."""
    return trait in rule_of(cause).traits


def codes_with(trait: Trait) -> list[StatusCode]:
    """The codes that have this trait, in the order of the table."""
    return [code for code in StatusCode if trait in code.rule.traits]


def hides(cause: Cause, other: Cause) -> bool:
    """True if a status that has `cause` omits `other`."""
    rule = rule_of(cause)
    if other.code in rule.hides_on_member:
        return other.member_id == cause.member_id
    if other.code in rule.hides_if_critical:
        return cause.severity is Severity.CRITICAL
    return other.code in rule.hides


def as_printed(causes: Sequence[Cause]) -> Sequence[Cause]:
    """For people: several damaged stores under CORRUPT are a problem each, with one advice.

    The first repair changes what the others need. `hides` would take the codes from scripts too.
    """
    alarmed = {cause.member_id for cause in causes if cause.code == StatusCode.CORRUPT}
    stores = [c for c in causes if c.code == StatusCode.STORE_DAMAGED and c.member_id in alarmed]
    if len(members := {cause.member_id for cause in stores}) < 2:
        return causes
    codes = StatusCode.CORRUPT, StatusCode.STORE_DAMAGED, StatusCode.REPAIRING
    parts = [cause for cause in causes if cause.code in codes and cause.member_id in members]
    keep = next((cause.plan for cause in parts if cause.code == StatusCode.REPAIRING), ())
    *others, last = (
        replace(cause, severity=_CRITICAL, text=f"CORRUPT: {cause.text}").with_advice("")
        for cause in stores
    )
    rest, at = [cause for cause in causes if cause not in parts], causes.index(parts[0])
    return [*rest[:at], *others, last.with_advice([*keep, *stores[0].plan]), *rest[at:]]


def is_about_backups(cause: Cause) -> bool:
    """True for the codes of backups, including those of later versions."""
    return cause.code.startswith("backup-")
