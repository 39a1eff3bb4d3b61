"""A member finds that its leader is of another history, and keeps its own.

Every leader has all committed entries (paper 5.4.3), unless members have lost durable ones. A
request that contradicts this log proves that at any time. One that only ends too early may be late,
so the member asks the leader for the committed entry.

With a `Fork`, a member follows nobody. It keeps asking, and holds elections only with members that
prove to be of its history. The record ends when a leader has its entries.

The logs do not say which history is the right one. A sole voter that learns it from elsewhere
concedes, and tells the others once that is durable. They may then continue without it.

docs/design/recovery.md has the reasons.
"""

from collections.abc import Sequence
from dataclasses import replace

from raft.core.messages import (
    AppendRequest,
    AppendResponse,
    Heartbeat,
    InstallSnapshot,
    Message,
    PreVoteQuestion,
    PreVoteRequest,
    PreVoteResponse,
    VoteRequest,
    VoteResponse,
    marks_question,
)
from raft.core.replica import Inquiry, Replica
from raft.core.types import NOBODY, MemberId, Role
from raft.history import EntryMark, Evidence, Fork, HistoryComparison, compare_histories
from raft.interface import Index

# -- proof in a leader's messages


def check_request(r: Replica, m: AppendRequest) -> None:
    """Record a fork if the request contradicts this log."""
    log = r.log
    marks = list(m.marks) or [EntryMark(m.prev_index, m.prev_term)]
    if (entry := log.first_difference(m.entries)) is not None:
        marks.append(EntryMark.of(entry))
    # An entry of the leader's own term may be newer than this request, which may be delayed.
    knows_end = m.last_index > 0 and log.term_at(log.commit) < m.term
    found = _compare(r, marks, m.last_index if knows_end else None)
    if found.is_forked:
        _record_lack(r, m.sender, found.index)
    elif m.marks and log.matches(m.prev_index, m.prev_term):  # then all before it do (paper 5.3)
        kept = (mark for mark in m.marks if mark.index >= log.first_index)
        if other := [each for each in kept if log.term_at(Index(each.index)) != each.term]:
            _record_lack(r, m.sender, other[-1].index)


def check_snapshot(r: Replica, m: InstallSnapshot) -> None:
    """Record a fork if the snapshot's last entry contradicts this log, or may well do so."""
    has_led_alone = r.has_led and r.membership.voters == {r.id}
    found = _compare(r, [EntryMark(m.snapshot.index, m.snapshot.term)], None)
    if found.is_forked:
        _record_lack(r, m.sender, found.index)
    elif has_led_alone and r.awaits_refill:
        reason = (
            f"this member has served alone on an old disk, and leader {m.sender:x} cannot show that"
            " it has those writes, so this member refuses to follow that leader"
        )
        record(r, m.sender, r.log.commit, reason)


def _compare(r: Replica, marks: Sequence[EntryMark], end: int | None) -> HistoryComparison:
    log = r.log
    own = {int(log.commit): EntryMark(log.commit, log.term_at(log.commit))}
    for mark in marks:
        index = Index(mark.index)
        if log.first_index - 1 <= index <= log.last_index:
            own[index] = log.mark(index) if mark.crc else EntryMark(index, log.term_at(index))
    return compare_histories(Evidence(list(own.values()), log.commit), Evidence(marks, None, end))


def _record_lack(r: Replica, leader: MemberId, index: int) -> None:
    reason = (
        f"leader {leader:x} does not have this member's entry {index}: members have lost data, so"
        " this member refuses to follow that leader"
    )
    record(r, leader, Index(index), reason)


def record(r: Replica, leader: MemberId, index: Index, reason: str) -> None:
    """Follow no leader that lacks the entry `index` or a committed one, also after a restart."""
    r.become_follower(r.term, NOBODY)
    r.fork = Fork(leader, max(index, r.log.commit), r.log.last_index, reason)
    r.inquiry, r.rivals = None, {leader}
    r.out.conflicts.append(reason)


def concede(r: Replica, to: MemberId, reason: str) -> None:
    """Stop leading, also after a restart. A member that only replays or catches up ignores this."""
    is_changing = bool(r.handed_changes) or r.next_change(r.log.last_index) is not None
    if r.membership.voters != {r.id} or is_changing:
        return
    if r.has_led and not r.is_forked:
        record(r, to, r.log.commit, reason)
    if r.fork is not None and not r.fork.conceded:
        r.become_follower(r.term, NOBODY)
        r.fork = replace(r.fork, leader=to, reason=reason, conceded=True)


