"""A member whose disk was rolled back finds a term that it has never been in.

It has forgotten terms and votes as well as entries. Until a majority made of other voters has told
it their terms, its refill term is `UNKNOWN_TERM`, and it takes part in nothing.

docs/design/log.md has the reasons.
"""

from typing import Final

from raft.core.messages import Message, PreVoteRequest, PreVoteResponse, term_question
from raft.core.replica import Replica, TermSurvey
from raft.core.types import NOBODY, UNKNOWN_TERM, InvariantBroken
from raft.interface import Term

TERM_MARGIN: Final = 10
"""A candidate that did not answer may be some terms ahead, and hold a forgotten vote."""

REJOIN_ADVICE: Final = (
    "put its newest files back; if they are lost and the other members have a quorum, remove it "
    "from the cluster, move its data directory aside and add it again"
)


def on_detected(r: Replica, evidence: str) -> None:
    """The log lacks entries that this member has acknowledged."""
    finding = f"{evidence}, so this member has lost data"
    if not r.options.repairs_rollback:
        raise InvariantBroken(f"{finding}: {REJOIN_ADVICE}")
    r.become_follower(r.term, NOBODY)
    r.refill_term = UNKNOWN_TERM
    r.won = frozenset()
    r.out.rollback = finding
    r.out.messages, r.out.after_persist = [], []
    begin_survey(r)


def begin_survey(r: Replica) -> None:
    """Ask for the others' terms from the next tick on."""
    r.survey = TermSurvey(r.random.getrandbits(63) + 1, r.membership.voters, r.log.applied)
    r.survey.asked.update(r.membership.members)


def on_tick(r: Replica, survey: TermSurvey) -> None:
    """Ask all known members, since even a learner may know of newer voters."""
    if r.heartbeat_elapsed == 0:
        for member in sorted((survey.asked | survey.voters) - {r.id}):
            question = term_question(r.id, member, survey.nonce)
            question.conceded = r.has_conceded
            r.send_after_persist(question)
    r.heartbeat_elapsed = (r.heartbeat_elapsed + 1) % r.options.heartbeat_ticks


def on_question(r: Replica, m: PreVoteRequest) -> None:
    """Answer with term and voters, if these are as reliable as a candidate's.

    The winner of all ballots lists only itself: it is part of every quorum.
    """
    if not (r.awaits_refill or r.log.installing or r.has_unapplied_change()):
        answer = PreVoteResponse(r.id, m.sender, r.term, granted=False, nonce=m.nonce)
        answer.voters, answer.commit = tuple(sorted(r.deciders.voters)), r.log.commit
        r.send(answer)


def on_message(r: Replica, survey: TermSurvey, m: Message) -> None:
    """Count an answer, and begin the refill once there are enough. Ignore all other messages."""
    survey.asked.add(m.sender)
    if not isinstance(m, PreVoteResponse) or not is_fresh(survey, m):
        return
    survey.answered.add(m.sender)
    survey.term = max(survey.term, m.term)
    if m.voters and m.commit >= survey.voters_index:
        survey.voters, survey.voters_index = frozenset(m.voters), m.commit
    if has_majority(survey):
        r.survey = None
        r.refill_term = Term(max(r.term, survey.term) + TERM_MARGIN)
        r.become_follower(r.refill_term, NOBODY)


def is_fresh(survey: TermSurvey, m: PreVoteResponse) -> bool:
    """Does it answer this survey?"""
    return not m.granted and m.nonce == survey.nonce


def has_majority(survey: TermSurvey) -> bool:
    """Has a majority of all voters answered? The member that asks is never part of it."""
    return 2 * len(survey.answered & survey.voters) > len(survey.voters)
