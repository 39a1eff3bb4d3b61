"""Faults of the two name servers."""

import time
from functools import partial

from tests.system.weeks import judge, network
from tests.system.weeks.model import NOBODY, Effect
from tests.system.weeks.setups import Variant
from tests.system.weeks.steps.links import require_all_connected
from tests.system.weeks.steps.step import DESTINATION, LINK, step
from tests.system.weeks.verdicts import Broken

CUT_SECONDS = 6
"""Also long enough for the members to record each other's addresses."""

KEEP_PROCESSES = (
    *("partition", "switch-off", "one-way", "thin-link", "small-packets", "pause", "slow-disk"),
    *("move-leader", "compaction", "scrub", "database-restart", "database-crash", "database-down"),
)
"""A front end does not start without DNS."""

KEEP_DATA = (*KEEP_PROCESSES, "kill", "stop", "power-cut", "blackout", "full-backup")

of_dns = partial(step, only_with=(Variant.DNS,))


@of_dns(Effect.WARNS, DESTINATION, hits=NOBODY, beside=KEEP_PROCESSES, weight=2)
def dns_down(site, machine):
    """As when a router dies: all connections break too. Then all members restart."""
    if not _is_undisturbed(site):
        return
    require_all_connected(site)
    with network.silent(*network.name_servers):
        with network.dropping(network.EVERYTHING):
            time.sleep(CUT_SECONDS)
        require_all_connected(site)
        if Variant.POSTGRES not in site.variants:
            for member in site.members:
                member.stop()
            for member in site.members:
                member.start()
            require_all_connected(site)
            _require_blame(site, machine)
        yield


@of_dns(Effect.WARNS, DESTINATION, hits=NOBODY, beside=(*KEEP_DATA, "join"))
def dns_slow(site, machine):
    """The first name server is off, so each lookup takes 5 s."""
    if not _is_undisturbed(site):
        return
    file = site.inbox.notify_file
    urls = file.read_text()
    with network.silent(network.name_servers[0]):
        file.write_text(urls.replace(network.OWN_HOST, network.service_host()))
        judge.require_exit_code(site, machine, "kvshim notify test", 0)
        file.write_text(urls)
        if Variant.BUCKET in site.variants:
            judge.require_exit_code(site, machine, "kvshim backup now", 0)
        yield


@of_dns(Effect.IMPAIRS, LINK, beside=KEEP_DATA, members_min=2, not_with=(Variant.POSTGRES,))
def dns_stale(site, machine):
    """As a pod restarts: its name keeps the old address. One that listens at its name must wait."""
    if not _is_undisturbed(site) or machine.link.peer_address in machine.peer_flags:
        return
    require_all_connected(site)
    machine.stop()
    machine.link.change_address()
    machine.start()
    if "0.0.0.0" in machine.peer_flags:
        require_all_connected(site)
        _require_blame(site, machine)
    yield
    machine.link.update_record()


def _is_undisturbed(site):
    model = site.model
    is_changing = model.harms or model.exceeded or model.joining or model.leaving
    return len(model.conditions) == 1 and not is_changing


def _require_blame(site, machine):
    def objection():
        status = machine.status()
        if not status:
            return f"{machine.name} does not answer"
        said, members = str(judge.problems(status)), status["members"]
        is_named = all(network.DOMAIN in str(each["peer_urls"]) for each in members)
        if len(members) == 1 or not is_named:  # as after a restore
            return ""
        return "" if "peer-dns" in said and "firewall" not in said else f"DNS is not blamed: {said}"

    site.patience.require(Broken.STATUS, judge.STATUS_SECONDS, objection, 2)
