"""What happens as time passes."""

import time
from contextlib import suppress

import grpc

from kvshim.backup.sending.pacing import BYTES_PER_HOUR
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.options import BackendOptions
from tests.support.clocks import HOUR
from tests.support.grpc_client import prefix_end
from tests.support.waiting import WaitTimeout, repeating, wait_until
from tests.system.real_cuts.load import BALLAST_BYTES, BALLAST_COUNT
from tests.system.weeks import healing, judge, membership
from tests.system.weeks.client import UPDATED, new_key
from tests.system.weeks.model import EVERYONE, NOBODY, Effect
from tests.system.weeks.setups import Variant
from tests.system.weeks.site import NOTIFY_SECONDS, SCRUB_SECONDS
from tests.system.weeks.steps.step import EXITS, PROCESS, only_raft, step
from tests.system.weeks.verdicts import Broken, Violation

QUOTA_BYTES, RUNAWAY_BYTES = 4 << 20, 64 << 10
RUNAWAY = b"/registry/configmaps/"
BALLAST = b"/ballast/"
BALLAST_KEYS = 18
BUSY_SECONDS, BUSY_PAUSE_SECONDS = 8, 0.05
passes = step(Effect.NONE, hits=NOBODY, lasts=False, seconds=1)


@passes
def compaction(site, _):
    if voter := membership.other_voter(site):
        etcd = site.clients[voter.name].etcd
        with suppress(grpc.RpcError):
            etcd.compact(etcd.revision())
        yield


@step(Effect.NONE, hits=NOBODY, lasts=False, seconds=1, not_with=(Variant.NO_BACKUPS,))
def full_backup(site, _):
    if voter := membership.other_voter(site):
        if site.model.is_calm:
            site.patience.require(
                Broken.BACKUPS, 90, lambda: voter.run("kvshim backup now").refusal, 3
            )
        else:
            voter.run("kvshim backup now", 10)
        yield


@step(
    Effect.WARNS,
    hits=EVERYONE,
    beside=(),
    not_with=(Variant.NO_BACKUPS, Variant.BUCKET),
    weight=0.3,
)
def large_store(site, _):
    """Its changes are read back after an hour, and a full backup follows later.

    An S3 server would refuse the shifted clocks.
    """
    model = site.model
    if model.healthy != model.members or not model.must_write:
        return
    voter = membership.other_voter(site)
    if voter is None or any("--quota-backend-bytes" in flag for flag in voter.flags):
        return
    etcd, machines = site.clients[voter.name].etcd, site.machines.values()

    def grow():
        with suppress(grpc.RpcError):
            etcd.put(new_key(BALLAST), bytes(1 << 20))
            return ""
        return "the store cannot grow"

    def count(event):
        return sum(machine.log.read_text().count(event) for machine in site.awake)

    def pass_to(hour, *events):
        before = sum(map(count, events))
        for machine in machines:
            machine.shift_clock(hour * HOUR)
        lacking = f"hour {hour} has not ended with: {events[0]}"
        site.patience.require(
            Broken.BACKUPS, 120, lambda: "" if sum(map(count, events)) > before else lacking
        )

    for _ in range((BYTES_PER_HOUR >> 20) + 1):
        site.patience.require(Broken.NO_WRITES, 60, grow)
    if (
        len(site.taken) > 1 or len(machines) > 1
    ):  # a fault or a new sender may have made them hourly
        pass_to(1, LogEvent.CHANGES_READ_BACK, LogEvent.BACKUP_COPIED)
    else:
        pass_to(1, LogEvent.CHANGES_READ_BACK)
    pass_to(3, LogEvent.BACKUP_COPIED)
    yield
    with suppress(grpc.RpcError):
        etcd.compact(etcd.delete(BALLAST, prefix_end(BALLAST)).header.revision)
    for machine in machines:
        machine.shift_clock(0)


@passes
def scrub(site, _):
    time.sleep(SCRUB_SECONDS)
    yield


@only_raft
@passes
def log_truncated(site, _):
    """More bytes than the log keeps, so that an absent member needs a snapshot.

    The requests store nothing and have no put, so that no quota refuses them.
    """
    if site.model.must_write:
        etcd = site.clients[min(site.model.healthy & site.model.voters)].etcd
        never = pb.Compare(key=BALLAST, target=pb.Compare.VALUE, value=bytes(BALLAST_BYTES))
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=BALLAST))
        request = pb.TxnRequest(compare=[never], success=[delete])
        deadline = site.patience.fair_seconds + 30
        for _ in range(BALLAST_COUNT):
            if site.patience.fair_seconds < deadline:
                with suppress(grpc.RpcError):
                    etcd.call("etcdserverpb.KV/Txn", request, pb.TxnResponse, timeout=30)
        yield