# -- asking


def ask(r: Replica, member: MemberId) -> None:
    """Ask for the entry that a leader must have."""
    inquiry = _inquiry(r)
    question = marks_question(r.id, member, inquiry.nonce, inquiry.index)
    if r.has_conceded:
        question.conceded = True
        r.send_after_persist(question)
    else:
        r.send(question)


def _inquiry(r: Replica) -> Inquiry:
    """The same one while the entry stays the same, so that an answer may take any time."""
    index = r.log.commit
    if r.fork is not None:
        index = max(index, min(r.fork.index, r.log.last_index))  # damage may have shortened the log
    if r.inquiry is None or r.inquiry.index != index:
        r.inquiries += 1
        r.inquiry = Inquiry(r.session + r.inquiries, index)
    return r.inquiry


def on_question(r: Replica, m: PreVoteRequest) -> None:
    """Answer with this log's marks at that entry, or at its end."""
    answer = PreVoteResponse(r.id, m.sender, r.term, granted=False, nonce=m.nonce)
    answer.marks = r.log.marks(min(m.last_index, r.log.last_index))
    answer.last_index, answer.leads = r.log.last_index, r.role is Role.LEADER
    r.send(answer)


def on_answer(r: Replica, m: PreVoteResponse) -> None:
    """Judge the answer to the current question."""
    inquiry = r.inquiry
    if inquiry is None or m.granted or m.nonce != inquiry.nonce:
        return
    if r.is_forked:
        _on_answer_with_record(r, inquiry, m)
    elif m.term == r.term:
        _on_answer_without_record(r, inquiry, m)


def _on_answer_with_record(r: Replica, inquiry: Inquiry, m: PreVoteResponse) -> None:
    """Note who is of this history. A current leader that is ends the record."""
    _, is_same = _compare_answer(r, inquiry, m)
    if not is_same:
        inquiry.same.discard(m.sender)
        if m.leads:
            r.rivals.add(m.sender)
    elif m.leads and m.term >= r.term and m.term != r.refused_term:
        r.fork, r.inquiry = None, None
    else:
        inquiry.same.add(m.sender)


def _on_answer_without_record(r: Replica, inquiry: Inquiry, m: PreVoteResponse) -> None:
    """Record a fork, or acknowledge the entry. A refused leader must prove that it has it."""
    found, is_same = _compare_answer(r, inquiry, m)
    if m.leads and found.is_forked:
        _record_lack(r, m.sender, found.index)
    elif m.leads and not is_same and r.refuses_term:
        record(r, m.sender, inquiry.index, r.refusal)
    elif m.sender == r.leader and m.leads:
        r.inquiry = None
        r.send_after_persist(AppendResponse(r.id, m.sender, r.term, inquiry.index))


def _compare_answer(
    r: Replica, inquiry: Inquiry, m: PreVoteResponse
) -> tuple[HistoryComparison, bool]:
    """Also return whether the sender has proved to be of this history."""
    # Entries that were committed after the question may be newer than the answer too.
    is_short = m.leads and m.last_index < inquiry.index
    found = _compare(r, m.marks, m.last_index if is_short else None)
    return found, not is_short and found.is_same_through(min(inquiry.index, m.last_index))


# -- with a record


def on_tick(r: Replica) -> None:
    """Ask all known members, once in an election timeout."""
    if r.heartbeat_elapsed == 0:
        for member in sorted(_inquiry(r).heard.union(r.membership.members) - {r.id}):
            ask(r, member)
    r.heartbeat_elapsed = (r.heartbeat_elapsed + 1) % r.options.election_ticks


def admits(r: Replica, m: Message) -> bool:
    """May a member with a record process this message, and adopt its term?"""
    _inquiry(r).heard.add(m.sender)
    if isinstance(m, PreVoteRequest) and m.question is not PreVoteQuestion.VOTE:
        return True
    if not shares_history(r, m.sender):
        return False
    if isinstance(m, Heartbeat):
        ask(r, m.sender)  # a new leader may need this member before the next round
        return m.term < r.term
    return isinstance(m, (PreVoteRequest, PreVoteResponse, VoteRequest, VoteResponse))


def shares_history(r: Replica, member: MemberId) -> bool:
    """True without a record; with one, only if the member has proved it."""
    return not r.is_forked or (r.inquiry is not None and member in r.inquiry.same)
