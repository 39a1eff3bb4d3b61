"""Planted bugs that the simulation must find, one at a time, in the core or in its log on disk.

Each is a mistake that a developer could make. `planted` replaces functions and restores them. The
seeds are not selected for a bug: the test tries those of its profile in order, from 0 on.
"""

import dataclasses
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from kvshim.base.types import LeaseID, Revision
from kvshim.cluster.leases.lessor import Lessor
from kvshim.store.watch.catchup import HistorySlice
from kvshim.store.watch.hub import Hub
from kvshim.store.watch.outbox import ControlResponse
from kvshim.store.watch.stream import WatchStream
from kvshim.store.watch.watcher import INVALID_WATCH_ID, Phase, Watcher
from raft.core import Entry, HardState, Proposal, election, forwarding, read_index, replication
from raft.core import membership as membership_rules
from raft.core.log import Log
from raft.core.messages import AppendRequest, AppendResponse, Heartbeat, Message, VoteRequest
from raft.core.node import Node
from raft.core.progress import quorum_index
from raft.core.replica import Replica
from raft.core.types import NOBODY, ConfChange
from raft.interface import Index
from raft.storage.log_storage import LogStorage
from raft.storage.log_write import LogWrite
from tests.system.sim.failures import Profile
from tests.system.sim.file_disk import FileDisk

Patch = tuple[Any, str, Any]


@dataclass(frozen=True, slots=True)
class Bug:
    """A mistake, the rule that it breaks, the replaced functions, and the runs that reveal it."""

    name: str
    rule: str
    patches: Callable[[], list[Patch]]
    found_as: str
    """A pattern for the violation that shows the bug: the error's class and text."""
    profile: Profile = Profile.CHURN
    files: bool = False
    """Is the bug in the code that writes the log? It needs runs on files then."""
    full_stack: bool = False
    """Is the bug above the log? It needs runs on all of the production code then."""
    first_seed: int = 0
    """For a bug that only one seed in thousands reveals. A change to the core may move it."""


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    """Run code with this bug."""
    patches = bug.patches()
    saved = [(target, name, target.__dict__[name]) for target, name, _ in patches]
    try:
        for target, name, wrong in patches:
            setattr(target, name, wrong)
        yield
    finally:
        for target, name, right in saved:
            setattr(target, name, right)


def commit_old_terms_by_counting() -> list[Patch]:
    def advance_commit(r: Replica) -> bool:
        index = quorum_index(r.progress[member].match for member in r.membership.voters)
        if index <= r.log.commit:
            return False
        r.log.commit_to(index)
        r.flush_due = True
        return True

    modules = (replication, election, membership_rules)
    return [(module, "advance_commit", advance_commit) for module in modules]


def vote_twice() -> list[Patch]:
    return [(election, "may_vote", lambda r, candidate: True)]


def vote_for_any_log() -> list[Patch]:
    return [(Log, "is_up_to_date", lambda log, last_index, last_term: True)]


def forget_the_vote() -> list[Patch]:
    def hard_state(r: Replica) -> HardState:
        return HardState(r.term, NOBODY, r.log.commit)

    def differs_from(r: Replica, on_disk: HardState) -> bool:
        return hard_state(r) != on_disk

    return [(Replica, "hard_state", property(hard_state)), (Replica, "differs_from", differs_from)]


def acknowledge_before_persisting() -> list[Patch]:
    def send_after_persist(r: Replica, message: Message) -> None:
        r.send(message)

    return [(Replica, "send_after_persist", send_after_persist)]


def acknowledge_with_the_early_messages() -> list[Patch]:
    right = Node.early_messages

    def early_messages(node: Node) -> list[Message]:
        out = node._replica.out
        acks = [m for m in out.after_persist if isinstance(m, AppendResponse)]
        return right(node) + acks

    return [(Node, "early_messages", early_messages)]


def request_votes_before_persisting() -> list[Patch]:
    right = Replica.send_after_persist

    def send_after_persist(r: Replica, message: Message) -> None:
        if isinstance(message, VoteRequest):
            r.send(message)
        else:
            right(r, message)

    return [(Replica, "send_after_persist", send_after_persist)]


