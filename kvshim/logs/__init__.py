"""Structured logs with etcd's field names, and the catalogue of log events.

Operators search for the texts of `LogEvent`, so these are stable and documented in `docs/logs.md`.
The command line makes one `NodeLog`, which opens the outputs. Any thread may use the logger. A
disabled level costs one call that returns at once.

It may import `config` and `base`.
"""

import json
import logging
import os
import sys
import time
import traceback
from collections.abc import Callable, MutableMapping
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, Protocol, cast

from kvshim.base.child_process import python_replaced
from kvshim.base.errors import StorageError, os_errors_as
from kvshim.base.shortage import is_shortage
from kvshim.base.text import printable, printable_json
from kvshim.config.errors import ConfigError
from kvshim.config.model import LogConfig, LogFormat
from kvshim.config.url import Url
from kvshim.logs.console import console_line
from kvshim.logs.output import Descriptor, LogSink, QueuedOutput
from kvshim.logs.rotation import RotatingFile

FINISH_SECONDS_MAX: Final = 1.0

_STDOUT: Final = 1
_STDERR: Final = 2

type Processor = Callable[[str, Any], Any]
"""A step from the fields of a line to its bytes. It gets the level and the last step's result."""


class LogEvent(StrEnum):
    """The log events: `msg` in JSON. Events that etcd also logs have etcd's text.

    `docs/logs.md` has their levels, fields, and what to do about each.
    """

    STARTING = "starting kvshim"
    NOT_COMPILED = "running the uncompiled build"
    FLAG_NO_EFFECT = "flag has no effect"
    FLAG_RENAMED = "flag has a new name"
    SETTING_ADVICE = "setting needs attention"
    SETTINGS_IGNORED = "settings ignored because of the config file"
    VARIABLE_UNRECOGNIZED = "unrecognized environment variable"
    KEY_UNRECOGNIZED = "unrecognized key in the config file"
    FILE_REPAIRED = "repaired a damaged note or certificate"
    DATA_DIR_MISSING = "the data directory was deleted, moved or unmounted"
    LOG_DELETED = "the log was deleted; refusing writes"
    OLD_COPY_MOUNTED = "an older copy covers the data directory; refusing all clients"
    FOREIGN_FILES = "found invalid file under data directory"
    CONVERTING = "converting the data that etcdutl restored"
    CONVERTED = "converted the data that etcdutl restored"
    ETCD_DATA_UNUSED = "starting without data, beside etcd data that was set aside"
    POD_STOPPED = "the node of this pod is stopped"
    UNCLEAN_STARTS = "starting after repeated crashes"
    NO_ADMIN_SOCKET = "cannot create the admin socket"
    CERTIFICATE_CREATED = "created cert file"
    LISTENING = "serving client traffic"
    METRICS_LISTENING = "serving metrics"
    WAITING_FOR_MEMBERS = "waiting for all members of --initial-cluster"
    WAITING_FOR_CLUSTER = "waiting for any member of --initial-cluster"
    READY = "ready to serve client requests"
    START_FAILED = "cannot start"

    SLOW_FSYNC = "slow fdatasync"
    SLOW_DISK = "slow disk"
    SLOW_LEADER = "stepped down: the disk is slower than those of the other voters"
    DISK_HANGS = "disk does not finish a write"
    SLOW_APPLY = "apply request took too long"
    SLOW_REQUEST = "request took too long"
    WATCHER_BEHIND = "watcher fell behind"

    ALARM_RAISED = "alarm raised"
    ALARM_CLEARED = "alarm disarmed"
    LEADER_CHANGED = "leader changed"
    COMMITTED_LOST = "a leader has lost committed entries"
    BEGUN_APART = "another member began the cluster anew"
    SECOND_CLUSTER = "a member runs in a second cluster"
    QUORUM_LOST = "quorum lost"
    QUORUM_BACK = "quorum is back"
    DATABASE_AWAY = "the log's database cannot be used"
    DATABASE_BACK = "the log's database can be used again"
    HISTORY_LOST = "the log's database may have lost what was acknowledged"
    CACHE_SET_ASIDE = "a cache with writes that the database has lost was set aside"
    DATABASE_SERVER = "connected to the log's database"
    DATABASE_LIMITED = "the log's database works with limitations"
    LOG_GROWS = "the log's database grows, since no snapshot can be written"
    LOG_CUT = "the log's database is cut again"
    LOG_MOVES = "the log moves to PostgreSQL"
    LOG_MOVED = "the log has moved to PostgreSQL"
    WRITER_REPLACED = "taking over from a writer that holds up the other front ends"
    FORWARDING_FAILS = "cannot forward writes to the writer"
    FORWARDING_BACK = "writes reach the writer again"
    FRONT_END_UNREACHABLE = "a front end's peer address is unreachable"
    PEERS_LISTENING = "serving peers"
    PEER_ADDRESS_GONE = "this machine no longer has the peer address"
    PEERS_IN_THE_CLEAR = "members talk without encryption"
    PEER_CONNECTED = "connected to a member"
    PEER_LOST = "lost a member"
    PEER_UNREACHABLE = "cannot reach a member"
    PEER_REFUSED = "a connection between members was refused"
    PEER_CERTIFICATE_KEPT = "went on with the certificate for peers that was loaded before"
    SNAPSHOT_SENT = "sent a snapshot"
    SNAPSHOT_FAILED = "could not send a snapshot"
    SLOW_CATCH_UP = "this member is still catching up, and a startup probe may end it"
    SNAPSHOT_SENDING = "sending database snapshot to client"
    SNAPSHOT_UNCONFIRMED = "the snapshot for a client may lack acknowledged writes"
    SNAPSHOT_SAVED = "successfully sent database snapshot to client"
    STALE_READS = "no leader: gets and lists are answered from this member alone, and may be old"
    STALE_READS_ENDED = "a leader is known: gets and lists are linearizable again"

    WAL_PINNED = "WAL pinned by an outside reader"
    WAL_RELEASED = "WAL no longer pinned"
    COMPACTION_FINISHED = "finished scheduled compaction"
    QUOTA_COMPACTED = "compacted old history at the quota"
    RESOURCES_REFUSED = "the store is above its quota: its largest resources may not grow"
    RESOURCES_ADMITTED = "all resources may grow again"
    AUTO_COMPACTION_FAILED = "automatic compaction failed"
    LEASES_EXPIRED = "leases expired"

    ROLE_CHANGED = "gave a member another role"
    ROLE_NUMBERS_DIFFER = "the cluster wants other numbers of voters and standbys than the flags"
    TIE_BREAKER_READY = "the tie-breaker is ready"
    CONTINUING_ALONE = "won the tie-breaker, and continues alone"
    CLAIM_FAILED = "cannot claim the tie-breaker"
    RENEWAL_FAILED = "cannot renew the tie-breaker"
    FOLLOWING = "holds no data, so members that do serve its clients"
    MEMBER_MOVED = "updated member"
    RUNS_TWICE = "a member runs on two machines"
    REFUSED_RUN_RETURNS = "the members hold the history of this refused node, so it starts again"
    MEMBER_REMOVED = "the member has been permanently removed from the cluster"
    AUTO_WAITING = "waiting to join or bootstrap a cluster"
    AUTO_JOINED = "joined the cluster as a learner"
    AUTO_PROMOTED = "caught up and became a voter"
    AUTO_REPLACED = "removed a member whose peer URL leads to an empty node"
    SETUP_FETCHED = "a member fetched the files of kvshim setup"
    JOIN_ADMITTED = "node joined"
    JOIN_REFUSED = "refused a joining node"
    PEER_CERTIFICATES_NOT_RECORDED = "cannot record the certificates of peers"
    CERTIFICATE_RENEWED = "renewed the member's certificate"
    CERTIFICATE_NOT_RENEWED = "cannot renew the member's certificate"
    CLIENT_CA_KNOWN = "admits clients with certificates of the cluster"
    CLIENT_CA_UNKNOWN = "admits no client until a voter names the CA for clients"

    LOGIN_REFUSED = "invalid authentication was requested"

    ACCEPT_FAILED = "cannot accept connections"
    WORK_POSTPONED = "work postponed by a shortage"
    CONNECTION_REJECTED = "rejected connection on client endpoint"
    LIMIT_REACHED = "client limit reached"
    CLIENT_CERTIFICATE_EXPIRES = "client certificate expires soon"
    HANDLER_FAILED = "request handler failed"
    FAULT = "unexpected error"
    LIBRARY_MESSAGE = "message from Python or a library"
    LINES_DROPPED = "dropped log lines"
    ENTRY_UNREADABLE = "an entry of the log cannot be read, and has no effect"
    TORN_WRITE = "dropped a torn write at the end of the log"
    LOG_END_UNVERIFIED = "cannot verify the end of a log in the old format"
    LOG_DAMAGED = "the log is damaged: not voting until a leader has refilled it"
    LOG_REFILLED = "the log is refilled: voting again"
    GAVE_WAY = "stepped down: entries do not reach a quorum"
    DAMAGE_FOUND = "stored data is damaged"
    MEMBERS_DIFFER = "members hold different data"
    STORE_UNUSABLE = "the store is unusable; looking for a copy"
    STORE_REPAIRED = "replaced the unusable store"
    SNAPSHOT_SET_ASIDE = "keeping an unused snapshot"
    UNUSED_STORE_REMOVED = "deleted an unused store"
    STORE_NOT_SHARED = "cannot send the store to a damaged member"
    RESYNC_STARTED = "replacing the store by the leader's"
    RESYNC_DONE = "replaced the store by the leader's"
    RESYNC_FAILED = "could not replace the store"
    WITHDRAWN = "serving no clients until the store is repaired"
    NOTIFIED = "sent a notification"
    NOTIFY_FAILED = "cannot send a notification"
    BACKUP_TIMELINE = "backups begin with a full copy"
    BACKUP_COPIED = "sent a full copy of the store"
    BACKUP_NOT_PROVED = "a backup could not be proved"
    BACKUP_HASH_LATE = "a member took too long to hash its store for a backup"
    CHANGES_READ_BACK = "read back the changes in the backups"
    CHANGES_UNREADABLE = "cannot read back the changes in the backups"
    BACKUP_FAILED = "cannot send backups"
    ROLLED_BACK = "the backups show that this node was rolled back; raised the revision"
    WAIT_ENDED = "no longer waiting because of outdated data"
    ROLLBACK_UNCHECKED = "starting without comparing the data with the backups"
    BACKUPS_LEFT_BEHIND = "found backups with data that this cluster lacks"
    BACKUP_WELL = "backups are sent again"
    BACKUP_IN_THE_CLEAR = "backups are not encrypted"
    BACKUP_BESIDE_DATA = "backups lie on the disk of the data"
    BACKUPS_KEPT = "old backups were not deleted"
    DISK_NEARLY_FULL = "the disk is nearly full"
    STORAGE_FAILED = "storage failed"
    STOPPING = "stopping"
    STOPPED = "stopped"
    STOP_FORCED = "did not stop in time, and was ended as by a crash"


