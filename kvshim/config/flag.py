"""The type of a flag: name, kind, default, and what kvshim does with it.

Pure data. The tables are `etcd_server_flags` and `etcd_other_flags` (the flags of etcd 3.7),
`retired_flags` (flags that only etcd 3.5 and 3.6 have) and `extra_flags` (kvshim's own).
"""

from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import assert_never

from kvshim.config.feature_gates import KNOWN_GATES
from kvshim.config.url import parse_urls
from kvshim.config.values import parse_bool, parse_duration, parse_gates, parse_int, parse_size


class Kind(Enum):
    """How the text of a value is parsed. Numbers have the widths of Go's types."""

    STRING = "string"
    BOOL = "bool"
    INT = "int"
    UINT = "uint"
    INT64 = "int64"
    UINT64 = "uint64"
    UINT32 = "uint32"
    DURATION = "duration"
    URLS = "URL list"
    ORIGINS = "URL list or *"
    STRINGS = "list"
    CHOICE = "choice"
    GATES = "Name=bool list"
    IGNORED = "ignored"


class Disposition(Enum):
    """What kvshim does with a given flag."""

    SUPPORTED = "supported"
    ACCEPTED = "accepted, without effect"
    REFUSED = "refused"


class Passing(Enum):
    """Whether `add-node` and `restore` pass a flag on to a new node.

    A value that is passed on is printed, and most are stored in backups: it must not be a secret.
    """

    WITH_TLS = auto()
    """Like `CLUSTER` if the node serves clients over TLS, and otherwise like `MACHINE`."""
    CLUSTER = auto()
    """Join commands have it, and backups record it for a restore."""
    JOIN_ONLY = auto()
    """Join commands have it, but it is not among the flags that backups record."""
    MACHINE = auto()
    """Each machine needs its own value. `add-node` names the flag, without the value."""
    NEVER = auto()
    """It has no effect on a node that joins."""


class Section(StrEnum):
    """The headings of etcd's help, in its order, and a last one for kvshim's flags."""

    MEMBER = "Member"
    CLUSTERING = "Clustering"
    SECURITY = "Security"
    AUTH = "Auth"
    MONITORING = "Profiling and monitoring"
    LOGGING = "Logging"
    TRACING = "Distributed tracing"
    FEATURES = "Features"
    UNSAFE = "Unsafe"
    RETIRED = "Retired by etcd"
    KVSHIM = "kvshim only"


@dataclass(frozen=True, slots=True)
class Flag:
    """One flag.

    `note` completes the warning of an accepted flag (why it has no effect) or the error of a
    refused one (what to do instead). A refused flag passes if its value is the default.
    """

    section: Section
    name: str
    kind: Kind
    default: str
    disposition: Disposition
    passing: Passing
    help: str
    note: str = ""
    choices: tuple[str, ...] = ()

    @property
    def takes_no_value(self) -> bool:
        """True if the flag needs no value, so that `--b` means `--b=true`."""
        return self.kind in (Kind.BOOL, Kind.IGNORED)


SIZES = frozenset(
    {
        "quota-backend-bytes",
        "max-request-bytes",
        "wal-bytes-max",
        "max-buffer-bytes",
        "max-watch-bytes",
    }
)
"""Flags whose values are bytes."""

_WIDTHS = {
    Kind.INT: (-(2**63), 2**63 - 1),
    Kind.INT64: (-(2**63), 2**63 - 1),
    Kind.UINT: (0, 2**64 - 1),
    Kind.UINT64: (0, 2**64 - 1),
    Kind.UINT32: (0, 2**32 - 1),
}


def check_text(flag: Flag, text: str) -> None:
    """Raise ValueError with the reason if `text` is not a value of `flag`."""
    match flag.kind:
        case Kind.STRING | Kind.STRINGS | Kind.IGNORED:
            pass
        case Kind.BOOL:
            parse_bool(text)
        case Kind.INT | Kind.UINT | Kind.INT64 | Kind.UINT64 | Kind.UINT32:
            int_value(flag, text)
        case Kind.DURATION:
            parse_duration(text)
        case Kind.URLS | Kind.ORIGINS:
            if text and not (text == "*" and flag.kind is Kind.ORIGINS):
                parse_urls(text)
        case Kind.CHOICE:
            if text not in flag.choices:
                raise ValueError("expected " + " or ".join(flag.choices))
        case Kind.GATES:
            parse_gates(text, KNOWN_GATES)
        case _:
            assert_never(flag.kind)


def int_value(flag: Flag, text: str) -> int:
    """The number in `text`, which may be a size with a unit. Raises ValueError."""
    if flag.name not in SIZES:
        return parse_int(text, *_WIDTHS[flag.kind])
    size = parse_size(text)
    expected = "a whole number of bytes, or a size such as 8GiB"
    return parse_int(text if size is None else str(size), *_WIDTHS[flag.kind], expected)
