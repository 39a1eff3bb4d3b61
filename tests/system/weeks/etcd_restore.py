"""etcd's restore recipe on every member. The snapshot is new, so nothing may be lost."""

import subprocess
import sys
from math import inf

from tests.support.datastore import BUILD_DIR, ETCDCTL
from tests.support.terminal import steps_in
from tests.system.weeks import judge, membership
from tests.system.weeks.machine import EXISTING
from tests.system.weeks.site import say
from tests.system.weeks.verdicts import Broken, Violation

ETCDUTL = BUILD_DIR / "etcdutl"


def restore_cluster(site):
    """Restore, follow the advice, and add the other members again."""
    members = site.members
    _restore_all(site)
    first = _paste_on_all(site) if len(members) > 1 else members[0]
    site.model.members, site.listed_index = {first.name}, 0
    if site.by_flags:
        membership.set_peer_flags(site, first, [first])
    first.set_flags(EXISTING)
    first.start()
    site.patience.require(Broken.NO_WRITES, 90, lambda: site.write_error(first.name))
    site.clients[first.name].start()
    for machine in members:
        if machine is not first:
            machine.erase()
            membership.admit(site, machine)
    if site.has_backups:
        site.patience.require(Broken.BACKUPS, 90, lambda: first.run("kvshim backup now").refusal, 2)


def is_possible(site):
    """Is every member well and of this version, and do the backups have one history?"""
    if not (ETCDUTL.exists() and ETCDCTL.exists()):
        return False
    model = site.model
    is_special = model.retired or model.had_tie_breaker
    has_past = site.limits or site.distrusted or {"copy-boots-first", "wrong-clock"} & {*site.taken}
    is_current = all(machine.program == site.program for machine in site.members)
    return model.healthy == model.members and is_current and not (is_special or has_past)


def _restore_all(site):
    """The caches keep watching. The old backups are deleted, so that one history is left."""
    voter, snapshot = membership.other_voter(site), site.memory / "snapshot.db"
    for machine in site.members:
        site.clients[machine.name].stop_writing()
    cluster = site.clients[voter.name].etcd.status().header.cluster_id
    tls = site.logins.etcdctl_flags if site.logins else ()
    _run(ETCDCTL, *tls, f"--endpoints={voter.target}", "snapshot", "save", snapshot)
    for machine in site.members:
        machine.stop()
    for machine in site.members:
        new = machine.disk.root / "restored"
        _run(ETCDUTL, "snapshot", "restore", snapshot, f"--data-dir={new}")
        (new / "member").rename(machine.data / "member")
    if site.has_backups:
        prune = f"kvshim backup prune {site.destination.url} --cluster {cluster:x} --force"
        judge.require_exit_code(site, voter, prune, 0)


def _run(*command):
    subprocess.run(command, stdout=sys.stderr, check=True)  # stdout is for the week's result


def _paste_on_all(site):
    """Returns the one member on which its own advice has worked."""
    converted = [machine for machine in site.members if _converts(site, machine)]
    if len(converted) != 1:
        raise Violation(Broken.ADVICE, f"{len(converted)} members have converted etcd's data")
    return converted[0]


def _converts(site, machine):
    site.may_exit_until[machine.name] = inf
    machine.start()
    text = f"{machine.name} starts on etcd's data, although it has other members"
    site.patience.require(Broken.NOT_REFUSED, 30, lambda: "" if machine.last_exit else text)
    machine.stop()
    site.may_exit_until[machine.name] = site.patience.fair_seconds + 2
    line = next(each.command for each in steps_in(machine.last_exit.stderr) if each.loses)
    refusal = machine.run(line).refusal
    say(f"  as advised, on {machine.name}: {line}:", "refused" if refusal else "done")
    return not refusal
