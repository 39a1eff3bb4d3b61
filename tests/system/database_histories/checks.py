"""What must hold after each step. Raises `Violation`.

Checks use what clients saw, the front ends' files, and the model. They read PostgreSQL's tables
only to learn which server holds a write. Each fault in `planted.py` must fail its own check.

- `timeline`: no front end acknowledges a write on a timeline older than one it has written on.
- `two sides`, `unconfirmed`: with a synchronous standby, nothing is acknowledged that the standby
  lacks.
- `lost`: every acknowledged write is there at its revision, unless an asynchronous failover or a
  restore dropped it.
- `two contents`, `goes back`: no revision is used for two different states; no write, linearizable
  read or ready front end shows an older revision.
- `refuses`, `advice`, `stays up`: on an empty database, another log or an older timeline, a front
  end serves nothing linearizable and keeps running; the error for a refused timeline names the flag
  that accepts it.
- `last copy`: keys that the database has lost are still in the directory of each front end that
  served them.
- `restore`: no front end writes to an empty database by mistake, or makes `pg_restore` fail.
- `harmless`: restarts, and a lossless failover that the writer survives, raise no revision and set
  no cache aside.
- `readiness`, `resumes`: within 20 s, `/readyz` answers 200 exactly if writes and reads work;
  service resumes after each fault.
- `connections`: each front-end process has at most eight backends, of which at most four wait.

In these cases a front end cannot know what the others have seen, so its revisions are compared only
with its own:

- it has never seen the new timeline, and reaches only the old primary;
- it has not yet noticed a promotion, and the asynchronous old primary keeps running;
- it starts on a restored disk with an empty or older cache, before any front end that knows more
  has served.
"""

import time
from contextlib import suppress

import grpc

from tests.support.logs import require_no_traceback
from tests.support.waiting import WaitTimeout, wait_until
from tests.system.database_histories.databases import keys_in, query
from tests.system.database_histories.front_ends import FrontEnd
from tests.system.database_histories.model import (
    FIRST_LOG,
    Call,
    Expect,
    Outage,
    Request,
    Route,
    Violation,
)
from tests.system.database_histories.routes import NAME
from tests.system.database_histories.site import Revisions, Site

RESUME_SECONDS = 45.0
AGREE_SECONDS = 20.0
START_SECONDS = 20.0
OBSERVE_SECONDS = 4.0
"""Long enough for a front end to replace a dead writer, if it wrongly meant to."""

CONNECTIONS_MAX = 8
"""For each front-end process, including backends that it has abandoned."""
WAITING_MAX = 4
"""Of those, the backends that wait for a standby or a lock: one for each thread."""
BACKENDS = f"""
select count(*) filter (where wait_event = 'SyncRep' or wait_event_type = 'Lock'), count(*)
from pg_stat_activity where usename = '{NAME}'
"""
COPIES_MAX = 3
RAISED = 1_000_000
"""No history has this many writes, and every jump is larger."""


def note_action(site: Site) -> None:
    """Tell the model what front ends may learn now that the step's action has ended."""
    model, effects = site.model, site.effects
    effects.acted_at = time.monotonic()
    for name in model.wanted:
        known = model.front_ends[name]
        if model.outage is Outage.MISROUTED:
            model.old.timeline.note_in(known.reached)
            known.astray |= model.expect(name) is Expect.EITHER
            continue
        model.timeline.note_in(known.reached)
        if model.expect(name) is Expect.REFUSES:
            continue
        known.astray |= model.log != FIRST_LOG
        if model.silent_restore and not model.knows_of_restore(name):
            effects.unnoticeable, model.silent_restore = True, None


# -- while clients run


def settle(site: Site) -> None:
    """Wait until front ends serve if they can, and give the others time to do wrong."""
    others = [one for one in site.wanted if site.model.expect(one.name) is not Expect.SERVES]
    # One that refused an empty database starts again only after another has begun the log.
    for one in sorted(site.wanted, key=lambda one: one.may_exit):
        if one not in others:
            _resumes(site, one)
    for one in others:
        with suppress(WaitTimeout):  # a start may wait for the database
            wait_until(lambda one=one: _has_started(one), START_SECONDS, every=0.2)
    if others:
        time.sleep(OBSERVE_SECONDS)
    since = time.monotonic() - OBSERVE_SECONDS / 2
    for one in others:
        _require_running(one)
        _readiness_agrees(one, since)