def read_without_confirmation() -> list[Patch]:
    return [(read_index, "confirmed_round", lambda r: r.reads.round)]


def read_before_the_first_commit() -> list[Patch]:
    return [(read_index, "has_committed_in_term", lambda r: True)]


def accept_entries_of_an_older_term() -> list[Patch]:
    right = election.check_term

    def check_term(r: Replica, m: Message) -> bool:
        if isinstance(m, AppendRequest) and m.term < r.term:
            m.term = r.term
        return right(r, m)

    return [(election, "check_term", check_term)]


def keep_conflicting_entries() -> list[Patch]:
    def merge(log: Log, entries: Sequence[Entry]) -> None:
        new = [entry for entry in entries if entry.index > log.last_index]
        if new:
            log.append(new)

    return [(Log, "merge", merge)]


def truncate_without_conflict() -> list[Patch]:
    def merge(log: Log, entries: Sequence[Entry]) -> None:
        entries = [entry for entry in entries if entry.index > log.commit]
        if entries:
            if entries[0].index <= log.last_index:
                log.truncate(entries[0].index)
            log.append(entries)

    return [(Log, "merge", merge)]


def apply_before_commit() -> list[Patch]:
    def has_applicable(log: Log) -> bool:
        return not log.installing and log.applying < log.stable

    def next_committed(log: Log, bytes_max: int) -> tuple[Entry, ...]:
        if not has_applicable(log):
            return ()
        entries = log.entries(Index(log.applying + 1), log.stable, bytes_max)
        log.applying = entries[-1].index
        return entries

    return [(Log, "has_applicable", has_applicable), (Log, "next_committed", next_committed)]


def forward_again() -> list[Patch]:
    right = forwarding.forward

    def forward(r: Replica, proposals: Sequence[Proposal]) -> int:
        right(r, proposals)
        return right(r, proposals)

    return [(forwarding, "forward", forward)]


def accept_duplicate_forwards() -> list[Patch]:
    return [(forwarding, "_is_new", lambda r, m: True)]


def two_changes_at_once() -> list[Patch]:
    def refuse_unsafe(r: Replica, changes: Sequence[ConfChange]) -> None:
        for change in changes:
            r.membership.after(change)

    return [(forwarding, "refuse_unsafe", refuse_unsafe)]


def heartbeat_with_the_leaders_commit() -> list[Patch]:
    def send_heartbeats(r: Replica) -> None:
        for member, _ in r.followers:
            r.send(Heartbeat(r.id, member, r.term, r.log.commit, r.reads.round))

    def on_heartbeat(r: Replica, m: Heartbeat) -> None:
        right(r, dataclasses.replace(m, commit=Index(0)))
        r.log.commit_to(min(m.commit, r.log.last_index))

    right = replication.on_heartbeat
    return [
        (replication, "send_heartbeats", send_heartbeats),
        (read_index, "send_heartbeats", send_heartbeats),
        (replication, "on_heartbeat", on_heartbeat),
    ]


def learners_count() -> list[Patch]:
    def advance_commit(r: Replica) -> bool:
        members = sorted(r.progress[member].match for member in r.membership.members)
        index = members[-r.membership.majority]
        if index <= r.log.commit or r.log.term_at(index) != r.term:
            return False
        r.log.commit_to(index)
        r.flush_due = True
        return True

    modules = (replication, election, membership_rules)
    return [(module, "advance_commit", advance_commit) for module in modules]


def truncate_at_the_applied_index() -> list[Patch]:
    return [(FileDisk, "durable_index", property(lambda disk: disk.store.index))]


def hard_state_without_an_fsync() -> list[Patch]:
    right = LogStorage._write

    def write(
        log: LogStorage, batch: LogWrite, compact_through: Index | None, generation: int | None
    ) -> None:
        right(log, LogWrite(batch.snapshot, batch.entries), compact_through, generation)
        log._db.pragma("synchronous", "NORMAL")
        right(log, LogWrite(hard_state=batch.hard_state), None, None)
        log._db.pragma("synchronous", "FULL")

    return [(LogStorage, "_write", write)]