class Logger(Protocol):
    """The logger's interface for all packages. Fields are values, never formatted into the text."""

    def debug(self, event: LogEvent | str, **fields: object) -> object: ...
    def info(self, event: LogEvent | str, **fields: object) -> object: ...
    def warn(self, event: LogEvent | str, **fields: object) -> object: ...
    def error(self, event: LogEvent | str, **fields: object) -> object: ...

    def bind(self, **fields: object) -> Logger:
        """A logger that adds `fields` to every line."""
        ...


class Output(Protocol):
    """Receives finished lines."""

    def write(self, line: bytes) -> None: ...


class NodeLog:
    """The node's logger and its outputs, none of which can block the caller.

    Raises ConfigError if an output cannot be opened.
    """

    def __init__(self, config: LogConfig) -> None:
        self._chain: list[Processor] = [_order_fields, _format_exception]
        self._chain.append(_to_json if config.format is LogFormat.JSON else _console(config))
        self._queues = {
            name: QueuedOutput(_open(name, config), self._dropped_line)
            for name in dict.fromkeys((*config.outputs, "stderr"))
        }
        self._outputs = [self._queues[name] for name in config.outputs]
        self.logger = make_logger(self, self._chain, config.level)

    def dropped(self) -> int:
        """The number of lines that were lost, summed over the outputs."""
        return sum(output.dropped for output in self._outputs)

    def write(self, line: bytes) -> None:
        """Queue a finished line for every output."""
        for output in self._outputs:
            output.write(line)

    def say(self, *lines: str) -> None:
        """Queue human-readable lines for stderr, wherever the log goes."""
        self._queues["stderr"].write("".join(f"{printable(line)}\n" for line in lines).encode())

    def say_last(self, line: str) -> None:
        """The same for the reason of an exit. What other threads log afterwards is dropped."""
        self._outputs = []
        self.say(line)

    def finish(self) -> None:
        """Wait at most `FINISH_SECONDS_MAX` for the queued lines, before the process ends.

        If stderr is still blocked, it is replaced by the null device: printing the reason for the
        exit must not keep the process alive.
        """
        deadline = time.monotonic() + FINISH_SECONDS_MAX
        drained = {
            name: queue.drain(deadline - time.monotonic()) for name, queue in self._queues.items()
        }
        if not (drained["stderr"] and Descriptor(_STDERR).is_writable(deadline - time.monotonic())):
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR)

    def _dropped_line(self, count: int) -> bytes:
        """Written at every level, since an error may be among the lost lines."""
        return _line(self._chain, "warn", {"event": LogEvent.LINES_DROPPED, "count": count})


