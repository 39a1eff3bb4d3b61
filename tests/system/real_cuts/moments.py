"""The moments at which power is cut. Each function cuts it, and leaves the check to its caller.

All but `first_start` and `join` begin with a cluster that serves.
"""

import math
import time
from collections.abc import Callable, Mapping, Sequence

from kvshim.logs import LogEvent
from kvshim.store.backend.options import BackendOptions
from tests.support.messages import says, wording
from tests.support.process import START_SECONDS_MAX
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import command
from tests.system.real_cuts.disk import PAGE_BYTES, Writeback, write_pages
from tests.system.real_cuts.load import Load, overflow_log, write_long_entries
from tests.system.real_cuts.machines import Machine, Site

Moment = Callable[[Site], None]

WRITES = (600, 1_400)
"""Least and most writes before a cut under load: enough for several checkpoints. Members share
this number, since they share the machine.
"""
FEW_WRITES = (60, 400)

FIRST_START_CHANGES = 30
RESTART_CHANGES = 12
STOP_CHANGES = 6
JOIN_CHANGES = 55
SNAPSHOT_CHANGES = 15
"""About how often the files are seen to change during each of these."""

SNAPSHOT_SECONDS_MAX = 2.0
TEAR_SECONDS_MAX = 5.0
CHECKPOINT_FRAMES = BackendOptions().checkpoint_bytes // BackendOptions().page_size // 2
"""A checkpoint under load copies more than this, unless it directly follows another."""


def first_start(site: Site) -> None:
    """While the cluster is formed by flags, or its first node starts without any; twice."""
    for changes_max in (FIRST_START_CHANGES, RESTART_CHANGES):
        _start_and_cut(site, changes_max)


def add_node(first: Machine) -> str:
    """Print a join command, by which the first node also listens for peers on a port of its own."""
    address = f"127.0.0.1:{first.peer_port}"
    return command("add-node", f"--data-dir={first.data_dir}", f"--address={address}")


def join(site: Site) -> None:
    """While a node runs `kvshim join`, which is then run again. The first node must serve."""
    first = site.members[0]
    line = add_node(first)
    with site.load() as load:
        _write(site, load, FEW_WRITES)
        joiner = site.add_member()
        url = f"https://127.0.0.1:{joiner.peer_port}"
        joiner.subcommand = ("join", line.split()[2])
        joiner.peer_flags = (f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}")
        has_data = _logs(first, LogEvent.SNAPSHOT_SENT)
        site.restart(joiner)
        site.wait_changes(joiner, site.choices.randint(1, JOIN_CHANGES), has_data)
        _cut_one_or_all(site, joiner)
    # `kvshim join` needs the cluster, unless the node has joined. Then the cluster may need the
    # node instead: on the way from one voter to three, it can be the second of two.
    if not says(joiner.log.read_bytes(), wording("join.done")):
        if first.process is None:
            site.restart(first)
        wait_until(first.serves, START_SECONDS_MAX, site.log_tails)
    site.wait_serving()
    joiner.subcommand = ()
    joiner.peer_flags = (*joiner.peer_flags, "--initial-cluster-state=existing")


def all_under_load(site: Site) -> None:
    """All members at once, while clients write."""
    with site.load() as load:
        _write(site, load, WRITES)
        site.cut_power(site.members)


def overtaken_checkpoint(site: Site) -> None:
    """After checkpoints in a row that commits overlapped: SQLite syncs only the WAL for those."""
    machine, end = site.choices.choice(site.members), site.ledger.count + 5 * WRITES[1]
    with site.writers_alone() as load:
        first = frames = 0
        while frames < first + CHECKPOINT_FRAMES and site.ledger.count < end:
            load.wait_writes(1)
            frames = machine.frames_overtaken()
            first = min(first, frames) or frames  # lower after the WAL has restarted
        site.cut_power(site.members, Writeback.NOTHING)


