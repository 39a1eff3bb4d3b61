"""etcd's restore recipe on every member. The snapshot is new, so nothing may be lost."""

import re
import subprocess
from math import inf

from tests.support.datastore import BUILD_DIR, ETCDCTL
from tests.support.terminal import PrintedStep, lines_in
from tests.system.weeks import membership
from tests.system.weeks.advice import operator
from tests.system.weeks.verdicts import Broken, Violation

ETCDUTL = BUILD_DIR / "etcdutl"


def restore_cluster(site):
    """A single node converts the data by itself. Members refuse, and say what to do."""
    _restore_all(site)
    first = site.members[0]
    if len(site.members) > 1:
        advice = {machine.name: _advice_at_start(site, machine) for machine in site.members}
        _require_one_converter(site, advice)
        speaker = site.random.choice(site.members)
        lines = [_with_own_folder(site, speaker, line) for line in advice[speaker.name]]
        if not operator.follow_lines(site, speaker, lines):
            raise Violation(Broken.ADVICE, f"no step converts etcd's data: {lines}")
        for name in advice:
            site.may_exit_until[name] = site.patience.fair_seconds
    else:
        site.listed_index = 0
        first.start()
        site.patience.require(Broken.NO_WRITES, 90, lambda: site.write_error(first.name))
        site.clients[first.name].start()
    if site.has_backups:
        site.patience.require(Broken.BACKUPS, 90, lambda: first.run("kvshim backup now").refusal, 2)


def is_possible(site):
    """Is every member well, and of this version?"""
    model = site.model
    is_current = all(machine.program == site.program for machine in site.members)
    is_well = model.healthy == model.members and not (model.exceeded or model.retired)
    return ETCDUTL.exists() and ETCDCTL.exists() and is_well and is_current


def save_last_snapshot(site, voter, snapshot):
    """Stop the writers first. Returns the revision that the snapshot must have."""
    for machine in site.members:
        site.clients[machine.name].stop_writing()
    revision = site.ledger.revision
    tls = site.logins.etcdctl_flags if site.logins else ()
    _run(ETCDCTL, *tls, f"--endpoints={voter.target}", "snapshot", "save", snapshot)
    return revision


def _restore_all(site):
    """The caches keep watching. As in many runbooks, the nodes are stopped last."""
    voter, snapshot = membership.other_voter(site), site.memory / "snapshot.db"
    revision = save_last_snapshot(site, voter, snapshot)
    for machine in site.members:
        new = machine.disk.root / "restored"
        _run(ETCDUTL, "snapshot", "restore", snapshot, f"--data-dir={new}")
        (new / "member").rename(machine.data / "member")
    for machine in site.members:
        machine.stop()
    site.ledger.accept_loss(after=revision)  # leases may have expired meanwhile


def _run(*command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def _advice_at_start(site, machine):
    site.may_exit_until[machine.name] = inf
    machine.start()
    text = f"{machine.name} starts on etcd's data, although it has other members"
    site.patience.require(Broken.NOT_REFUSED, 30, lambda: "" if machine.last_exit else text)
    return lines_in(machine.last_exit.stderr)


def _require_one_converter(site, advice):
    """All name the same member, and its command refuses on the others."""
    named = set(re.findall(r"--member (\w+)", str(advice)))
    if len(named) != 1:
        raise Violation(Broken.ADVICE, f"the members would convert on {sorted(named)}")
    for machine in site.named(advice.keys() - named):
        steps = map(PrintedStep.of, advice[machine.name])
        if not machine.run(next(step.command for step in steps if step.loses)).refusal:
            raise Violation(Broken.NOT_REFUSED, f"{machine.name} has converted etcd's data too")


def _with_own_folder(site, speaker, line):
    """These steps assume one path on all machines. Those of a week share a tree of files."""
    place = re.search(r"\bon (\w), ", line)
    return line.replace(str(speaker.data), str(site.machines[place[1]].data)) if place else line