def open_logger(config: LogConfig) -> Logger:
    """The logger of a new `NodeLog`."""
    return NodeLog(config).logger


def make_logger(output: Output, chain: list[Processor], level: int) -> Logger:
    """A logger over any output. `chain` ends in bytes. Levels below `level` cost nothing."""
    return _BoundLogger(output, chain, level, {})


class _BoundLogger:
    """The implementation of `Logger`."""

    def __init__(
        self, output: Output, chain: list[Processor], level: int, fields: dict[str, object]
    ) -> None:
        self._output = output
        self._chain = chain
        self._level = level
        self._fields = fields

    def debug(self, event: LogEvent | str, **fields: object) -> None:
        if self._level <= logging.DEBUG:
            self._write("debug", event, fields)

    def info(self, event: LogEvent | str, **fields: object) -> None:
        if self._level <= logging.INFO:
            self._write("info", event, fields)

    def warn(self, event: LogEvent | str, **fields: object) -> None:
        if self._level <= logging.WARNING:
            self._write("warn", event, fields)

    def error(self, event: LogEvent | str, **fields: object) -> None:
        if self._level <= logging.ERROR:
            self._write("error", event, fields)

    def bind(self, **fields: object) -> Logger:
        return _BoundLogger(self._output, self._chain, self._level, self._fields | fields)

    def _write(self, level: str, event: LogEvent | str, fields: dict[str, object]) -> None:
        self._output.write(_line(self._chain, level, {**self._fields, **fields, "event": event}))


