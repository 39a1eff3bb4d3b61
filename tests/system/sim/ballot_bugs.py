"""Planted bugs: each removes one rule for ballots from the Raft core."""

from collections.abc import Callable
from dataclasses import replace
from unittest.mock import patch

from kvshim.cluster.tie_breaker import ballots
from kvshim.store.apply.machine import ApplyMachine
from raft.core import (
    NOBODY,
    ChangeKind,
    ConfChange,
    HardState,
    Membership,
    Node,
    election,
    forwarding,
    membership,
    read_index,
    replication,
    rollback,
)
from raft.core.replica import Replica
from tests.raft.core import legal_states
from tests.support.planted import Patch, wrap


def _alone_if(condition: Callable[[Replica], object]) -> property:
    return property(lambda r: Membership.of([r.id]) if condition(r) else r.membership)


def _decide_in(target: object, name: str, *, alone: bool) -> list[Patch]:
    def wrong(right, *arguments):
        with patch.object(Replica, "deciders", _alone_if(lambda r: alone and r.membership.ballots)):
            return right(*arguments)

    return wrap(target, name, wrong)


def _result_of(kind: ChangeKind, result: Callable[[Membership, int], Membership]) -> list[Patch]:
    def after(right, now, change):
        return result(now, change.member) if change.kind is kind else right(now, change)

    return wrap(Membership, "after", after)


def _no_closing_if(condition: Callable[[Replica, ConfChange], object]) -> list[Patch]:
    def closing_before(right, r, change):
        return None if condition(r, change) else right(r, change)

    return wrap(forwarding, "closing_before", closing_before)


def two_winners() -> list[Patch]:
    async def claim(*_):
        return ballots.BallotState.CLAIMED

    return [(ballots, "claim", claim)]


def any_ballot() -> list[Patch]:
    return [(Replica, "deciders", _alone_if(lambda r: r.won & set(r.membership.ballots)))]


def win_outlives_its_ballot() -> list[Patch]:
    return [(Replica, "deciders", _alone_if(lambda r: r.won and r.won >= {*r.membership.ballots}))]


def swap_at_once() -> list[Patch]:
    return _result_of(ChangeKind.OPEN_BALLOT, lambda now, new: replace(now, ballots=(new,)))


def open_with_promotion() -> list[Patch]:
    return _result_of(ChangeKind.PROMOTE, lambda now, _: Membership.of(now.members, ballots=[7]))


def open_with_three() -> list[Patch]:
    return _result_of(
        ChangeKind.OPEN_BALLOT, lambda now, new: replace(now, ballots=(*now.ballots, new))
    )


def grow_while_open() -> list[Patch]:
    return _no_closing_if(lambda r, change: not change.leaving)


def shrink_without_win() -> list[Patch]:
    return _no_closing_if(lambda r, change: change.leaving)


def winner_leaves() -> list[Patch]:
    return [*_no_closing_if(lambda r, _: r.won), (ConfChange, "leaving", NOBODY)]


def ballots_outlive_the_pair() -> list[Patch]:
    return _result_of(
        ChangeKind.DEMOTE, lambda now, old: Membership.of(now.voters - {old}, [old], now.ballots)
    )


def learner_closes_ballots() -> list[Patch]:
    return _result_of(ChangeKind.ADD_LEARNER, lambda now, new: Membership.of(now.voters, [new]))


def damaged_runs() -> list[Patch]:
    """The table of legal states has the mistake too, so that the run continues to the harm."""
    wrong = {("awaits_refill", "-", each) for each in ("pre-vote", "campaign", "lead")}
    return [
        (Replica, "promotable", property(lambda r: r.id in r.membership.voters)),
        (legal_states, "LEGAL", legal_states.LEGAL | wrong),
    ]


def read_alone() -> list[Patch]:
    return _decide_in(read_index, "confirmed_round", alone=True)


def commit_alone() -> list[Patch]:
    return _decide_in(replication, "advance_commit", alone=True)


def elect_alone() -> list[Patch]:
    return _decide_in(election, "_outcome", alone=True)


def campaign_unapplied() -> list[Patch]:
    return [(Replica, "has_unapplied_change", lambda r: False)]


def commit_unsaved() -> list[Patch]:
    return [
        (Replica, "hard_state", property(lambda r: HardState(r.term, r.vote, r.log.applied))),
        (Replica, "differs_from", lambda r, on_disk: r.hard_state != on_disk),
    ]


def snapshot_drops_ballots() -> list[Patch]:
    def install(right, r, m):
        right(r, m)
        r.membership = replace(r.membership, ballots=())

    return wrap(replication, "on_install_snapshot", install)


def store_snapshot_drops_ballots() -> list[Patch]:
    def copy(right, *arguments):
        meta = right(*arguments)
        return replace(meta, membership=replace(meta.membership, ballots=()))

    return wrap(ApplyMachine, "copy", copy)


def elections_ignore_wins() -> list[Patch]:
    return _decide_in(election, "_outcome", alone=False)


def commits_ignore_wins() -> list[Patch]:
    return _decide_in(replication, "advance_commit", alone=False)


def reads_ignore_wins() -> list[Patch]:
    return _decide_in(read_index, "confirmed_round", alone=False)


def winner_steps_down() -> list[Patch]:
    return _decide_in(election, "check_quorum", alone=False)


def win_waits_for_the_next_event() -> list[Patch]:
    return [(Node, "report_won", lambda node, won: setattr(node._replica, "won", won))]


def win_cannot_be_withdrawn() -> list[Patch]:
    return wrap(Node, "report_won", lambda right, node, won: right(node, node._replica.won | won))


def winner_closes_first() -> list[Patch]:
    return _decide_in(forwarding, "closing_before", alone=False)


def close_without_partner() -> list[Patch]:
    return [(membership, "_refuse_without_partner", lambda r: None)]


def stuck_leader_stays() -> list[Patch]:
    return [(election, "check_progress", lambda r: None)]


def rollback_keeps_wins() -> list[Patch]:
    def on_detected(right, r, evidence):
        won = r.won
        right(r, evidence)
        r.won = won

    return wrap(rollback, "on_detected", on_detected)


def survey_ignores_wins() -> list[Patch]:
    return _decide_in(rollback, "on_question", alone=False)


def survey_needs_no_win() -> list[Patch]:
    return _decide_in(rollback, "on_question", alone=True)


def survey_needs_a_newer_commit() -> list[Patch]:
    def on_message(right, r, survey, m):
        is_old = getattr(m, "voters", ()) and m.commit == survey.voters_index
        right(r, survey, replace(m, voters=()) if is_old else m)

    return wrap(rollback, "on_message", on_message)
