"""The steps of docs/recovery.md#a-damaged-value. `try_…` returns why it failed, or ""."""

import re

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.system.weeks import judge
from tests.system.weeks.machine import Machine
from tests.system.weeks.site import Site, say
from tests.system.weeks.verdicts import Broken, Violation


def try_disarm(site: Site, machine: Machine) -> str:
    etcd = site.clients[machine.name].etcd
    try:
        for each in etcd.alarm(pb.AlarmRequest.GET).alarms:
            request = pb.AlarmRequest(
                action=pb.AlarmRequest.DEACTIVATE, memberID=each.memberID, alarm=each.alarm
            )
            etcd.call("etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse)
    except grpc.RpcError as error:
        return str(error.details())
    return ""


def try_compact(site: Site, machine: Machine, revision: int) -> str:
    request = pb.CompactionRequest(revision=revision)
    return site.clients[machine.name].etcd.refusal("KV/Compact", request)


def give_up_named_key(site: Site, machine: Machine) -> bool:
    """Whether status names a key. The ledger forgets only that one."""
    status, etcd = machine.status(), site.clients[machine.name].etcd
    if not (status and (named := re.search(r"\(key '(.*?)'", " ".join(judge.problems(status))))):
        return False
    key = named[1].encode()
    if any(site.has(name, key, serializable=True) for name in site.model.voters):
        raise Violation(Broken.ADVICE, f"it gives up {key}, which a voter still has")

    def objection() -> str:
        try:
            refusal = try_disarm(site, machine)
            return refusal or try_compact(site, machine, etcd.delete(key).header.revision)
        except grpc.RpcError as error:
            return f"{key} cannot be deleted: {error.details()}"

    say("  giving up", key)
    for member in site.members:
        site.clients[member.name].stop()
    site.patience.require(Broken.ADVICE, judge.STATUS_SECONDS, objection, 2)
    site.ledger.accept_loss(keys=[key])
    for member in site.members:
        site.clients[member.name].start()
    return True
