"""The steps of a history. Each acts on the site, and tells the model what it did.

A step is written as its name and arguments, such as `restore dump 0 cold`. Its `choices` are the
arguments that make sense in the model's present state.
"""

import itertools
import signal
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from tests.support.waiting import WaitTimeout, wait_until
from tests.system.database_histories.databases import STANDBY, query
from tests.system.database_histories.model import (
    FIRST_LOG,
    NAMES,
    Backup,
    Model,
    OldPrimary,
    Outage,
    Request,
    Route,
    Standby,
    Violation,
)
from tests.system.database_histories.routes import NAME
from tests.system.database_histories.site import EXISTING, Site

SETTINGS = {
    "client_min_messages": "error",
    "synchronous_commit": "off",
    "default_transaction_isolation": "serializable",
    "idle_session_timeout": "700ms",
    "idle_in_transaction_session_timeout": "100ms",
    "statement_timeout": "500ms",
    "lock_timeout": "1ms",
    "search_path": "nowhere",
    "client_encoding": "LATIN1",
    "standard_conforming_strings": "off",
    "bytea_output": "escape",
    "datestyle": "German",
    "timezone": "Pacific/Chatham",
    "extra_float_digits": "-15",
    "plan_cache_mode": "force_generic_plan",
}
RIGHTS = {
    "insert": ("insert on kvshim.entries", NAME),
    "select": ("select on kvshim.entries", NAME),
    "update": ("update on kvshim.log", NAME),
    "heartbeat": ("all on kvshim.front_ends", NAME),
    "schema": ("usage on schema kvshim", NAME),
    "message": ("execute on function pg_logical_emit_message(boolean, text, text)", "public"),
}
MEANWHILE = ("running", "running", "no-writer", "restart", "cold", "fresh")
"""What front ends do during a failover or a restore; see `_meanwhile`."""
RESTORES = ("dump", "dump-elsewhere", "disk", "pitr", "pitr-alone")

BACKUPS_MAX = 2
START_SECONDS = 3.0
"""About the time until a starting front end has looked at the database."""
SECTION_SECONDS = 0.7
"""Longer than a heartbeat, so running front ends see each stage of a restore."""
CANCEL_SECONDS = 3.0

Choices = Callable[[Model], Iterable[object]]


@dataclass(frozen=True, slots=True)
class Step:
    act: Callable[..., None]
    usual_weight: int
    choices: Choices
    weight_in_trouble: int = 0

    def weight(self, model: Model) -> int:
        return self.usual_weight if model.healthy else self.weight_in_trouble or self.usual_weight


def _when(condition: Callable[[Model], object], *arguments: Iterable[object]) -> Choices:
    combinations = [" ".join(map(str, each)) for each in itertools.product(*arguments)]
    return lambda model: combinations if condition(model) else ()


# -- front ends


def start(site: Site, *names: str) -> None:
    for name in names:
        if site.model.log != FIRST_LOG and site.model.front_ends[name].log is None:
            site.wipe(name, *site.front_ends[name].node.flags)  # it may or may not know a log
        site.start(name)


def stop(site: Site, name: str) -> None:
    site.effects.harmless = True
    site.stop(name)


def kill(site: Site, name: str) -> None:
    site.effects.harmless = True
    _kill_after_commit(site, name)


def _kill_after_commit(site: Site, name: str) -> None:
    """A crash costs the cache its last second, so the keys of earlier steps get time to commit."""
    one, keys = site.front_ends[name], site.model.front_ends[name].keys
    with suppress(WaitTimeout):  # the check of last copies judges what is missing
        wait_until(lambda: one.has_committed(keys), 5, every=0.2)
    site.kill(name)


def restart(site: Site, name: str) -> None:
    stop(site, name)
    start(site, name)


def replace(site: Site, name: str, state: str) -> None:
    site.effects.harmless = True
    site.wipe(name, *[EXISTING] * (state == "existing"))
    site.start(name)


def accept(site: Site) -> None:
    """Follow the advice of each front end that refuses the primary's timeline."""
    model = site.model
    for name in model.distrustful:
        front_end, known = site.front_ends[name], model.front_ends[name]
        flag = _advice(site, name)
        site.stop(name)
        front_end.node.flags = [flag] if flag else []
        known.seen[model.timeline.system] = model.timeline.number
        known.reached[model.timeline.system] = model.timeline.number
        site.start(name)


def _advice(site: Site, name: str) -> str | None:
    """Wait for the flag that a front end advises. None if it serves, and so needs none."""
    front_end, began = site.front_ends[name], time.monotonic()

    def has_decided() -> object:
        if not front_end.advised_flag() and not front_end.node.running:
            site.start(name)  # it has exited for an earlier reason
        put = front_end.latest(Request.PUT, began)
        return front_end.advised_flag() or (put and put.revision)

    wait_until(has_decided, 45, lambda: Violation("advice", front_end.node.tail()), every=0.2)
    return front_end.advised_flag()


