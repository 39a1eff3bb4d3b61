"""Chooses the server for all connections of a front end: the primary with the newest timeline.

Blocking methods for any thread. docs/design/front-ends.md has the reasons.
"""

import re
import threading
from collections.abc import Callable, Sequence
from typing import Final
from weakref import WeakKeyDictionary

from pglog.identity import REPLACED, Acceptance, SeenTimelines, ServerRun, WalTimeline
from pglog.probe import Address, Answer, Survey, ask
from pglog.session import ConnectionLost, DatabaseError, PostgresSession

PROBE_SECONDS: Final = 5.0
"""How long `Servers.probe_all` waits for a connection."""

_REFUSAL: Final = re.compile("password|pg_hba|does not exist|permission|certificate")
"""Connection errors that are not transient."""

LAST_EPOCH: Final = "select server, epoch from {s}.log"


class TwoPrimaries(ConnectionLost):
    """Two servers accept writes, and neither supersedes the other."""


class Servers:
    """The servers that an address names. `accept` is a `ServerRun.id` that may be superseded."""

    def __init__(
        self, parameters: dict[str, str], schema: str, seen: SeenTimelines, accept: str = ""
    ) -> None:
        self._parameters = parameters
        self._schema = schema
        self._seen = seen
        self._accept = accept
        self._lock = threading.RLock()
        self._sessions: WeakKeyDictionary[PostgresSession, ServerRun] = WeakKeyDictionary()
        self.refusals: tuple[str, ...] = ()
        """The errors of servers that run but refuse a connection, at the last `probe_all`."""
        self.lockout = ""
        """Why the last two `probe_all` reached no primary; empty once a connection is opened."""
        self._probe_failure = ""
        self._chosen: ServerRun | None = None
        self._shortcut: Address | None = None
        """The address of the chosen server, until a connection to it fails."""
        seen.on_change(self._leave_superseded)

    def connect(self, seconds: float) -> Answer:
        """Open a connection to the right server. Raises `ConnectionLost`."""
        if (address := self._shortcut) is not None:
            try:
                answer = ask(self._parameters, address, self._schema, seconds)
            except ConnectionLost:
                self._shortcut = None
                raise
            if self._shortcut is address and answer.is_writable and self._register(answer):
                return answer
            answer.session.close()
        answers, errors = Survey(self._parameters, self._schema, seconds).run(self._is_usable)
        chosen = None
        try:
            chosen = self._switch_to(self._choose(answers, errors))
        finally:
            for answer in answers:
                if answer is not chosen:
                    answer.session.close()
        return chosen

    def probe_all(self) -> None:
        """Ask all addresses, and close the connections to a server that must not be used."""
        answers, errors = Survey(self._parameters, self._schema, PROBE_SECONDS).run(lambda _: False)
        self.refusals = tuple(error for error in errors if _REFUSAL.search(error))
        failure = "" if any(answer.is_writable for answer in answers) else "; ".join(errors)
        self.lockout, self._probe_failure = self._probe_failure and failure, failure
        try:
            self._choose(answers, errors)
        except TwoPrimaries:
            self._leave(lambda _: True)
        except ConnectionLost:
            pass  # the open connections show whether their server works
        finally:
            for answer in answers:
                answer.session.close()

    def _is_usable(self, answer: Answer) -> bool:
        return answer.is_writable and not self._seen.is_superseded(answer.server.timeline)

    def _choose(self, answers: Sequence[Answer], errors: Sequence[str]) -> Answer:
        """Remember the timelines of all answers, and pick one. Raises `ConnectionLost`."""
        for answer in answers:
            is_older = self._seen.is_superseded(answer.server.timeline)
            if answer.server.id == self._accept and (is_older or self._why_abandoned(answer)):
                self._accept = ""
                self._seen.accept(Acceptance(answer.server.timeline, answer.now))
        reasons = list(map(self._why_abandoned, answers))
        answers = [answer for answer, reason in zip(answers, reasons, strict=True) if not reason]
        errors = [*filter(None, reasons), *errors]
        for answer in answers:
            self._seen.see(answer.server.timeline)
        # A server that came back empty does not replace one that has the log.
        candidates = [answer for answer in answers if answer.has_tables] or answers
        usable = list(filter(self._is_usable, candidates))
        system = self._seen.in_use
        usable = [each for each in usable if each.server.timeline.system == system] or usable
        if not usable:
            if empty := next(filter(self._is_usable, answers), None):
                raise ConnectionLost(
                    f"{empty.session.name} has no log in schema {self._schema}, and"
                    f" {candidates[0].session.name}, which has one, is a standby or a former"
                    " primary. Restore the database on the empty server, or stop that server"
                    " before you switch to the other"
                )
            raise ConnectionLost(self._why_none(candidates, errors))
        first = usable[0]
        if other := next((each for each in usable if each.server != first.server), None):
            names = " and ".join(sorted((first.session.name, other.session.name)))
            raise TwoPrimaries(
                f"{names} both accept writes, and neither has a newer timeline than the other:"
                " stop the one that is not the primary"
            )
        return first

    def _why_abandoned(self, answer: Answer) -> str:
        """Return the reason if this may be a server that an operator has abandoned."""
        acceptance, name = self._seen.acceptance, answer.session.name
        if answer.server == self._chosen or not acceptance.passes_over(answer.server.timeline):
            return ""
        try:
            rows = answer.session.run(LAST_EPOCH) if answer.has_tables else []
        except DatabaseError as error:
            return f"{name}: {error}"
        if not rows or not acceptance.abandoned(
            WalTimeline.parse(str(rows[0][0])), int(rows[0][1] or 0)
        ):
            return ""
        return (
            f"{name} contains the writes that were discarded when an older server was accepted."
            " Bring that older server back, or, to return to this one, restart with"
            f" --datastore-accept-server={answer.server.id}"
        )

    def _why_none(self, answers: Sequence[Answer], errors: Sequence[str]) -> str:
        if old := next((answer for answer in answers if answer.is_writable), None):
            timeline = old.server.timeline
            newest = self._seen.highest.get(timeline.system)
            accept = f"restart with --datastore-accept-server={old.server.id}"
            if newest == REPLACED:
                return (
                    f"{old.session.name} is the PostgreSQL server that this cluster used before it"
                    " moved to a new one. Bring the new server back, or, to discard the new"
                    f" server's writes, {accept}"
                )
            return (
                f"{old.session.name} is on timeline {timeline.number}, but this front end has seen"
                f" timeline {newest}, so the server is a former primary or an old backup. Bring"
                f" back the server with timeline {newest}, or, to discard that timeline's writes,"
                f" {accept}"
            )
        if answers:
            problems = "; ".join([f"{answers[0].session.name} is read-only", *errors[:1]])
            return f"no server accepts writes ({problems})"
        return errors[0] if errors else "the server is not responding"

    def _switch_to(self, answer: Answer) -> Answer:
        with self._lock:
            self._leave(lambda server: server != answer.server)
            self._chosen, self._shortcut, self._accept = answer.server, answer.address, ""
            if not self._register(answer):
                raise ConnectionLost("a server with a newer timeline was found")
        return answer

    def _register(self, answer: Answer) -> bool:
        """Keep track of a connection, if it leads to the chosen server."""
        with self._lock:
            if answer.server != self._chosen or not self._is_usable(answer):
                return False
            self._sessions[answer.session] = answer.server
            self.lockout = self._probe_failure = ""
            return True

    def _leave_superseded(self, _: WalTimeline) -> None:
        self._leave(lambda server: self._seen.is_superseded(server.timeline))

    def _leave(self, is_wrong: Callable[[ServerRun], bool]) -> None:
        with self._lock:
            if self._chosen is not None and is_wrong(self._chosen):
                self._shortcut = None
            for session, server in list(self._sessions.items()):
                if is_wrong(server):
                    session.interrupt()