def _line(chain: list[Processor], level: str, fields: dict[str, object]) -> bytes:
    line: Any = fields
    for step in chain:
        line = step(level, line)
    return cast(bytes, line)


def _open(name: str, config: LogConfig) -> LogSink:
    if name in ("stdout", "stderr"):
        return Descriptor(_STDERR if name == "stderr" else _STDOUT)
    with os_errors_as(ConfigError, f"cannot open the log file {name}"):
        if config.rotation is not None:
            return RotatingFile(Path(name), config.rotation)
        return Descriptor(os.open(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666))


def _order_fields(level: str, fields: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """etcd's order: level, ts, msg, then the fields in the order they were given."""
    shaped: dict[str, Any] = {
        "level": level,
        "ts": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
        "msg": str(fields.pop("event")),
    }
    for name, value in fields.items():
        shaped.setdefault(name, value)  # a field cannot hide level, ts or msg
    return shaped


def _format_exception(_: str, fields: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    """Replace `exc_info`, in any form that `logging` takes, by the traceback."""
    info = fields.pop("exc_info", None)
    if info is True:
        info = sys.exc_info()
    error = info[1] if isinstance(info, tuple) else info
    if isinstance(error, BaseException) and is_shortage(error):
        fields["exception"] = str(error)  # not a bug, and formatting a traceback opens files
    elif isinstance(error, StorageError):  # the disk is at fault, not the code that noticed
        fields["exception"] = str(error)
    elif isinstance(error, ImportError) and (reason := python_replaced()):
        fields["exception"] = reason
    elif isinstance(error, BaseException):
        fields["exception"] = "".join(traceback.format_exception(error)).removesuffix("\n")
    return fields


def _to_json(_: str, fields: MutableMapping[str, Any]) -> bytes:
    text = json.dumps(fields, default=_to_plain, ensure_ascii=False, separators=(",", ":"))
    return printable_json(text).encode() + b"\n"


def _to_plain(value: object) -> object:
    match value:
        case bytes():
            return value.decode("utf-8", "backslashreplace")
        case Url() | Path() | BaseException():
            return str(value)
        case set() | frozenset():
            return sorted(map(str, value))
        case _:
            return repr(value)


def _console(config: LogConfig) -> Processor:
    colored = (
        config.outputs == ("stderr",) and sys.stderr.isatty() and not os.environ.get("NO_COLOR")
    )

    def to_console(_: str, fields: MutableMapping[str, Any]) -> bytes:
        # Only a traceback has several lines. Indented, they cannot be mistaken for log lines.
        lines = str(fields.pop("exception", "")).split("\n")
        plain = {printable(name): _console_value(value) for name, value in fields.items()}
        more = "".join(f"    {printable(line)}\n" for line in lines if line)
        return f"{console_line(plain, colored=colored)}\n{more}".encode()

    return to_console


def _console_value(value: object) -> object:
    if isinstance(value, int | float):
        return value
    return printable(value if isinstance(value, str) else _to_console_text(value))


def _to_console_text(value: object) -> str:
    return json.dumps(value, default=_to_plain, ensure_ascii=False).strip('"')
