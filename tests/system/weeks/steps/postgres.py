"""What happens only to front ends, and to their database."""

import signal
from contextlib import suppress
from functools import partial

import grpc

from kvshim.admin.status_codes import StatusCode
from tests.system.weeks import alarms, judge, membership
from tests.system.weeks.client import Client
from tests.system.weeks.machine import COPY
from tests.system.weeks.model import EVERYONE, NOBODY, Effect, Harm
from tests.system.weeks.network import dropping
from tests.system.weeks.setups import Variant
from tests.system.weeks.steps import copies
from tests.system.weeks.steps.step import FILES, LINK, step
from tests.system.weeks.verdicts import Broken

DATABASE = "database"
CRASH = signal.SIGQUIT
own_step = partial(step, only_with=(Variant.POSTGRES,))
brief = own_step(Effect.WARNS, needs=(DATABASE,), hits=NOBODY, lasts=False, seconds=0)
lasting = own_step(Effect.ISOLATES, DATABASE, hits=EVERYONE, weight=0.7)


@brief
def database_restart(site, _):
    site.database.server.stop()
    site.database.start()
    yield


@brief
def database_crash(site, _):
    site.write_anywhere()
    site.database.server.stop(CRASH)
    site.database.start()
    yield


@lasting
def database_down(site, _):
    serving = _serving(site)
    site.database.server.stop()
    _check_outage(site, serving)
    yield
    site.database.start()


@lasting
def database_vanishes(site, _):
    """Its machine crashes, so no connection is closed or refused."""
    serving, port = _serving(site), site.database.link.port
    with dropping(f"iifname {port}", f"oifname {port}"):
        site.database.server.stop(CRASH)
        _check_outage(site, serving)
        yield
    site.database.start()


@own_step(Effect.WARNS, needs=(DATABASE,), hits=NOBODY, lasts=False, weight=0.5)
def database_truncated(site, _):
    """So many bytes go through the log that an absent front end needs a snapshot."""
    if site.leader not in site.model.healthy:
        return
    sql = partial(site.database.server.sql, database="kvshim")
    last = sql("select max(last_index) from kvshim.entries")

    def objection():
        with suppress(grpc.RpcError):
            for _ in range(16):
                site.clients[site.leader].etcd.delete(b"/" * (1 << 20))
        kept = int(sql(f"select count(*) from kvshim.entries where last_index <= {last}"))
        return f"the log keeps {kept} old rows" if kept else ""

    site.patience.require(Broken.UNHEALED, 60, objection, 2)
    yield


@own_step(Effect.WARNS, needs=FILES, lasts=False, members_min=2, weight=0.5)
def scale_down(site, machine):
    machine.stop()
    membership.retire(site, machine)
    yield


@own_step(Effect.WARNS, "past of {}", needs=(*FILES, LINK, DATABASE), lasts=False, weight=0.5)
def copy_serves(site, machine):
    """A copy of the machine, with the same name and an older cache, is one more front end."""
    if site.model.healthy != site.model.members:
        return
    copy = copies.copy_of(site, machine)
    copy.start()
    client = Client(COPY, site.connect(copy), site.ledger, site.distrusts)

    def objection():
        copy.supervise()
        try:
            client.list()
            client.create()
        except grpc.RpcError as error:
            return f"the copy does not serve: {error.details()}"
        return site.write_error(machine.name)

    site.patience.require(Broken.NO_WRITES, membership.CHANGE_SECONDS, objection)
    copy.stop()
    yield


def _serving(site):
    """The front ends that have started, and have no fault of their own."""
    model = site.model
    troubled = {condition.machine for condition in model.conditions} | model.harmed(Harm.STORE)
    return [m for m in site.named(model.members - troubled) if not site.write_error(m.name)]


def _check_outage(site, serving):
    """They keep serving their caches, and say what is wrong."""

    def objection():
        for machine in serving:
            if not site.has(machine.name, site.old_key, serializable=True):
                return f"{machine.name} does not serve its cache"
            status = machine.status()
            codes = [cause["code"] for cause in status.get("causes", ())]
            if StatusCode.DATABASE_AWAY not in codes or status["can_write"]:
                return f"status on {machine.name} does not report the outage: {codes}"
        return ""

    def unsent():
        codes = {finding.code for finding in alarms.told(site.inbox.messages, since)}
        return "" if StatusCode.DATABASE_AWAY in codes else f"no message names PostgreSQL: {codes}"

    if serving:
        since = len(site.inbox.messages)
        site.patience.require(Broken.STATUS, judge.STATUS_SECONDS, objection)
        site.patience.require(Broken.NO_MESSAGE, judge.MESSAGE_SECONDS, unsent)
