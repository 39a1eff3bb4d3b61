"""Planted bugs that let a message leave before its promise is on disk; see `durability`."""

from collections.abc import Callable, Sequence

from raft.core.messages import AppendResponse, Message, VoteResponse
from raft.core.replica import Replica
from raft.interface import Entry
from raft.storage.extents import Extents
from raft.storage.format import StateRow
from raft.storage.log_storage import LogStorage
from raft.storage.log_write import LogWrite
from tests.support.planted import Patch, patched, wrap
from tests.system.powercut.vfs import DiskEntryFile


def _save_hard_state_only_if_changed(field: str) -> list[Patch]:
    def state_after(
        right: Callable[..., StateRow], log: LogStorage, batch: LogWrite, generation: int | None
    ) -> StateRow:
        new = batch.hard_state
        if new is not None and getattr(new, field) == getattr(log.hard_state, field):
            batch = LogWrite(batch.snapshot, batch.entries)
        return right(log, batch, generation)

    return wrap(LogStorage, "_state_after", state_after)


def save_a_vote_only_with_a_new_term() -> list[Patch]:
    return _save_hard_state_only_if_changed("term")


def save_a_term_only_with_a_new_vote() -> list[Patch]:
    return _save_hard_state_only_if_changed("vote")


def append_without_an_fsync() -> list[Patch]:
    def append(right: Callable[..., bool], extents: Extents, entries: Sequence[Entry]) -> bool:
        with patched([(DiskEntryFile, "sync", lambda _: None)]):
            return right(extents, entries)

    return wrap(Extents, "append", append)


def _send_at_once(is_sent: Callable[[Replica, Message], bool]) -> list[Patch]:
    def send_after_persist(right: Callable[..., None], r: Replica, message: Message) -> None:
        if is_sent(r, message):
            r.send(message)
        else:
            right(r, message)

    return wrap(Replica, "send_after_persist", send_after_persist)


def vote_before_persisting() -> list[Patch]:
    return _send_at_once(lambda _, message: isinstance(message, VoteResponse))


def acknowledge_appends_at_once() -> list[Patch]:
    """Only once the log has a durable entry of the term, so that the term is never what is lost."""

    def is_sent(r: Replica, message: Message) -> bool:
        return isinstance(message, AppendResponse) and r.log.term_at(r.log.stable) == r.term

    return _send_at_once(is_sent)
