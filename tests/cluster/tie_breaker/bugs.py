"""Planted bugs: each removes one rule about when to claim, renew or delete a ballot."""

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker import claimant, renewal
from kvshim.cluster.tie_breaker.claimant import Claimant
from kvshim.cluster.tie_breaker.component import TieBreaker
from kvshim.cluster.tie_breaker.old_images import OldImages
from kvshim.cluster.tie_breaker.pair import PairView
from kvshim.cluster.tie_breaker.renewal import Renewal
from tests.support.planted import Patch, wrap

NEVER = 1e9


def _returns(target: object, name: str, result: object) -> list[Patch]:
    async def wrong(*_):
        return result

    return [(target, name, wrong)]


def _claim_reads(found: BallotState, instead: BallotState) -> list[Patch]:
    async def claim(right, *arguments):
        state = await right(*arguments)
        return instead if state is found else state

    return wrap(claimant, "claim", claim)


def all_claim_at_once() -> list[Patch]:
    return _returns(Claimant, "_delay", 0.0)


def all_wait_as_followers() -> list[Patch]:
    return _returns(Claimant, "_delay", claimant.FOLLOWER_SECONDS)


def all_wait_as_after_a_start() -> list[Patch]:
    return _returns(Claimant, "_delay", claimant.STARTED_SECONDS)


def newest_first() -> list[Patch]:
    right = PairView.ballots.fget
    return [(PairView, "ballots", property(lambda view: right(view)[::-1]))]


def continue_after_a_loss() -> list[Patch]:
    async def claim_all(self):
        for ballot in self._pair.ballots:
            await self._claim(ballot, self._pair.partner)
        return ""

    return [(Claimant, "_claim_all", claim_all)]


def no_obstacles() -> list[Patch]:
    return [(TieBreaker, "obstacle", lambda _: ""), (TieBreaker, "rival", lambda _: None)]


def stop_silently() -> list[Patch]:
    return _returns(Claimant, "on_partner_stops", None)


def wins_survive_a_restart() -> list[Patch]:
    saved: dict[int, frozenset[int]] = {}

    async def run(right, self):
        own = self._context.registry.own_id
        self._report_won(saved.get(own, frozenset()))
        try:
            await right(self)
        finally:
            saved[own] = self._won()

    return wrap(Claimant, "run", run)


def claim_only_once() -> list[Patch]:
    return [(claimant, "REPEAT_SECONDS", NEVER)]


def forget_a_loss() -> list[Patch]:
    return _claim_reads(BallotState.LOST, BallotState.MISSING)


def missing_is_lost() -> list[Patch]:
    return _claim_reads(BallotState.MISSING, BallotState.LOST)


def unanswered_claim_spends_nothing() -> list[Patch]:
    return [(Claimant, "has_tried", False)]


def check_only_once() -> list[Patch]:
    return wrap(PairView, "check", lambda right, view, _: right(view, NEVER))


def check_at_every_step() -> list[Patch]:
    return wrap(PairView, "check", lambda right, view, _: right(view, 0.0))


def never_renew() -> list[Patch]:
    async def open_first(right, self, partner):
        return not self._pair.ballots and await right(self, partner)

    return wrap(Renewal, "_open", open_first)


def close_before_opening() -> list[Patch]:
    def close_first(right, self, partner):
        ballots = self._pair.ballots
        return self._close(partner, ballots[0]) if ballots else right(self, partner)

    return wrap(Renewal, "_open", close_first)


def no_hourly_renewal() -> list[Patch]:
    return [(renewal, "BALLOT_SECONDS", NEVER)]


def renew_while_behind() -> list[Patch]:
    return _returns(Renewal, "_keeps_up", result=True)


def no_confirmation() -> list[Patch]:
    return _returns(Renewal, "_confirm", None)


def retry_the_tickets() -> list[Patch]:
    async def issue(right, *arguments):
        try:
            await right(*arguments)
        except KvshimError:
            await right(*arguments)

    return wrap(renewal, "issue", issue)


def reopen_at_once() -> list[Patch]:
    return [(renewal, "RESIZE_SECONDS", 0.0)]


def never_delete() -> list[Patch]:
    return _returns(Renewal, "_settle", None)


def delete_at_the_closing() -> list[Patch]:
    async def close(right, self, *arguments):
        is_closed = await right(self, *arguments)
        await self._settle(self._pair.ballots)
        return is_closed

    return wrap(Renewal, "_close", close)


def give_up_deleting() -> list[Patch]:
    return [(renewal, "CHECK_SECONDS", NEVER)]


def recovery_keeps_the_win() -> list[Patch]:
    async def only_refuse(self, _ballots):
        return self._checks.rival()

    return [(Claimant, "_settle_rivalry", only_refuse)]


def obstacle_stops_the_winner() -> list[Patch]:
    return _returns(Claimant, "_is_own", result=False)


def ignore_an_inherited_ballot() -> list[Patch]:
    return [(Claimant, "_has_inherited_ballot", lambda _: False)]


def keep_a_win_secret() -> list[Patch]:
    return _returns(OldImages, "announce_win", None)


def concede_to_any_winner() -> list[Patch]:
    return [(OldImages, "_changed_index", lambda images: len(images._pair.ballots))]


def old_image_deletes_ballots() -> list[Patch]:
    return _returns(Renewal, "_may_be_old_image", result=False)