@only_raft
@step(Effect.STOPS, PROCESS, needs=(EXITS,), lasts=False, members_min=3, weight=0.5)
def interrupted_snapshot(site, machine):
    """A returning member is ended while it receives a snapshot that is large enough to resume."""
    model = site.model
    others = (model.healthy & model.voters) - {machine.name}
    has_quota = any(flag.startswith("--quota-backend-bytes") for flag in machine.flags)
    if has_quota or len(others) < 2 or len(model.conditions) > 1 or site.ledger.allows_loss:
        return
    etcd = site.clients[min(others)].etcd

    def unload():
        for awake in site.awake:
            with suppress(grpc.RpcError):
                through = site.clients[awake.name].etcd
                through.compact(through.delete(BALLAST, prefix_end(BALLAST)).header.revision)
                return ""
        return "the ballast cannot be deleted"

    machine.stop()
    for number in range(BALLAST_COUNT):  # all of it fills the log, and the end also the store
        put = pb.PutRequest(key=BALLAST + b"%d" % number, value=bytes(BALLAST_BYTES))
        puts, is_stored = [pb.RequestOp(request_put=put)], number >= BALLAST_COUNT - BALLAST_KEYS
        request = pb.TxnRequest(success=puts) if is_stored else pb.TxnRequest(failure=puts)
        with suppress(grpc.RpcError):
            etcd.call("etcdserverpb.KV/Txn", request, pb.TxnResponse, timeout=30)
    machine.start()
    with suppress(WaitTimeout):  # after failed writes the log may still suffice
        wait_until(lambda: any(machine.data.glob("snapshot-*")), 60)
    site.random.choice((machine.stop, machine.crash))()
    unload()
    site.chores.append(unload)
    yield
    machine.start()


@step(Effect.NONE, hits=NOBODY, lasts=False, seconds=1, only_with=(Variant.RARE_COMMITS,))
def busy_client(site, _):
    """A client reads after its writes, so often that many reads meet an extended transaction.

    A transaction is extended after a second, and the status check for notifications commits it
    every two. The usual requests are too rare for that window.
    """
    if voters := site.model.must_write and site.model.healthy & site.model.voters:
        client, until = site.clients[min(voters)], time.monotonic() + BUSY_SECONDS
        while time.monotonic() < until:
            with suppress(grpc.RpcError):
                client.update()  # may commit, since it closely follows a read
                client.update()
                client.list(UPDATED)
            time.sleep(BUSY_PAUSE_SECONDS)
        yield


@passes
def quiet_day(site, _):
    if site.model.is_calm:
        healing.heal(site)
        time.sleep(NOTIFY_SECONDS / 2)  # for messages that are under way
        silence = judge.Silence(site)
        time.sleep(1.5 * NOTIFY_SECONDS)
        silence.check()
        yield


@step(
    Effect.WARNS, "quota", hits=NOBODY, alarms=True, flags=(f"--quota-backend-bytes={QUOTA_BYTES}",)
)
def runaway(site, _):
    """A controller creates objects without end. It is refused, and all others still write."""
    model = site.model
    if not model.must_write or site.ledger.allows_loss:
        return
    if any(condition.step == "thin-link" for condition in model.conditions):
        return  # it would take minutes
    etcd = site.clients[min(model.healthy & model.voters)].etcd

    def fill():
        try:
            for _ in range(3 * QUOTA_BYTES // RUNAWAY_BYTES):
                etcd.put(new_key(RUNAWAY), bytes(RUNAWAY_BYTES))
        except grpc.RpcError as error:
            return "" if error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED else error.details()
        raise Violation(Broken.NOT_REFUSED, "a runaway has written three times the quota")

    def cure():
        for machine in site.awake:
            with suppress(grpc.RpcError):
                through = site.clients[machine.name].etcd
                through.compact(through.delete(RUNAWAY, prefix_end(RUNAWAY)).header.revision)
                return ""
        return "the runaway's objects cannot be deleted"

    site.patience.require(Broken.NO_WRITES, 60, fill)
    with repeating(fill, 2):
        yield
    cure()
    site.chores.append(cure)  # also if a rollback brings them back


@only_raft
@step(Effect.NONE, hits=NOBODY, beside=("compaction", "kill", "stop", "power-cut"), weight=0.3)
def large_compaction(site, _):
    """The store is so large that compactions use the index, and make no hash."""
    model = site.model
    if not (model.is_calm and model.must_write):
        return
    etcd = site.clients[min(model.healthy & model.voters)].etcd

    def remove():
        for machine in site.awake:
            with suppress(grpc.RpcError):
                site.clients[machine.name].etcd.delete(BALLAST, prefix_end(BALLAST))
                return

    with suppress(grpc.RpcError):
        if etcd.status().dbSizeQuota == QUOTA_BYTES:
            return
        for number in range(BackendOptions().hashed_bytes_max // BALLAST_BYTES + 1):
            etcd.put(BALLAST + b"%d" % number, bytes(BALLAST_BYTES))
        etcd.compact(etcd.revision())
    yield
    remove()
    list(compaction.action(site, _))