def generation_after_the_snapshot() -> list[Patch]:
    right = LogStorage._write

    def write(
        log: LogStorage, batch: LogWrite, compact_through: Index | None, generation: int | None
    ) -> None:
        right(log, batch, compact_through, log.generation if generation else None)
        if generation is not None:
            log.set_generation(generation)

    return [(LogStorage, "_write", write)]


def expose_unsynced_entries() -> list[Patch]:
    return [(LogStorage, "_sync_inherited", lambda log: None)]


def expire_from_a_stale_checkpoint() -> list[Patch]:
    right = Lessor.keep_alive

    async def keep_alive(lessor: Lessor, leases: Sequence[LeaseID]) -> list[int]:
        for lease in filter(lessor.__contains__, leases):
            lessor._find(lease).checkpointed = False  # so the checkpoint stays in the log
        return await right(lessor, leases)

    return [(Lessor, "keep_alive", keep_alive)]


def keep_deadlines_of_an_earlier_term() -> list[Patch]:
    right = Lessor.promote

    def demote(lessor: Lessor) -> None:
        lessor._primary = False  # but the deadlines stay

    def promote(lessor: Lessor, extend_seconds: float) -> None:
        known = {lease: entry.deadline for lease, entry in lessor._leases.items()}
        right(lessor, extend_seconds)
        for lease, deadline in known.items():
            lessor._leases[lease].deadline = min(deadline, lessor._leases[lease].deadline)
        lessor._rebuild_heaps()

    return [(Lessor, "demote", demote), (Lessor, "promote", promote)]


def treat_a_slice_as_the_end() -> list[Patch]:
    def deliver(hub: Hub, watcher: Watcher, piece: HistorySlice) -> int:
        batch = piece.batches.get(watcher)
        if batch is not None and not hub._offer(watcher, batch, piece.revision):
            return 0
        watcher.next_revision = max(watcher.next_revision, piece.next_revision)
        hub._sync(watcher)
        return 0 if batch is None else batch.cost

    return [(Hub, "_deliver", deliver)]


def report_progress_early() -> list[Patch]:
    def request_progress(stream: WatchStream) -> None:
        if stream._watchers:
            revision = stream._hub.present_revision
            stream.outbox.progress(ControlResponse(INVALID_WATCH_ID, revision))

    return [(WatchStream, "request_progress", request_progress)]


def notify_watchers_that_catch_up() -> list[Patch]:
    def offer_early_progress(stream: WatchStream, watcher: Watcher) -> None:
        stream.outbox.progress(ControlResponse(watcher.id, stream._hub.revision))

    return [(WatchStream, "offer_early_progress", offer_early_progress)]


def notify_subscribers_before_their_events() -> list[Patch]:
    right = Hub.publish

    def publish(hub: Hub, revision: Revision, *batch: Any) -> None:
        for watcher, subscription in hub._after_request.subscriptions.items():
            if watcher.phase is Phase.SYNCED:
                subscription.stream.outbox.progress(ControlResponse(watcher.id, revision))
        right(hub, revision, *batch)

    return [(Hub, "publish", publish)]