def torn_write(site: Site) -> None:
    """Between a write to the log and its sync, when only its beginning is on the disk."""
    machine = site.choices.choice(site.members)
    with site.writers_alone(write_long_entries) as load:
        _write(site, load, FEW_WRITES)
        end = time.monotonic() + TEAR_SECONDS_MAX
        while time.monotonic() < end:
            # Empty the cache: a write into a large cached folio would be written back as a whole.
            write_pages(machine.entries, 0, 0)
            time.sleep(0.002)
            if unsynced := machine.freeze_before_sync():
                if len(unsynced) > 2 * PAGE_BYTES:
                    write_pages(machine.entries, unsynced.start, 1)
                    break
                machine.resume()
        site.cut_power(site.members, Writeback.METADATA)


def one_at_a_time(site: Site) -> None:
    """The leader, then any member, while clients continue to write."""
    with site.load() as load:
        _write(site, load, WRITES)
        site.cut_power([site.wait_leader()])
        _write(site, load, FEW_WRITES)
        site.wait_serving()
        site.cut_power([site.choices.choice(site.members)])


def truncated_log(site: Site) -> None:
    """When the log no longer has the entries that the store claims to hold durably."""
    with site.load():
        overflow_log(site.wait_leader().target)
        site.cut_power(site.members)


def restart(site: Site) -> None:
    """During the start after a crash, which left unsynced files; and during the next start."""
    with site.load() as load:
        _write(site, load, FEW_WRITES)
        for machine in site.members:
            machine.kill()
    for _ in range(2):
        _start_and_cut(site, RESTART_CHANGES)


def stop(site: Site) -> None:
    """During a clean stop, or just after it."""
    with site.load() as load:
        _write(site, load, FEW_WRITES)
    machine = site.choices.choice(site.members)
    machine.process.terminate()
    site.wait_changes(machine, site.choices.randint(1, STOP_CHANGES), lambda: False)
    _cut_one_or_all(site, machine)


def snapshot(site: Site) -> None:
    """While a member that lags gets a snapshot from the leader, and installs it."""
    machine = site.choices.choice(site.followers())
    with site.load() as load:
        _write(site, load, FEW_WRITES)
        site.cut_power([machine])
        _write(site, load, FEW_WRITES)
        overflow_log(site.wait_leader().target)
    known = {path for path, _, _ in machine.disk.state()}
    site.restart(machine)

    def arrives() -> bool:
        new = {path for path, _, _ in machine.disk.state()} - known
        return any(path.match("snapshot*") or path.match("kv-*.db*") for path in new)

    site.wait_changes(machine, math.inf, arrives)
    end = time.monotonic() + SNAPSHOT_SECONDS_MAX
    changes = site.choices.randrange(SNAPSHOT_CHANGES)
    site.wait_changes(machine, changes, lambda: time.monotonic() > end)
    _cut_one_or_all(site, machine)


USUAL: Mapping[int, Sequence[Moment]] = {
    1: (all_under_load, restart, overtaken_checkpoint, stop, torn_write),
    3: (all_under_load, one_at_a_time, restart, overtaken_checkpoint, stop, torn_write),
}
"""By the number of members."""

LAST: Mapping[int, Moment] = {1: truncated_log, 3: snapshot}
"""These leave a long log, which slows every later start."""


def cuts_of(moment: Moment) -> int:
    """How often a moment cuts the power."""
    return 2 if moment in (first_start, one_at_a_time, restart, snapshot) else 1


def _write(site: Site, load: Load, counts: tuple[int, int]) -> None:
    share = len(site.members) * (3 if site.writers == 1 else 1)  # each write is a commit then
    load.wait_writes(site.choices.randint(*counts) // share)


def _start_and_cut(site: Site, changes_max: int) -> None:
    machine = site.choices.choice([m for m in site.members if m.process is None])
    site.power_on()
    ready = _logs(machine, LogEvent.READY)
    site.wait_changes(machine, site.choices.randint(1, changes_max), ready)
    _cut_one_or_all(site, machine)


def _cut_one_or_all(site: Site, machine: Machine) -> None:
    site.cut_power(site.choices.choice([[machine], site.members]))


def _logs(machine: Machine, event: LogEvent) -> Callable[[], bool]:
    """A function that says whether the machine has logged the event since this call."""
    since = machine.log.stat().st_size

    def has_logged() -> bool:
        with machine.log.open("rb") as log:
            log.seek(since)
            return event.encode() in log.read()

    return has_logged
