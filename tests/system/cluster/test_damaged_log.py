"""Real members whose logs end in a torn write, or are damaged, after a crash."""

import json
import shlex
import subprocess
import sys
import time

import pytest

from kvshim.logs import LogEvent
from raft.interface import Entry, Index
from raft.storage.entry_layout import SECTOR_BYTES
from raft.storage.log_storage import LogStorage
from tests.support import bad_page
from tests.support.datastore import Kind
from tests.support.messages import says, wording
from tests.support.previous_versions import made_up_program
from tests.support.terminal import commands_in, paste_all
from tests.support.waiting import wait_until
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.damage import (
    KEYS,
    MANY_ELECTIONS_SECONDS,
    flip_a_bit_of_the_last_write,
    formed,
    keys_at,
    put_all,
    refusal_of,
    wait_logged,
)
from tests.system.cluster.member import Member

REVISIONS_SKIPPED = 1_000_000_000


def tear_a_write(member: Member) -> None:
    """Append an entry, of which the first sector never reaches the disk."""
    file = member.data_dir / "raft.db-entries"
    log = LogStorage.open(member.data_dir / "raft.db")
    log.append([Entry(Index(log.last_index + 1), log.last_term, b"")])
    before = file.read_bytes()
    log.append([Entry(Index(log.last_index + 1), log.last_term, b"torn" * 1000)])
    log.abandon()
    content = bytearray(file.read_bytes())
    at = content.index(b"torn") // SECTOR_BYTES * SECTOR_BYTES
    content[at : at + SECTOR_BYTES] = before[at : at + SECTOR_BYTES]
    file.write_bytes(content)


def test_members_that_are_all_torn_start_and_vote(form: FormCluster) -> None:
    cluster = formed(form, 3)
    put_all(cluster.members[0])
    cluster.wait_same_revision()
    for member in cluster.members:
        member.pause()
    for member in cluster.members:
        member.kill()
        tear_a_write(member)

    for member in cluster.members[:2]:
        cluster.restart(member)

    assert keys_at(cluster.wait_leader(everyone=True)) == KEYS
    for member in cluster.members[:2]:
        assert LogEvent.TORN_WRITE in member.log.read_text()


def test_damaged_member_does_not_vote_until_it_is_refilled(form: FormCluster) -> None:
    """Only the leader and the damaged member have the writes, and the two others start first."""
    cluster = formed(form, 3)
    leader, (damaged, lagging) = cluster.wait_leader(), cluster.followers()
    lagging.kill()
    put_all(leader)
    damaged.kill()
    leader.kill()
    flip_a_bit_of_the_last_write(damaged)

    for _ in range(2):  # it remembers the damage after it has repaired the file
        damaged.kill()
        cluster.restart(damaged)
        wait_until(damaged.status, 30, damaged.tail)
    cluster.restart(lagging)
    wait_until(lagging.status, 30, lagging.tail)
    time.sleep(MANY_ELECTIONS_SECONDS)

    assert cluster.leader() is None
    assert damaged.log.read_text().count(LogEvent.LOG_DAMAGED) == 2
    for member in (damaged, lagging):
        status = [Kind.KVSHIM.binary, "status", f"--data-dir={member.data_dir}", "-o", "json"]
        said = subprocess.run(status, capture_output=True, timeout=60, check=False).stdout
        codes = [cause["code"] for cause in json.loads(said)["causes"]]
        assert {"no-quorum", "log-damaged"} <= set(codes), said

    cluster.restart(leader)
    wait_logged(damaged, LogEvent.LOG_REFILLED)
    cluster.wait_same_revision()
    leader.kill()
    cluster.wait_leader(everyone=True)  # which needs its vote
    assert keys_at(damaged) == keys_at(lagging) == KEYS


def test_damaged_follower_is_refilled_by_a_running_cluster(form: FormCluster) -> None:
    """The leader still counts on the entries that the follower has lost."""
    cluster = formed(form, 3)
    damaged = cluster.followers()[0]
    put_all(damaged)
    damaged.kill()
    flip_a_bit_of_the_last_write(damaged)

    cluster.restart(damaged)

    wait_logged(damaged, LogEvent.LOG_REFILLED)
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1
    assert keys_at(damaged) == KEYS


def kill_and_lose_a_sector(member: Member) -> None:
    put_all(member)
    member.kill()
    file = member.data_dir / "raft.db-entries"
    offset = file.read_bytes().index(b"value of " + KEYS[-1])
    member.program = [sys.executable, bad_page.__file__, str(file), str(offset)]


def test_log_with_an_unreadable_sector_is_refilled(form: FormCluster) -> None:
    cluster = formed(form, 3)
    damaged = cluster.followers()[0]
    kill_and_lose_a_sector(damaged)

    cluster.restart(damaged)

    wait_logged(damaged, LogEvent.LOG_REFILLED)
    assert keys_at(damaged) == KEYS


@pytest.mark.nightly(part="repairs")
def test_sole_node_with_an_unreadable_sector_recovers_as_advised(form: FormCluster) -> None:
    cluster = formed(form, 1)
    (node,) = cluster.members
    kill_and_lose_a_sector(node)

    (command,) = commands_in(refusal_of(cluster, node))
    paste_all(command.replace("kvshim", shlex.join(node.program), 1))

    node.program = ()
    cluster.restart(node)
    cluster.wait_leader()
    assert cluster.wait_same_revision() > REVISIONS_SKIPPED


def test_sole_node_refuses_damage_and_its_advice_works(form: FormCluster) -> None:
    cluster = formed(form, 1)
    (node,) = cluster.members
    put_all(node)
    node.kill()
    flip_a_bit_of_the_last_write(node)

    refusal = refusal_of(cluster, node)

    assert says(refusal, wording("raft_log.entries_damaged", path="raft.db-entries"))
    paste_all(*commands_in(refusal))
    cluster.restart(node)
    cluster.wait_leader()
    assert keys_at(node) in (KEYS[:-1], KEYS)  # the store may have had the last write
    assert cluster.wait_same_revision() > REVISIONS_SKIPPED
    assert list(node.data_dir.glob("backups/recover-*/raft.db-entries"))


def test_one_of_two_voters_refuses_damage_and_names_the_other(form: FormCluster) -> None:
    cluster = formed(form, 2)
    member = cluster.members[0]
    put_all(member)
    member.kill()
    flip_a_bit_of_the_last_write(member)

    refusal = refusal_of(cluster, member)
    assert says(refusal, wording("data_dir.log_damaged_of_two_voters"))
    assert "kvshim recover" in refusal
    assert cluster.members[1].name in refusal


def test_log_of_format_3_starts_after_a_crash_with_a_warning(form: FormCluster) -> None:
    def as_released(member: Member) -> None:
        member.program = made_up_program(7)

    cluster = formed(form, 1, log_format=3, prepare=as_released)
    (node,) = cluster.members
    put_all(node)
    node.kill()

    cluster.restart(node)

    assert keys_at(cluster.wait_leader()) == KEYS
    assert LogEvent.LOG_END_UNVERIFIED in node.log.read_text()
