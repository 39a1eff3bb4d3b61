"""The steps that move the log to PostgreSQL, as replicated state. Apply thread.

Between the first step and the last nothing else changes the store, so that the copy in the database
contains every acknowledged write (`kvshim.node.front_ends.log_move`).
"""

from typing import Final

from kvshim.base.errors import LogMoveRefused
from kvshim.pb.kvshim.command_pb2 import LogMoveRequest, LogMoveResponse
from kvshim.store.apply.members import ReadsMeta, WritesMeta
from kvshim.store.apply.outcome import Applied

META_NAME: Final = "log_move"

KINDS_DURING_MOVE: Final = frozenset({"log_move", "member_attributes", "member_update"})
"""Commands that are applied during a move. The member list is not copied to the database."""


def log_move_of(view: ReadsMeta) -> LogMoveRequest | None:
    """The last step of the move in progress, or None."""
    kept = view.meta(META_NAME)
    return LogMoveRequest.FromString(kept) if kept else None


def forget_log_move(batch: WritesMeta) -> None:
    """Record that no move is in progress."""
    batch.meta_put(META_NAME, b"")


def apply_log_move(batch: WritesMeta, request: LogMoveRequest) -> Applied:
    """Apply the next step of the move.

    Raises `LogMoveRefused` if it does not follow the last one.
    """
    held = log_move_of(batch)
    if request.step == LogMoveRequest.CLOSE:
        if held is not None:
            raise LogMoveRefused(f"a move to {held.address} is already in progress")
        batch.meta_put(META_NAME, request.SerializeToString())
        return Applied(LogMoveResponse())
    if held is None or held.token != request.token:
        raise LogMoveRefused("the move was canceled because the leader changed: try again")
    if request.step == LogMoveRequest.DECIDE:
        batch.meta_put(META_NAME, request.SerializeToString())
    elif request.step == LogMoveRequest.REOPEN and held.step == LogMoveRequest.DECIDE:
        raise LogMoveRefused(
            "the move can no longer be canceled: its outcome depends on what PostgreSQL has"
            " committed"
        )
    else:
        forget_log_move(batch)
    return Applied(LogMoveResponse())