@contextmanager
def _meanwhile(site: Site, how: str) -> Iterator[Callable[[], None]]:
    """Around a failover or a restore; yields what to call while the database is unusable.

    Front ends keep `running`, or lose their writer (`no-writer`), or one does a `restart` in the
    middle. Or all stop before and start afterwards, with (`cold`) or without (`fresh`) caches.
    """
    names = site.model.wanted
    if how == "no-writer":
        names = [one.name for one in site.wanted if not one.may_exit and one.writes()][:1]
    elif how in ("running", "restart"):
        names = []
    for name in names:
        if how == "cold":
            site.stop(name)
        else:
            _kill_after_commit(site, name)

    def in_the_middle() -> None:
        known = site.model.front_ends
        cached = [name for name in site.model.wanted if known[name].log == FIRST_LOG]
        if how == "restart" and cached:
            site.stop(cached[0])
            site.start(cached[0])
            site.front_ends[cached[0]].may_exit = True
            time.sleep(START_SECONDS)

    yield in_the_middle
    for name in names:
        if how == "fresh":
            site.wipe(name)
        site.start(name)


# -- failovers


def add_standby(site: Site, mode: str) -> None:
    site.effects.harmless = True
    site.databases.add_standby()
    site.model.standby = Standby(mode)
    if mode == Standby.SYNC:
        site.databases.primary.set_synchronous(STANDBY)


def lag(site: Site) -> None:
    site.databases.disconnect_standby()
    site.model.standby, site.model.replicated = Standby.LAGGING, frozenset(site.model.promised)


def promote(site: Site, old: str, how: str) -> None:
    """The `old` primary has a `crash`, does a clean `stop`, or is left to `run`."""
    model, databases = site.model, site.databases
    synchronous = model.standby is Standby.SYNC
    if model.standby is Standby.ASYNC:
        databases.primary.wait_replayed(databases.standby)
    if model.standby is Standby.LAGGING:
        site.lose_writes(model.replicated)
    elif not synchronous and old != "stop":
        site.lose_writes(frozenset(model.promised))
    site.effects.harmless = how == "running" and not site.effects.lossy
    site.effects.split = old == "run" and not synchronous
    with _meanwhile(site, how) as in_the_middle:
        if old != "run":
            databases.primary.stop(signal.SIGINT if old == "stop" else signal.SIGQUIT)
        in_the_middle()
        databases.promote()
        model.old = OldPrimary(model.timeline, synchronous, running=old == "run")
        model.standby = model.outage = None
        site.note_primary()


def old_returns(site: Site) -> None:
    site.effects.harmless = True
    site.databases.old.start()
    site.model.old.running = True


def fence(site: Site) -> None:
    site.effects.harmless = True
    site.databases.remove_old()
    site.model.old = None


def misroute(site: Site) -> None:
    """The proxy moves to the old primary. Without a proxy, the new primary goes down."""
    databases = site.databases
    if site.model.route is Route.HOSTS:
        databases.primary.stop()
    databases.route.lead_to(databases.old.port)
    databases.route.cut()
    site.model.outage = Outage.MISROUTED


def reroute(site: Site) -> None:
    databases = site.databases
    if not databases.primary.running:
        databases.primary.start()
    databases.route.lead_to(databases.primary.port)
    site.model.outage = None


def crash(site: Site) -> None:
    site.effects.harmless = True
    site.databases.primary.stop(signal.SIGQUIT)
    site.databases.primary.start()


def standby_away(site: Site) -> None:
    site.databases.standby.stop()
    site.model.outage = Outage.STANDBY_AWAY


def standby_back(site: Site) -> None:
    site.databases.standby.start()
    site.model.outage = None


def cancel_waits(site: Site) -> None:
    """Cancel each commit that waits for the standby, as a watchdog for long queries would."""
    until = time.monotonic() + CANCEL_SECONDS
    while time.monotonic() < until:
        waiting = "from pg_stat_activity where wait_event = 'SyncRep'"
        query(site.databases.primary, f"select pg_cancel_backend(pid) {waiting}")
        time.sleep(0.1)


def wait(_site: Site, seconds: str) -> None:
    time.sleep(float(seconds))


# -- backups


def back_up(site: Site) -> None:
    site.effects.harmless = True
    site.model.backups.append(Backup(site.model.step, frozenset(site.model.promised)))
    site.databases.back_up()


def empty(site: Site) -> None:
    site.lose_writes(frozenset())
    site.databases.empty()
    site.model.log = None