BUGS = (
    Bug(
        "commit entries of older terms by counting replicas",
        "paper 5.4.2, figure 8",
        commit_old_terms_by_counting,
        "leader completeness",
    ),
    Bug("vote twice in a term", "paper 5.2", vote_twice, "election safety"),
    Bug(
        "vote for a candidate with a stale log",
        "paper 5.4.1",
        vote_for_any_log,
        "leader completeness",
    ),
    Bug("forget to persist the vote", "paper 5.2, thesis 3.8", forget_the_vote, "election safety"),
    Bug(
        "acknowledge entries before they are persisted",
        "thesis 3.8",
        acknowledge_before_persisting,
        "InvariantBroken: entry .* is committed",
    ),
    Bug(
        "acknowledge entries before the thread that writes has woken",
        "thesis 3.8",
        acknowledge_with_the_early_messages,
        "InvariantBroken: entry .* is committed|leader completeness",
    ),
    Bug(
        "request votes before the term is persisted",
        "docs/design/log.md",
        request_votes_before_persisting,
        "leader append-only",
        first_seed=1957,
    ),
    Bug(
        "read without confirming the leader",
        "thesis 6.4",
        read_without_confirmation,
        "not linearizable",
        Profile.MOVES,
    ),
    Bug(
        "read before the term's first commit",
        "paper 8",
        read_before_the_first_commit,
        "not linearizable",
    ),
    Bug(
        "accept entries from an older term",
        "paper 5.1",
        accept_entries_of_an_older_term,
        "records Fork.*does not have this member's entry",
    ),
    Bug(
        "keep conflicting entries", "paper 5.3", keep_conflicting_entries, "commits .* is committed"
    ),
    Bug(
        "truncate without a conflict",
        "paper 5.3, figure 2",
        truncate_without_conflict,
        "InvariantBroken: entry .* is committed",
        Profile.MIXED,
    ),
    Bug("apply before commit", "paper 5.3", apply_before_commit, "state machine safety"),
    Bug("forward a proposal twice", "apply a command once", forward_again, "TwiceApplied"),
    Bug(
        "accept a duplicate forwarded proposal",
        "apply a command once",
        accept_duplicate_forwards,
        "TwiceApplied",
    ),
    Bug(
        "two membership changes at once",
        "thesis 4.1",
        two_changes_at_once,
        "leader completeness",
        Profile.MOVES,
        first_seed=2164,
    ),
    Bug(
        "send the leader's commit index to lagging followers",
        "paper 5.3",
        heartbeat_with_the_leaders_commit,
        "commits .* is committed",
    ),
    Bug(
        "count learners toward the quorum",
        "thesis 4.2.1",
        learners_count,
        "leader completeness",
        Profile.MOVES,
    ),
    Bug(
        "truncate the log at the applied index",
        "paper 7",
        truncate_at_the_applied_index,
        "InvariantBroken: entry .* was applied",
        files=True,
    ),
    Bug(
        "write the hard state separately, without fsync",
        "paper 5.2, thesis 3.8",
        hard_state_without_an_fsync,
        "term .* was forgotten",
        files=True,
    ),
    Bug(
        "record the store's generation after the snapshot",
        "docs/design/log.md",
        generation_after_the_snapshot,
        "InvariantBroken: entry .* was applied",
        Profile.MIXED,
        files=True,
    ),
    Bug(
        "expose entries that were not synced",
        "thesis 3.8",
        expose_unsynced_entries,
        "term .* was forgotten",
        files=True,
    ),
    Bug(
        "expire a lease from a stale checkpoint",
        "no lease ends early",
        expire_from_a_stale_checkpoint,
        "EndedEarly",
        Profile.CALM,
        full_stack=True,
    ),
    Bug(
        "keep lease deadlines from an earlier term",
        "no lease ends early",
        keep_deadlines_of_an_earlier_term,
        "EndedEarly",
        Profile.CALM,
        full_stack=True,
    ),
    Bug(
        "treat one slice of history as all of it",
        "watchers see every event",
        treat_a_slice_as_the_end,
        "watcher .* it saw",
        Profile.MIXED,
        full_stack=True,
    ),
    Bug(
        "report progress before sending the events",
        "progress follows its events",
        report_progress_early,
        "comes after the promise",
        Profile.MIXED,
        full_stack=True,
    ),
    Bug(
        "send early progress to a watcher that catches up",
        "progress follows its events",
        notify_watchers_that_catch_up,
        "comes after the promise",
        Profile.MIXED,
        full_stack=True,
    ),
    Bug(
        "send progress after a request before the batch's events",
        "progress follows its events",
        notify_subscribers_before_their_events,
        "comes after the promise",
        Profile.MIXED,
        full_stack=True,
    ),
)
