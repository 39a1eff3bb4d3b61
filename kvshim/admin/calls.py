"""Calls on the admin socket: one typed table of them, with their requests and replies. Pure.

A command makes a call with `AdminClient.call`; a component answers it with `CALL.answered_by`.
`cluster.operator.admin_socket` converts both values to JSON. The command and the node may be of
different versions, so names and keys never change, and a new field needs a default.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, Any, Final

from kvshim.admin.status import NodeStatus
from kvshim.base.json_values import HEX, OMIT_NONE, Key


class CallNeeds(Enum):
    """What a call needs of the cluster. Without it, the call is refused with the cause."""

    NOTHING = auto()
    QUORUM = auto()
    OWN_LOG = auto()
    """A quorum, and the called member proposes the change itself, which a spare cannot."""


@dataclass(frozen=True, slots=True)
class AdminCall[Request, Reply]:
    """One call that a node answers on its admin socket."""

    name: str
    request: type[Request]
    reply: type[Reply]
    needs: CallNeeds = CallNeeds.NOTHING

    def answered_by(self, answer: Callable[[Request], Awaitable[Reply]]) -> AdminHandler:
        """A handler for this call. The operator sees a `KvshimError` or `RequestError` as text."""
        return AdminHandler(self, answer)


@dataclass(frozen=True, slots=True)
class AdminHandler:
    """A call and the function that answers it; `AdminCall.answered_by` checks their types."""

    call: AdminCall[Any, Any]
    answer: Callable[[Any], Awaitable[object]]


@dataclass(frozen=True, slots=True)
class Empty:
    """A request or a reply without values."""


@dataclass(frozen=True, slots=True)
class StatusRequest:
    """A periodic caller `reuses_check` of the tie-breaker, since a bucket charges for requests."""

    reuses_check: Annotated[bool | None, OMIT_NONE] = None


STATUS: Final = AdminCall("status", StatusRequest, NodeStatus)


@dataclass(frozen=True, slots=True)
class CommitReply:
    """Whether the store follows the cluster."""

    is_spare: bool = False
    has_leader: bool = True


COMMIT: Final = AdminCall("commit", Empty, CommitReply)
"""Commits the store's open transaction, so that another process reads all that was applied."""


@dataclass(frozen=True, slots=True)
class NotifyTestReply:
    """A sentence for each URL, which names its line in the file."""

    done: tuple[str, ...]
    failures: tuple[str, ...]


NOTIFY_TEST: Final = AdminCall("notify-test", Empty, NotifyTestReply)

# -- members


@dataclass(frozen=True, slots=True)
class AddNodeRequest:
    """Asks for a join token."""

    renew: str = ""
    """The id or name of a member that needs a new certificate; empty for a new member."""
    address: str = ""
    """HOST[:PORT], at which the first node of a cluster starts to listen for peers."""
    replace: str = ""
    """The id or name of a lost member, whose place the new one takes."""


@dataclass(frozen=True, slots=True)
class AddNodeReply:
    """The join command, which contains the token."""

    command: Annotated[str, Key("line")]
    address: str
    expires_ms: int
    """Unix time."""
    machine_flags: Sequence[str] = ()
    """The names of the node's flags that the command omits, because they belong to one machine."""


ADD_NODE: Final = AdminCall("add-node", AddNodeRequest, AddNodeReply, CallNeeds.OWN_LOG)


@dataclass(frozen=True, slots=True)
class MemberRequest:
    """Selects a member by its id or name."""

    member: str = ""


@dataclass(frozen=True, slots=True)
class RemoveNodeReply:
    """The member that was removed."""

    id: Annotated[int, HEX]
    name: str


REMOVE_NODE: Final = AdminCall("remove-node", MemberRequest, RemoveNodeReply, CallNeeds.OWN_LOG)


@dataclass(frozen=True, slots=True)
class RolesRequest:
    """The settings to change. Without any, the call only reads, and needs no quorum."""

    voters: int | None = None
    standbys: int | None = None
    tie_breaker: Annotated[bool | None, OMIT_NONE] = None


@dataclass(frozen=True, slots=True)
class RolesReply:
    """The settings in effect."""

    voters: int
    standbys: int
    tie_breaker: bool
    has_two_voters: bool


ROLES: Final = AdminCall("roles", RolesRequest, RolesReply, CallNeeds.OWN_LOG)


@dataclass(frozen=True, slots=True)
class RepairReply:
    """How a member's new store compares with the others. Members are hexadecimal ids."""

    member: Annotated[int, HEX]
    revision: Annotated[int | None, OMIT_NONE] = None
    """None for a front end, which rebuilds its cache at its next start and compares nothing."""
    equal: bool = False
    differing: Annotated[Sequence[str], Key("named")] = ()
    unanswered: Annotated[Sequence[str], Key("silent")] = ()
    merged: Annotated[bool | None, OMIT_NONE] = None
    """True if it was built from the versions of damaged stores, which cannot be compared."""
    alone: Annotated[bool | None, OMIT_NONE] = None
    """True if no other member has a store."""


REPAIR: Final = AdminCall("repair", MemberRequest, RepairReply, CallNeeds.QUORUM)
"""Without a member, the called one is repaired."""


@dataclass(frozen=True, slots=True)
class MoveRequest:
    """Moves the log to the PostgreSQL database at the URL `to`."""

    to: str = ""


MOVE: Final = AdminCall("move", MoveRequest, Empty, CallNeeds.OWN_LOG)

# -- backups


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """Where a node sends its backups, and which cluster's they are."""

    url: str
    key_file: str
    """Empty if backups are not encrypted."""
    cluster_id: int
    founding: int
    """Distinguishes clusters that have the same id."""
    keep_ms: int
    keep_daily_ms: int
    """The retention in force."""


BACKUP_SETTINGS: Final = AdminCall("backup", Empty, BackupSettings)


@dataclass(frozen=True, slots=True)
class BackupNowRequest:
    """Asks for a full backup, which is pinned under the name `pin` if that is not empty."""

    pin: str = ""


@dataclass(frozen=True, slots=True)
class BackupNowReply:
    """The full backup that was made."""

    name: str
    revision: int
    verified: Annotated[bool, Key("proved")]
    reason: str
    """Why it is not verified."""
    url: Annotated[str, Key("place")]


BACKUP_NOW: Final = AdminCall("backup-now", BackupNowRequest, BackupNowReply)


@dataclass(frozen=True, slots=True)
class PruneRequest:
    """Deletes expired backups, or with `dry_run` only counts them."""

    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class PruneReply:
    """The files that were deleted, their size in bytes, and the retention that was applied."""

    full_backups: Annotated[int, Key("copies")]
    changes: int
    size: int
    keep_ms: int
    keep_daily_ms: int


BACKUP_PRUNE: Final = AdminCall("backup-prune", PruneRequest, PruneReply)


@dataclass(frozen=True, slots=True)
class DismissReply:
    """The clusters whose backups no longer cause a warning."""

    clusters: Sequence[str]


BACKUP_DISMISS: Final = AdminCall("backup-dismiss", Empty, DismissReply)
