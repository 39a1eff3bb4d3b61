"""Changes a member's store behind its back, and follows the repair."""

import json
import subprocess
from pathlib import Path
from typing import Any

import apsw
import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.repairs import RECORD_NAME, recorded_repairs
from kvshim.store.mvcc.encoding import checksum
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member

SECONDS_MAX = 60.0


def alarms(cluster: Cluster) -> set[tuple[int, int]]:
    """(member, kind) of each alarm that the leader knows."""
    with client(cluster.wait_leader().target) as etcd:
        answer = etcd.call("etcdserverpb.Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
    return {(alarm.memberID, alarm.alarm) for alarm in answer.alarms}


def id_of(member: Member) -> int:
    status = wait_until(member.status, SECONDS_MAX, member.tail)
    return int(status.header.member_id)


def store_of(member: Member) -> Path:
    (path,) = member.data_dir.glob("kv-*.db")
    return path


def change(member: Member, statement: str) -> None:
    """Change a member's store behind its back, like a bug or a bad disk."""
    outside = apsw.Connection(str(store_of(member)))
    try:
        outside.create_scalar_function("checksum", checksum)
        outside.set_busy_timeout(10_000)
        outside.execute(statement).fetchall()
        assert outside.changes() == 1
    finally:
        outside.close()


CHANGE = "UPDATE history SET value = CAST('wrong' AS BLOB) WHERE key = CAST('victim' AS BLOB)"

DIVERGE = """UPDATE history SET value = CAST('wrong' AS BLOB),
    crc = checksum(head, tail, CAST('wrong' AS BLOB)) WHERE key = CAST('victim' AS BLOB)"""
"""Like a bug: the store passes its check, and only a vote can tell that it is wrong."""


def repair(at: Member, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(KVSHIM), "repair", f"--data-dir={at.data_dir}", *arguments],
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
        check=False,
    )


def lines(member: Member, text: str) -> list[dict[str, Any]]:
    found = []
    for line in member.log.read_text(errors="replace").splitlines():
        if text in line and line.startswith("{"):
            found.append(json.loads(line))
    return found


def wait_repaired(member: Member) -> None:
    """Wait for the end of the member's only automatic repair."""

    def has_ended() -> bool:
        return [bool(each.action) for each in recorded_repairs(member.data_dir)] == [True]

    wait_until(has_ended, SECONDS_MAX, member.tail)


def writable(cluster: Cluster) -> bool | None:
    try:
        put(cluster.wait_leader().target, b"after", b"x")
    except grpc.RpcError:
        return None
    return True


def give_up_the_value(cluster: Cluster) -> None:
    """Follow docs/recovery.md#a-damaged-value."""
    first = cluster.wait_leader()

    def follow_steps() -> bool:
        with client(first.target) as etcd:
            for named, alarm in alarms(cluster):
                etcd.alarm(pb.AlarmRequest.DEACTIVATE, member_id=named, alarm=alarm)
            etcd.compact(etcd.put(b"victim", b"new", prev_kv=True).header.revision, physical=True)
        return True

    wait_until(follow_steps, SECONDS_MAX, first.tail, ignoring=(grpc.RpcError,))


def block_repairs(member: Member) -> Path:
    """No repair can be recorded, as on a failing disk, until this folder is removed."""
    (obstacle := member.data_dir / RECORD_NAME).mkdir()
    return obstacle


def damage_and_notice(member: Member) -> None:
    change(member, CHANGE)
    with client(member.target) as etcd, pytest.raises(grpc.RpcError):
        etcd.range(b"victim", serializable=True)


def wait_withdrawn(member: Member) -> None:
    wait_until(lambda: lines(member, LogEvent.WITHDRAWN), SECONDS_MAX, member.tail)
