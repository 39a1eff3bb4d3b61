"""Applies one command and returns its result: the deterministic core of apply.

Clock, randomness and environment have no influence. The result depends on the store and the command
alone. Runs in a batch, possibly on the event loop: must not block.
"""

from collections.abc import Iterable

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import AuthState
from kvshim.base.errors import (
    AnswerDamaged,
    AnswerTooLarge,
    ClusterHasNoLeader,
    MemberIsNotLeader,
    RequestError,
    StorageError,
)
from kvshim.base.requests import DeleteRange, Put, Request, Txn
from kvshim.base.rpc import Answer, EncodedResponse
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import LogMoveRequest
from kvshim.store.apply.alarms import Alarm, apply_alarm, refuse_by_alarm
from kvshim.store.apply.auth import AUTH_KINDS, AuthApplier, load_auth
from kvshim.store.apply.commands import Command
from kvshim.store.apply.history_lost import apply_history_lost
from kvshim.store.apply.join_tokens import apply_token_add, apply_token_spend
from kvshim.store.apply.leases import apply_lease_checkpoint, apply_lease_grant, apply_lease_revoke
from kvshim.store.apply.log_move import KINDS_DURING_MOVE, apply_log_move, log_move_of
from kvshim.store.apply.members import (
    apply_attributes,
    apply_spare,
    apply_tie_breaker,
    apply_update,
)
from kvshim.store.apply.outcome import AlarmChanged, Applied
from kvshim.store.apply.put_delete import check_put, execute_delete_range, execute_put
from kvshim.store.apply.response_budget import RESPONSE_BYTES_MAX, ResponseBudget
from kvshim.store.apply.role_numbers import apply_role_numbers
from kvshim.store.apply.txn import execute_txn
from kvshim.store.apply.versions import apply_cluster_version
from kvshim.store.mvcc.store import WriteBatch, WriteTxn
from kvshim.store.mvcc.view import ReadView
from raft.aio.tracebacks import drop_tracebacks


class Applier:
    """Applies commands in log order, and keeps alarms and users in memory between batches."""

    def __init__(
        self,
        alarms: Iterable[Alarm],
        auth: AuthApplier | None = None,
        log_move: LogMoveRequest | None = None,
    ) -> None:
        self._alarms = set(alarms)
        self.log_move = log_move
        """The last applied step of a log move in progress. Any thread may read it."""
        self.auth = auth or AuthApplier(AuthRegistry(AuthState()), AuthState())

    @classmethod
    def of(cls, view: ReadView, registry: AuthRegistry) -> Applier:
        """An applier for the state of the store, which it publishes in the registry.

        All tokens are invalidated: a snapshot holds changes of passwords whose commands are not
        applied here.
        """
        auth = AuthApplier(registry, load_auth(view))
        auth.publish()
        registry.tokens.clear()
        return cls(view.alarms(), auth, log_move_of(view))

    def apply(
        self,
        batch: WriteBatch,
        command: Command,
        term: int,
        index: int = 0,
        response_bytes_max: int = RESPONSE_BYTES_MAX,
    ) -> Applied:
        """Apply one command inside the batch's transaction. A refusal is a result.

        `term` and `index` are the entry's. A decision that another term's leader made alone is
        refused. If the response would be too large, the command takes effect and the response is
        `AnswerTooLarge`.

        Raises `StorageError` when the command's kind is unknown: a member that skipped an entry
        would differ from the others permanently.
        """
        try:
            if command.decided_in_term not in (0, term):
                raise MemberIsNotLeader
            if self.log_move is not None and command.kind not in KINDS_DURING_MOVE:
                raise ClusterHasNoLeader
            if self._alarms:
                refuse_by_alarm(self._alarms, command, batch.format_version)
            if self.auth.state.enabled:
                self.auth.record_enabled(batch)
                self.auth.check(batch, command)
            applied = _dispatch(batch, command, self.auth, index, response_bytes_max)
        except RequestError as refusal:
            drop_tracebacks(refusal)  # its frames hold the whole batch
            return Applied(refusal)
        if command.kind == "log_move":
            self.log_move = log_move_of(batch)
        for effect in applied.effects:
            if isinstance(effect, AlarmChanged):
                alarm = (effect.member, effect.alarm)
                (self._alarms.add if effect.raised else self._alarms.discard)(alarm)
        return applied


def _dispatch(
    batch: WriteBatch, command: Command, auth: AuthApplier, index: int, response_bytes_max: int
) -> Applied:
    request = command.request
    match command.kind:
        case "txn" | "put" | "delete_range":
            return _change(batch, request, ResponseBudget(response_bytes_max))
        case "compaction":
            return _compact(batch, request)
        case "lease_grant":
            return apply_lease_grant(batch, request)
        case "lease_revoke":
            return apply_lease_revoke(batch, request)
        case "lease_checkpoint":
            return apply_lease_checkpoint(batch, request)
        case "alarm":
            return apply_alarm(batch, request)
        case "token_add":
            return apply_token_add(batch, request)
        case "token_spend":
            return apply_token_spend(batch, request)
        case "member_attributes":
            return apply_attributes(batch, request)
        case "member_update":
            return apply_update(batch, request)
        case "spare":
            return apply_spare(batch, request)
        case "role_numbers":
            return apply_role_numbers(batch, request)
        case "tie_breaker":
            return apply_tie_breaker(batch, request)
        case "cluster_version":
            return apply_cluster_version(batch, request)
        case "history_lost":
            return apply_history_lost(batch, request, auth)
        case "log_move":
            return apply_log_move(batch, request)
        case kind if kind in AUTH_KINDS:
            return auth.apply(batch, command, index)
        case unknown:
            raise StorageError(
                f"the log contains a command that this version does not support ({unknown}): run"
                " the version of kvshim that wrote it"
            )


def _change(batch: WriteBatch, request: Request, budget: ResponseBudget) -> Applied:
    txn = batch.begin()
    if isinstance(request, Put):
        check_put(txn, request)
    response: Answer
    try:
        response = _execute(txn, request, budget)
    except RequestError as refusal:
        if txn.revision != txn.base_revision:
            raise StorageError(f"a command failed after it changed keys: {refusal}") from refusal
        raise
    if budget.is_exceeded:
        response = AnswerTooLarge()
    elif budget.met_damage:
        response = AnswerDamaged()
    return Applied(response, txn.finish(), in_history=txn.in_history)


def _execute(txn: WriteTxn, request: Request, budget: ResponseBudget) -> EncodedResponse:
    if isinstance(request, Txn):
        return execute_txn(txn, request, budget)
    if isinstance(request, Put):
        pieces = execute_put(txn, request, budget)
    else:
        assert isinstance(request, DeleteRange)
        pieces = execute_delete_range(txn, request, budget)
    return EncodedResponse(txn.revision, pieces)


def _compact(batch: WriteBatch, request: rpc_pb2.CompactionRequest) -> Applied:
    batch.compact(request.revision)
    header = rpc_pb2.ResponseHeader(revision=batch.revision)
    return Applied(rpc_pb2.CompactionResponse(header=header))
