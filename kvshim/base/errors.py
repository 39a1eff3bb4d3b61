"""All errors that a client or an operator sees, with etcd's exact code and text.

Only `api/` and the transports turn them into a gRPC status. Codes and texts are those of etcd 3.7
(`api/v3rpc/rpctypes`), because clients match on them.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import IntEnum
from pathlib import Path
from typing import Final, Self

from kvshim.base.advice import Advice, Step, one_line, steps_of


class Code(IntEnum):
    """gRPC status codes, by number (gRPC over HTTP/2 specification)."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class RequestError(Exception):
    """An error that ends a request with a gRPC status.

    Subclasses set `code` and `text`. An instance may have a text of its own, for errors that name a
    value.
    """

    code: Code = Code.UNKNOWN
    text: str = ""

    def __init__(self, text: str | None = None) -> None:
        super().__init__(text if text is not None else self.text)

    @property
    def message(self) -> str:
        """The status message, as the client reads it."""
        return str(self.args[0])


class EmptyKey(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: key is not provided"


class KeyNotFound(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: key not found"


class ValueProvided(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: value is provided"


class LeaseProvided(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: lease is provided"


class TooManyOps(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request"


class DuplicateKey(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request"


class InvalidSortOption(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: invalid sort option"


class RevisionCompacted(RequestError):
    code, text = Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted"


class FutureRevision(RequestError):
    code, text = Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"


class NoSpace(RequestError):
    code, text = Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded"


class LeaseNotFound(RequestError):
    code, text = Code.NOT_FOUND, "etcdserver: requested lease not found"


class LeaseExists(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: lease already exists"


class LeaseTTLTooLarge(RequestError):
    code, text = Code.OUT_OF_RANGE, "etcdserver: too large lease TTL"


class RequestTooLarge(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: request is too large"


class CommandUnreadable(RequestError):
    """The bytes are in the log, and no member can parse a request from them."""

    code, text = Code.INVALID_ARGUMENT, "etcdserver: request is nested too deep to be read"


class AnswerTooLarge(RequestError):
    """The request took effect, and only its response is missing."""

    code = Code.RESOURCE_EXHAUSTED
    text = (
        "etcdserver: response is too large: the request was applied, but its result cannot be "
        "returned; request less data"
    )


class TooManyRequests(RequestError):
    code, text = Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests"


class TooManyWrites(TooManyRequests):
    """Too many bytes of writes wait for the log."""


class TooManyLogins(TooManyRequests):
    """Too many passwords wait to be hashed."""


class WatchStalled(RequestError):
    """With this code etcd's clients resume their watches at the last revision."""

    code, text = Code.UNAVAILABLE, "etcdserver: watch stream closed because it was not read"


class WatchNotPermitted(RequestError):
    """Clients resume all watches of the stream, and each is then checked like a new one."""

    code, text = Code.UNAVAILABLE, "etcdserver: watch stream closed because permissions changed"


class BodyTooLarge(RequestError):
    code, text = Code.RESOURCE_EXHAUSTED, "request body is too large"


class ClusterHasNoLeader(RequestError):
    code, text = Code.UNAVAILABLE, "etcdserver: no leader"


class MemberIsNotLeader(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: not leader"


class LeaderChanged(RequestError):
    code, text = Code.UNAVAILABLE, "etcdserver: leader changed"


class ServerStopped(RequestError):
    code, text = Code.UNAVAILABLE, "etcdserver: server stopped"


class MemberWithdrawn(RequestError):
    """With this code etcd's clients try another member."""

    code, text = Code.UNAVAILABLE, "etcdserver: this member's store is damaged; use another member"


class RequestTimedOut(RequestError):
    code, text = Code.UNAVAILABLE, "etcdserver: request timed out"


class RequestTimedOutByLeaderFailure(RequestError):
    code = Code.UNAVAILABLE
    text = "etcdserver: request timed out, possibly due to previous leader failure"


class RequestTimedOutByConnectionLost(RequestError):
    code = Code.UNAVAILABLE
    text = "etcdserver: request timed out, possibly due to connection lost"


class CorruptCluster(RequestError):
    code, text = Code.DATA_LOSS, "etcdserver: corrupt cluster"


class DataDamaged(RequestError):
    """The request needs a damaged row, and had no effect."""

    code = Code.DATA_LOSS
    text = "etcdserver: a value that the request needs is damaged: run `kvshim status`"


class AnswerDamaged(RequestError):
    """The request took effect, and only its response is missing."""

    code = Code.DATA_LOSS
    text = "etcdserver: the request was applied, but it read a damaged key: run `kvshim status`"


class MemberNotFound(RequestError):
    code, text = Code.NOT_FOUND, "etcdserver: member not found"


class MemberExists(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: member ID already exist"


class PeerURLExists(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: Peer URLs already exists"


class BadMemberURLs(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid"


class NotEnoughStarted(RequestError):
    code = Code.UNKNOWN  # etcd answers with this code, though rpctypes lists FAILED_PRECONDITION.
    text = "etcdserver: re-configuration failed due to not enough started members"


class MemberNotLearner(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: can only promote a learner member"


class LearnerNotReady(RequestError):
    code = Code.FAILED_PRECONDITION
    text = "etcdserver: can only promote a learner member which is in sync with leader"


class TooManyLearners(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: too many learner members in cluster"


class Unhealthy(RequestError):
    code, text = Code.UNAVAILABLE, "etcdserver: unhealthy cluster"


class NotSupportedForLearner(RequestError):
    """A member without a vote got a request that only voters serve.

    clientv3 tries its next endpoint for exactly this code and text, also for writes
    (`isSafeRetry`), so every member that cannot serve a client itself answers with it.
    """

    code, text = Code.FAILED_PRECONDITION, "etcdserver: rpc not supported for learner"


class BadTransferee(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee"


class TransferTimedOut(RequestError):
    code, text = Code.UNKNOWN, "etcdserver: request timed out, leader transfer took too long"


class WrongDowngradeFormat(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: wrong downgrade target version format"


class InvalidDowngradeTarget(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: invalid downgrade target version"


class UnknownAction(RequestError):
    code, text = Code.UNKNOWN, "etcdserver: unknown method"


class MemberRefused(RequestError):
    """A change of membership breaks a rule. The text says which one."""

    code = Code.FAILED_PRECONDITION


class LogMoveRefused(RequestError):
    """A step of `kvshim move` is out of order. The text says which one."""

    code = Code.FAILED_PRECONDITION


class ClusterTooOld(RequestError):
    """The request needs a version that not all members have. The text names the versions."""

    code = Code.FAILED_PRECONDITION


class TokenRefused(RequestError):
    """A join token is not valid. The text says why."""

    code = Code.FAILED_PRECONDITION


class ResponseTooLarge(RequestError):
    """A response is longer than a gRPC frame can hold. The text is grpc-go's for that case."""

    code = Code.RESOURCE_EXHAUSTED

    def __init__(self, length: int, length_max: int) -> None:
        super().__init__(f"trying to send message larger than max ({length} vs. {length_max})")


class SnapshotNeedsSpace(RequestError):
    """A snapshot would leave the store too little disk space."""

    code = Code.RESOURCE_EXHAUSTED

    def __init__(self, wanted_bytes: int, free_bytes: int) -> None:
        super().__init__(
            f"etcdserver: a snapshot needs {-(-wanted_bytes >> 20)} MiB of free space in the data "
            f"directory, but only {free_bytes >> 20} MiB are available"
        )


class SnapshotFailed(RequestError):
    """A snapshot ended before it was sent completely."""

    code = Code.UNAVAILABLE

    def __init__(self, reason: str) -> None:
        super().__init__(f"etcdserver: the snapshot failed, try again: {reason}")


class Unimplemented(RequestError):
    """This version does not serve the method or option. The client may fall back to another."""

    code = Code.UNIMPLEMENTED


class RootUserMissing(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: root user does not exist"


class RootRoleMissing(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: root user does not have root role"


class UserExists(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: user name already exists"


class UserEmpty(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: user name is empty"


class UserNotFound(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: user name not found"


class RoleExists(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: role name already exists"


class RoleNotFound(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: role name not found"


class RoleEmpty(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: role name is empty"


class AuthFailed(RequestError):
    code = Code.INVALID_ARGUMENT
    text = "etcdserver: authentication failed, invalid user ID or password"


class NoPasswordUser(RequestError):
    code = Code.UNKNOWN  # etcd's rpctypes does not list it
    text = "auth: authentication failed, password was given for no password user"


class PasswordTooLong(RequestError):
    code, text = Code.UNKNOWN, "bcrypt: password length exceeds 72 bytes"


class PermissionNotGiven(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: permission not given"


class PermissionDenied(RequestError):
    code, text = Code.PERMISSION_DENIED, "etcdserver: permission denied"


class RoleNotGranted(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: role is not granted to the user"


class MessageTooLarge(RequestError):
    """Uses the text of grpc-go, as do all errors about a call's bytes."""

    code = Code.RESOURCE_EXHAUSTED

    def __init__(self, size: int, size_max: int) -> None:
        super().__init__(f"grpc: received message larger than max ({size} vs. {size_max})")


class MalformedMessage(RequestError):
    code = Code.INTERNAL

    def __init__(self, reason: str) -> None:
        super().__init__(f"grpc: error unmarshalling request: {reason}")


class UnknownEncoding(RequestError):
    code = Code.UNIMPLEMENTED

    def __init__(self, encoding: str) -> None:
        super().__init__(f'grpc: Decompressor is not installed for grpc-encoding "{encoding}"')


class DeadlineExceeded(RequestError):
    code, text = Code.DEADLINE_EXCEEDED, "context deadline exceeded"


class OutOfResources(RequestError):
    """The call needs a thread or a library that the node cannot get right now."""

    code = Code.UNAVAILABLE

    def __init__(self, cause: OSError) -> None:
        super().__init__(f"etcdserver: temporarily out of resources: {cause.strerror}")


class InternalError(RequestError):
    """A bug in kvshim, as the client sees it. The log has the details."""

    code, text = Code.INTERNAL, "etcdserver: internal error"


class PermissionNotGranted(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: permission is not granted to the role"


class AuthNotEnabled(RequestError):
    code, text = Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled"


class InvalidAuthToken(RequestError):
    code, text = Code.UNAUTHENTICATED, "etcdserver: invalid auth token"


class InvalidAuthManagement(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: invalid auth management"


class AuthOldRevision(RequestError):
    code, text = Code.INVALID_ARGUMENT, "etcdserver: revision of auth store is old"


class VerifyOnly(RequestError):
    code, text = Code.UNKNOWN, "auth: token signing attempted with verify-only key"


class KvshimError(Exception):
    """An error of the node itself, whose message is shown to the operator."""

    steps: tuple[Step, ...] = ()

    def with_advice(self, advice: Advice) -> Self:
        """This error, with what to do. A terminal shows a step on each line."""
        self.steps = steps_of(advice)
        return self

    @property
    def finding(self) -> str:
        """The message without its steps."""
        return super().__str__() if self.steps else str(self)

    def __str__(self) -> str:
        text = super().__str__()
        return f"{text}; {one_line(self.steps)}" if self.steps else text


class RevisionTooLarge(KvshimError):
    """One command changed more than one response can hold."""

    def __init__(self, revision: int) -> None:
        super().__init__(f"the changes of revision {revision} are too large for one response")
        self.revision = revision


class StartupError(KvshimError):
    """The node cannot start. The text says what is wrong and what to do. Nothing was changed."""


class DataLost(StartupError):
    """Part of a member's data is missing or damaged.

    The text has the finding, and how to undo it. `comparison.data_survey` adds the other steps.
    """


class EtcdDataFound(StartupError):
    """A data directory has etcd's folder. `advice.findings` adds the steps."""

    def __init__(self, data_dir: Path) -> None:
        super().__init__(f"data directory {data_dir} contains etcd data")
        self.data_dir = data_dir


class NothingLeft(StartupError):
    """A directory has no log, and no file says whose it was. `advice.findings` adds the steps."""

    def __init__(self, log: Path, damage: str) -> None:
        super().__init__(f"{damage}, and {log} is empty or missing")
        self.data_dir = log.parent


class UnusableStore(StartupError):
    """A store cannot be opened because its file is damaged."""


class RebuildNeeded(StartupError):
    """The only copy of the store cannot be opened, and a restart does not help."""

    exit_code = 4


class MemberRetired(StartupError):
    """This data cannot rejoin its cluster, however often the node is restarted.

    The exit code tells a systemd unit not to restart.
    """

    exit_code = 4


class MemberRemoved(MemberRetired):
    """The data belongs to a member that was removed from its cluster."""


class StorageError(KvshimError):
    """The store cannot continue (disk full, I/O error, corruption).

    The node stops without answering.
    """


class Outdated(KvshimError):
    """A compaction, or a replaced store, removed data during a read in pages. Read again."""


class CorruptStore(StorageError):
    """The store's file is damaged. A cluster's member gets a new copy from the leader."""


class DamagedRow(CorruptStore):
    """One version of a key differs from what was written.

    The message names no key, because notifications quote it even after a successful repair.
    """

    def __init__(self, key: bytes, revision: int) -> None:
        super().__init__(f"the store is damaged at revision {revision}")
        self.key = key
        self.revision = revision

    @property
    def location(self) -> str:
        """The key and the revision, for the operator."""
        return f"key {repr(self.key)[1:]} at revision {self.revision}"


class DamagedEvent(DamagedRow):
    """The event at `event_revision` has a damaged version, or replaced one."""

    def __init__(self, row: DamagedRow, event_revision: int) -> None:
        super().__init__(row.key, row.revision)
        self.event_revision = event_revision


def client_error(failure: Exception) -> RequestError:
    """What a client is told about a failure of its request's handler."""
    if isinstance(failure, DamagedRow):
        return DataDamaged(f"etcdserver: {failure.location} is damaged: run `kvshim status`")
    return DataDamaged() if isinstance(failure, CorruptStore) else InternalError()


class ScanCancelled(StorageError):
    """A hash, check or copy of the whole store was cancelled. That says nothing about the store."""


class StatementInterrupted(StorageError):
    """A short read has passed its deadline. The store is unharmed."""


class StoreNotOpened(StorageError):
    """SQLite could not open a file of the store. That says nothing about its content."""


@contextmanager
def os_errors_as(kind: Callable[[str], Exception], what: str) -> Iterator[None]:
    """Raise an `OSError` of the block as `kind`, worded as `what: No space left on device`."""
    try:
        yield
    except OSError as error:
        raise kind(f"{what}: {error.strerror or error}") from error


class CommandUsageError(KvshimError):
    """The command line is invalid."""

    exit_code = 2


STOPPED_CODE: Final = 130
"""Exit code of a command that was interrupted by a signal."""
