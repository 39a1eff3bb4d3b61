"""Explores every order of the requests of the production `issue` and of two voters' `claim`.

A voter may start over at any step. Any request may get no reply; such a write may then land at any
later time, any number of times, or never.
"""

from collections import deque
from collections.abc import Iterator
from enum import Flag, auto
from functools import cache
from typing import Any, NamedTuple

from kvshim.cluster.tie_breaker import ballots
from tests.system.sim.destination import FAILED, FILES, Request, resume

ISSUER, VOTERS = 0, (1, 2)


class Fault(Flag):
    NONE = 0
    DELETES = auto()
    IGNORES_CONDITIONS = auto()
    STALE_READS = auto()
    """A read may see the folder as it was issued."""
    UNMOUNTS = auto()
    """A request may reach the empty mount point."""
    ROLLS_BACK = auto()


class State(NamedTuple):
    files: frozenset[tuple[str, bytes]] = frozenset()
    replies: tuple[tuple[object, ...], ...] = ((), (), ())
    """For the issuer and each voter, since it started over. They determine its next step."""
    late: frozenset[Request] = frozenset()
    winners: frozenset[int] = frozenset()
    issued: frozenset[tuple[str, bytes]] | None = None
    """The files when `issue` succeeded."""

    def having(self, who: int, replies: tuple[object, ...]) -> State:
        return self._replace(replies=(*self.replies[:who], replies, *self.replies[who + 1 :]))


def on_mount_point(request: Request) -> object:
    """What `BallotFiles` promises for a missing folder."""
    return None if request.verb == "read" else FAILED


def explore(faults: Fault, *, allows_tie: bool = True) -> None:
    """Raises `AssertionError` with the shortest way to two winners, or to a tie."""
    _next_step.cache_clear()
    ways: dict[State, tuple[object, ...]] = {State(): ()}
    queue = deque(ways)
    while queue:
        state = queue.popleft()
        for move, after in _moves(state, faults):
            if after not in ways:
                way = ways[after] = (*ways[state], move)
                voided = sum(data == ballots.VOID for _, data in after.files)
                assert len(after.winners) < 2, f"two winners: {way}"
                assert allows_tie or voided < 2, f"tie: {way}"
                queue.append(after)
    assert {who for state in ways for who in state.winners} == set(VOTERS), "a voter cannot win"


@cache
def _next_step(who: int, replies: tuple[object, ...]) -> Any:
    steps = ballots.issue(FILES, VOTERS) if who == ISSUER else ballots.claim(FILES, who, 3 - who)
    step = resume(steps)
    for reply in replies:
        step = resume(steps, reply)
    steps.close()
    return step


def _moves(state: State, faults: Fault) -> Iterator[tuple[object, State]]:
    for who in (ISSUER,) if state.issued is None else VOTERS:
        request = _next_step(who, state.replies[who])
        for reply, after in _answers(state, request, faults):
            replies = (*state.replies[who], reply)
            move, step = (who, *request, reply), _next_step(who, replies)
            if isinstance(step, Request):
                yield move, after.having(who, replies)
            elif step is ballots.BallotState.CLAIMED:
                yield move, after.having(who, ())._replace(winners=after.winners | {who})
            elif who != ISSUER:
                yield move, after.having(who, ())
            elif step is not FAILED:
                yield move, after.having(who, ())._replace(issued=after.files)
        if who != ISSUER:
            yield (who, "starts over"), state.having(who, ())
    for request in sorted(state.late):
        for _, after in _landings(state, request, faults):
            yield ("late", *request), after
    if state.issued is not None and Fault.DELETES in faults:
        for file in sorted(state.files):
            yield ("deleted", *file), state._replace(files=state.files - {file})
    if state.issued is not None and Fault.ROLLS_BACK in faults:
        yield "rolled back", state._replace(files=state.issued)


def _answers(state: State, request: Request, faults: Fault) -> Iterator[tuple[object, State]]:
    reads = request.verb == "read"
    yield from _landings(state, request, faults)
    yield FAILED, state if reads else state._replace(late=state.late | {request})
    if reads and Fault.STALE_READS in faults:
        yield request.land(dict(state.issued)), state
    if Fault.UNMOUNTS in faults:
        yield on_mount_point(request), state


def _landings(state: State, request: Request, faults: Fault) -> Iterator[tuple[object, State]]:
    for ignores in {False, request.verb == "create" and Fault.IGNORES_CONDITIONS in faults}:
        folder = dict(state.files)
        reply = request.land(folder, ignores_conditions=ignores)
        yield reply, state._replace(files=frozenset(folder.items()))