def _has_started(one: FrontEnd) -> bool:
    with suppress(grpc.RpcError):
        one.list_keys(serializable=True)
        return True
    return not one.node.running


def _require_running(one: FrontEnd) -> None:
    if not one.node.running and not one.may_exit:
        raise Violation("stays up", f"{one.name} has exited:\n{one.node.tail()}")


def _resumes(site: Site, one: FrontEnd) -> None:
    def has_written() -> Call | None:
        _require_running(one)
        if not one.node.running:
            site.start(one.name)  # as systemd would
        put = one.latest(Request.PUT, site.effects.acted_at)
        return put if put and put.revision and put.key in keys_in(site.databases.primary) else None

    def late() -> Violation:
        return Violation("resumes", _describe(one, site.effects.acted_at))

    put = wait_until(has_written, RESUME_SECONDS, late, every=0.1)
    one.may_exit = False
    _readiness_agrees(one, put.begin, {True})


def _readiness_agrees(one: FrontEnd, since: float, allowed=frozenset({True, False})) -> None:
    def agrees() -> bool:
        put, read, probe = calls = [one.latest(request, since) for request in Request]
        if None in calls:
            return False
        ready = bool(probe.revision)
        return ready in allowed and ready == bool(put.revision and read.revision)

    wait_until(agrees, AGREE_SECONDS, lambda: Violation("readiness", _describe(one, since)))


def _describe(one: FrontEnd, since: float) -> str:
    calls = filter(None, (one.latest(request, since) for request in Request))
    results = "".join(f"\n  {call.request}: {call.error.strip() or 'ok'}" for call in calls)
    return f"the last calls at {one.name}:{results}\n{one.node.tail()}"


# -- once clients are paused


def check(site: Site) -> None:
    """Judge the calls of the step, and update the model with what front ends have shown."""
    in_primary = keys_in(site.databases.primary) if site.databases.primary.running else None
    calls = [call for one in site.front_ends.values() for call in one.calls if call.revision]
    calls.sort(key=lambda call: call.begin)
    puts = [call for call in calls if call.request is Request.PUT]
    expected = {name: site.model.expect(name) for name in site.model.wanted}
    _locate(site, puts, in_primary or frozenset())
    _timelines(site, puts)
    if in_primary is not None:
        _last_copies(site, in_primary)
    _refusals(site, calls, expected)
    _empty_database(site)
    before = site.revisions.highest
    _revisions(site, calls)
    _harmless(site, before)
    _note_promises(site, puts)
    _connections(site)
    for one in site.front_ends.values():
        require_no_traceback(one.node.log)


def _locate(site: Site, puts: list[Call], in_primary: frozenset[bytes]) -> None:
    old = site.model.old
    in_old = keys_in(site.databases.old) if old and old.running else frozenset()
    for put in puts:
        if put.key in in_old and put.key not in in_primary:
            put.timeline = old.timeline
            if old.synchronous:
                raise Violation("two sides", f"only the old primary holds {put}")
        elif put.key in in_primary and put.begin > site.effects.acted_at:
            put.timeline = site.model.timeline


def _timelines(site: Site, puts: list[Call]) -> None:
    for put in puts:
        known = site.model.front_ends[put.front_end]
        if put.timeline and put.begin > site.effects.wiped_at.get(put.front_end, 0.0):
            if put.timeline.is_before(known.seen):
                raise Violation("timeline", f"{put} after it had written on {known.seen}")
            put.timeline.note_in(known.seen)


def _last_copies(site: Site, in_primary: frozenset[bytes]) -> None:
    for name, one in site.front_ends.items():
        known = site.model.front_ends[name]
        if (lost := known.keys - in_primary) and (gone := lost - one.stored_keys()):
            raise Violation("last copy", f"{name} has deleted {len(gone)} keys, as {min(gone)}")
        copies = tuple(path.name for path in one.copies())
        if len(copies) > COPIES_MAX or not set(known.copies[:1]) <= set(copies):
            raise Violation("last copy", f"{name} had {known.copies}, and has {copies}")
        if site.effects.harmless and copies != known.copies:
            raise Violation("harmless", f"{name} has set its cache aside:\n{one.node.tail()}")
        known.copies = copies


def _refusals(site: Site, calls: list[Call], expected: dict[str, Expect]) -> None:
    effects = site.effects
    for call in calls:
        refuses = expected.get(call.front_end) is Expect.REFUSES
        if refuses and (call.front_end in effects.refusing or call.begin > effects.acted_at):
            away = site.model.outage is Outage.STANDBY_AWAY
            raise Violation("unconfirmed" if away else "refuses", f"{call} succeeded")