def restore(site: Site, method: str, number: str, how: str) -> None:
    model, databases = site.model, site.databases
    backup = model.backups[int(number)]
    site.lose_writes(backup.keys)
    for front_end in site.wanted:
        front_end.forget_advice()
    with _meanwhile(site, how) as in_the_middle:

        def pause(section: str) -> None:
            if section == "pre-data":
                in_the_middle()
            time.sleep(SECTION_SECONDS)

        if method != "dump":
            model.standby = model.old = None
        if method == "dump-elsewhere":
            databases.replace_by_new_server()
        if method.startswith("dump"):
            databases.restore_dump(int(number), pause)
        else:
            databases.lose_all()
            in_the_middle()
            if method == "disk":
                databases.restore_disk(int(number))
            else:
                databases.recover(int(number), shares_archive=method == "pitr")
        model.silent_restore = backup if method == "disk" else None
        site.note_primary()


# -- settings and rights


def configure(site: Site, name: str) -> None:
    """Give the role one hostile setting, or `all`, and let it reconnect."""
    site.effects.harmless = True
    primary = site.databases.primary
    for setting in SETTINGS if name == "all" else [name]:
        query(primary, f"alter role {NAME} set {setting} = '{SETTINGS[setting]}'")
    query(primary, f"select pg_terminate_backend(pid) from pg_stat_activity where usename='{NAME}'")


def revoke(site: Site, right: str) -> None:
    query(site.databases.primary, "revoke {} from {}".format(*RIGHTS[right]))
    site.model.outage = Outage.REVOKED


def grant(site: Site) -> None:
    for right in RIGHTS.values():
        query(site.databases.primary, "grant {} to {}".format(*right))
    site.model.outage = None


def _is(outage: Outage) -> Callable[[Model], bool]:
    return lambda model: model.outage is outage


def _promotions(model: Model) -> Iterable[object]:
    if model.outage is Outage.STANDBY_AWAY:
        return _when(bool, ["crash"], MEANWHILE)(model)
    return _when(lambda m: m.healthy and m.standby, ["crash", "stop", "run"], MEANWHILE)(model)


def _restores(model: Model) -> Iterable[object]:
    return _when(lambda m: not m.outage, RESTORES, range(len(model.backups)), MEANWHILE)(model)


def _replacements(model: Model) -> Iterable[object]:
    return _when(bool, NAMES, ["new", "existing"])(model)


STEPS = {
    "start": Step(start, 3, lambda m: [name for name in NAMES if name not in m.wanted]),
    "stop": Step(stop, 1, lambda m: m.wanted[1:]),
    "kill": Step(kill, 1, lambda m: m.wanted[:-1]),
    "restart": Step(restart, 1, lambda m: m.wanted, weight_in_trouble=5),
    "replace": Step(replace, 1, _replacements, weight_in_trouble=8),
    "accept": Step(accept, 12, _when(lambda m: m.distrustful and m.log and not m.outage)),
    "standby": Step(
        add_standby, 8, _when(lambda m: m.healthy and not m.standby, ["sync", "async"])
    ),
    "lag": Step(lag, 6, _when(lambda m: m.healthy and m.standby is Standby.ASYNC)),
    "promote": Step(promote, 12, _promotions),
    "old-returns": Step(old_returns, 10, _when(lambda m: m.old and not m.old.running)),
    "fence": Step(fence, 1, _when(lambda m: m.healthy and m.old)),
    "misroute": Step(misroute, 10, _when(lambda m: m.healthy and m.old and m.old.running)),
    "reroute": Step(reroute, 6, _when(_is(Outage.MISROUTED))),
    "crash": Step(crash, 1, _when(lambda m: m.healthy)),
    "standby-away": Step(
        standby_away, 10, _when(lambda m: m.healthy and m.standby is Standby.SYNC)
    ),
    "standby-back": Step(standby_back, 6, _when(_is(Outage.STANDBY_AWAY))),
    "cancel": Step(cancel_waits, 12, _when(_is(Outage.STANDBY_AWAY))),
    "wait": Step(wait, 2, _when(_is(Outage.STANDBY_AWAY), [30])),
    "backup": Step(back_up, 5, _when(lambda m: m.healthy and len(m.backups) < BACKUPS_MAX)),
    "empty": Step(empty, 5, _when(lambda m: m.healthy and m.backups)),
    "restore": Step(restore, 10, _restores),
    "set": Step(configure, 3, _when(lambda m: m.healthy, [*SETTINGS, *["all"] * len(SETTINGS)])),
    "revoke": Step(revoke, 2, _when(lambda m: m.healthy, RIGHTS)),
    "grant": Step(grant, 12, _when(_is(Outage.REVOKED))),
}

REPAIRS = {
    Outage.STANDBY_AWAY: "standby-back",
    Outage.REVOKED: "grant",
    Outage.MISROUTED: "reroute",
}


def repair(model: Model) -> str | None:
    """The next step towards a cluster that serves; None if it does."""
    if model.outage:
        return REPAIRS[model.outage]
    if model.log != FIRST_LOG:
        return "restore dump 0 running"
    if foreign := list(filter(model.is_foreign, model.wanted)):
        return f"replace {foreign[0]} existing"
    return "accept" if model.distrustful else None
