"""What happens to a process, or to its whole machine."""

import signal
import time

from tests.support.clocks import HOUR, TO_1970, YEAR
from tests.support.waiting import repeating
from tests.system.real_cuts.disk import Writeback
from tests.system.weeks.model import EVERYONE, Effect
from tests.system.weeks.network import EVERYTHING, dropping
from tests.system.weeks.steps.step import CLOCK, DISK, EXITS, FILES, PROCESS, step


@step(Effect.STOPS, PROCESS, alarms=True)
def kill(site, machine):
    machine.crash()
    yield
    machine.start()


@step(Effect.STOPS, PROCESS, alarms=True)
def stop(site, machine):
    machine.stop()
    yield
    machine.start()


@step(Effect.STOPS, PROCESS, alarms=True, seconds=4)
def pause(site, machine):
    if (process := machine.process) and machine.running and not machine.is_stuck:
        process.send_signal(signal.SIGSTOP)
        yield
        process.send_signal(signal.SIGCONT)


@step(Effect.BREAKS, PROCESS, seconds=10, weight=0.5)
def crash_loop(site, machine):
    def crash():
        machine.crash()
        time.sleep(2)
        machine.start()

    crash()
    with repeating(crash, site.random.uniform(1, 5)):
        yield


@step(Effect.STOPS, PROCESS, DISK, needs=(EXITS,), alarms=True)
def power_cut(site, machine):
    with dropping(f"iifname {machine.link.port}"):  # so that no connection is closed
        _cut_power(site, [machine])
        yield
    machine.start()


@step(Effect.STOPS, needs=FILES, hits=EVERYONE, lasts=False, seconds=0, weight=0.5)
def blackout(site, _):
    machines = [machine for machine in site.members if machine.is_enabled]
    with dropping(EVERYTHING):
        _cut_power(site, machines)
    yield
    for machine in machines:
        machine.start()


@step(Effect.WARNS, CLOCK)
def wrong_clock(site, machine):
    machine.shift_clock(site.random.choice((TO_1970, -3 * HOUR, 3 * HOUR, 2 * YEAR)))
    yield
    machine.shift_clock(0)


def _cut_power(site, machines):
    for machine in machines:
        machine.disk.write_back(site.random.choice(list(Writeback)), site.random)
    for machine in machines:
        machine.crash()
        machine.disk.cut()
    for machine in machines:
        machine.disk.power_on()
        machine.reboot()