def _empty_database(site: Site) -> None:
    schemas = "select 1 from pg_namespace where nspname = 'kvshim'"
    if site.model.log is None and query(site.databases.primary, schemas):
        raise Violation("restore", "a front end has written to the empty database")


def _revisions(site: Site, calls: list[Call]) -> None:
    model, effects = site.model, site.effects
    for name, known in model.front_ends.items():
        since = effects.wiped_at.get(name, 0.0)
        own = [call for call in calls if call.front_end == name and call.begin > since]
        # After a 200, a front end may leave the old primary before the serializable read.
        subjects = [call for call in own if call.request is not Request.PROBE]
        _never_back(own, subjects, known.highest)
        known.highest = _highest(own, known.highest)
    shared = [call for call in calls if not _is_astray(site, call)]
    if effects.unnoticeable:
        site.revisions = Revisions()
        shared = [call for call in shared if call.begin > effects.acted_at]
    for call in shared:
        other = site.revisions.contents.setdefault(call.revision, call)
        if other.key != call.key:
            raise Violation("two contents", f"{other} and {call}")
    subjects = [call for call in shared if not effects.split or _has_moved(site, call)]
    _never_back(shared, subjects, site.revisions.highest)
    site.revisions.highest = _highest(shared, site.revisions.highest)


def _is_astray(site: Site, call: Call) -> bool:
    return call.front_end in site.effects.astray or site.model.front_ends[call.front_end].astray


def _has_moved(site: Site, call: Call) -> bool:
    """Had its front end written on the new primary before this call?"""
    puts = site.front_ends[call.front_end].calls
    return any(put.timeline == site.model.timeline and put.end < call.begin for put in puts)


def _never_back(calls: list[Call], subjects: list[Call], earlier: Call | None) -> None:
    for call in subjects:
        known = _highest([other for other in calls if other.end < call.begin], earlier)
        if known and call.revision < known.revision + (call.request is Request.PUT):
            raise Violation("goes back", f"{call} after {known}")


def _highest(calls: list[Call], earlier: Call | None) -> Call | None:
    return max(filter(None, [earlier, *calls]), key=lambda call: call.revision, default=None)


def _harmless(site: Site, before: Call | None) -> None:
    now = site.revisions.highest
    if site.effects.harmless and before and now.revision > before.revision + RAISED:
        raise Violation("harmless", f"the revision was raised from {before} to {now}")


def _note_promises(site: Site, puts: list[Call]) -> None:
    model = site.model
    for put in puts:
        site.acknowledged[put.key] = put
        doubtful = site.effects.lossy or _is_astray(site, put)
        if model.log == FIRST_LOG and (put.timeline == model.timeline or not doubtful):
            model.promised.add(put.key)
        if put.timeline and put.begin > site.effects.acted_at:
            known = model.front_ends[put.front_end]
            known.log, known.keys = model.log, known.keys | {put.key}


def _connections(site: Site) -> None:
    """A process that has ended leaves backends only while commits hang."""
    model, databases = site.model, site.databases
    starts = sum(one.starts for one in site.front_ends.values())
    hangs = model.outage or (model.old and model.old.synchronous)
    processes = starts - site.ended_when_healthy
    if not hangs:
        site.ended_when_healthy = starts - len(model.wanted)
    for server in (databases.primary, databases.old):
        if server is None or not server.running:
            continue
        [(waiting, connected)] = query(server, BACKENDS)
        pooled = model.route is Route.PGBOUNCER
        if waiting > WAITING_MAX * processes or (
            connected > CONNECTIONS_MAX * processes and not pooled
        ):
            found = f"{connected} backends, of which {waiting} wait"
            raise Violation("connections", f"{processes} front-end processes have {found}")


def check_contents(site: Site) -> None:
    """Each front end that serves lists every promised write at its revision."""
    model = site.model
    for one in site.wanted:
        if model.expect(one.name) is not Expect.SERVES:
            continue
        known, listed = model.front_ends[one.name], one.list_keys()
        known.keys = frozenset(listed)
        for key in model.promised:
            if listed.get(key) != site.acknowledged[key].revision:
                raise Violation("lost", f"{one.name} lacks {site.acknowledged[key]}")
        if model.log == FIRST_LOG:
            known.astray, known.served_step, model.silent_restore = False, model.step, None
