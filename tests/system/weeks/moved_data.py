"""A sole voter's directory is replaced by a copy while it runs, as `mv` to another disk does."""

import shutil
import signal
import time

from tests.support.terminal import command_in
from tests.system.weeks.advice import operator, reading
from tests.system.weeks.etcd_restore import save_last_snapshot
from tests.system.weeks.steps.harm import take_image
from tests.system.weeks.verdicts import Broken, Violation

SECONDS_MAX = 30


def move_and_follow_advice(site, machine):
    """Status must answer, and its advice must keep the writes that the copy lacks."""
    machine.send_signal(signal.SIGSTOP)
    time.sleep(0.2)  # for calls that are under way
    copy = take_image(machine, "moved")
    shutil.rmtree(machine.data)
    shutil.move(copy, machine.data)
    machine.send_signal(signal.SIGCONT)
    site.patience.require(Broken.NO_WRITES, SECONDS_MAX, lambda: site.write_error(machine.name))

    causes = {}

    def objection():
        causes.update({cause["code"]: cause for cause in machine.status().get("causes", ())})
        return "" if "files-lost" in causes else f"status does not say files-lost: {causes}"

    site.patience.require(Broken.STATUS, SECONDS_MAX, objection)
    cause = causes["files-lost"]
    save_last_snapshot(site, machine, command_in(cause, "snapshot", "save").split()[-1])
    if not operator.follow_lines(site, machine, reading.in_cause(cause)):
        raise Violation(Broken.ADVICE, f"no step restores the snapshot: {cause}")
