"""An old copy of a member's machine boots before the real one, with another address."""

import base64
import json
import shlex
import shutil
import time

import pytest
from pyrage.x25519 import Identity

from kvshim.logs import LogEvent
from tests.support.messages import says, wording
from tests.support.previous_versions import RELEASES
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster import dhcp, versions
from tests.system.cluster.backup_checks import kvshim, wait_sender
from tests.system.cluster.dhcp import SECONDS_MAX, form, wait_whole
from tests.system.cluster.outdated import is_waiting

machine, previous = dhcp.machine, versions.previous
NIGHTLY = pytest.mark.nightly(part="repairs")
KEYS = [f"key{number}" for number in range(10)]


def run_on(node, command):
    return paste(command, prefix=("ip", "netns", "exec", node.space)).stdout


def call(node, method, key):
    body = json.dumps({"key": base64.b64encode(key.encode()).decode()})
    url = f"http://127.0.0.1:2379/v3/kv/{method}"
    return json.loads(run_on(node, f"curl -fsS --noproxy '*' -d '{body}' {url}"))


def has_all_keys(node):
    return all("kvs" in call(node, "range", key) for key in KEYS)


def copy_then_write(real, copy):
    real.stop()
    shutil.copytree(real.data, copy.data)
    copy.name, copy.flags = real.name, [f"--name={real.name}", f"--data-dir={copy.data}"]
    real.start()
    real.wait(lambda status: status["can_write"])
    for key in KEYS:
        call(real, "put", key)


def refusal_of(node):
    """Start a node that must stay stopped, and return what it prints."""
    node.start()
    assert node.wait_exit(SECONDS_MAX) == 4, node.tail()
    return node.log.read_text().rpartition("\nkvshim: ")[2]


def fork_by_copy(machine):
    """The standby has the voter's writes, and refuses the copy."""
    form(real := machine(1), standby := machine(2))
    copy_then_write(real, copy := machine(3))
    assert has_all_keys(standby)
    real.kill()
    copy.start()
    standby.wait(lambda status: "refuses-leader" in {cause["code"] for cause in status["causes"]})
    return real, standby, copy


def test_real_voter_returns_on_the_proof_of_its_standby(machine):
    real, standby, copy = fork_by_copy(machine)
    call(copy, "put", "only in the copy")
    refusal_of(real)
    beside_copy = refusal_of(real)
    copy.kill()
    standby.stop()
    refusal_of(real)  # silence lifts nothing
    standby.start()
    standby.wait(lambda status: status["causes"])

    real.start()

    wait_whole(real, standby)
    assert has_all_keys(real)
    assert real.log.read_text().count(LogEvent.REFUSED_RUN_RETURNS) == 1
    assert "runs-twice" not in {cause["code"] for cause in standby.status()["causes"]}
    assert says(beside_copy, wording("peer.runs_differ"))
    refusal_of(copy)
    real.kill()
    refusal_of(copy)  # nobody holds its history


@NIGHTLY
def test_real_voter_continues_its_own_backups(machine, tmp_path):
    (nas := tmp_path / "nas").mkdir()
    (key := tmp_path / "key").write_text(f"{Identity.generate()}\n")
    backups = [f"--backup-to={nas}", f"--backup-key-file={key}"]
    form(real := machine(1), standby := machine(2))
    real.flags += backups
    copy_then_write(real, copy := machine(3))
    copy.flags += backups
    assert has_all_keys(standby)
    wait_sender(real.data, after=time.time())
    real.stop()
    real.start()  # its election adds an empty entry
    wait_sender(real.data, after=time.time())
    real.kill()
    copy.start()
    wait_until(lambda: is_waiting(copy.data), SECONDS_MAX, copy.tail)
    kvshim("serve-anyway", "--yes", f"--data-dir={copy.data}")
    standby.wait(lambda status: "refuses-leader" in {cause["code"] for cause in status["causes"]})
    wait_sender(copy.data, after=time.time())
    refusal_of(real)
    copy.kill()

    real.start()

    wait_whole(real, standby)
    wait_sender(real.data, after=time.time())
    (warning,) = [cause for cause in real.status()["causes"] if cause["code"] == "backup-shared"]
    assert not any(step.loses for step in steps_in(warning))
    assert LogEvent.ROLLED_BACK not in real.log.read_text()


@NIGHTLY
@pytest.mark.parametrize("previous", [RELEASES["0.5.0"]], indirect=True)
def test_voter_that_0_5_0_has_retired_returns_when_the_copy_loses_power(machine, previous):
    real, standby, copy = fork_by_copy(machine)
    real.version = previous
    refusal_of(real)
    copy.lose_address()  # so that no connection is closed
    copy.kill()

    real.version = None
    real.start()

    wait_whole(real, standby)
    assert has_all_keys(real)


@NIGHTLY
def test_voter_without_a_witness_returns_by_the_advised_recovery(machine):
    form(real := machine(1), standby := machine(2))
    standby.stop()
    copy_then_write(real, copy := machine(3))
    real.kill()
    copy.start()
    standby.start()
    wait_whole(copy, standby)
    refusal = refusal_of(real)
    assert says(refusal, wording("peer.runs_differ"))
    copy.stop()
    refusal_of(real)
    standby.stop()

    run_on(real, command_in(refusal, "recover"))
    real.start()

    wait_whole(real)
    assert has_all_keys(real)


@NIGHTLY
def test_one_of_three_voters_returns_by_the_advised_replacement(machine):
    form(one := machine(1), two := machine(2), real := machine(3))
    one.wait(lambda status: status["quorum"]["failures_tolerated"] == 1)
    copy_then_write(real, copy := machine(4))
    real.stop()
    copy.start()
    wait_whole(one, two, copy)
    assert has_all_keys(copy)
    refusal = refusal_of(real)
    assert not any("recover" in step.command.split() for step in steps_in(refusal))
    copy.stop()
    refusal_of(real)  # the copy may have voted

    real.start(*shlex.split(run_on(one, command_in(refusal, "add-node")))[1:])

    wait_whole(one, two, real)
    assert has_all_keys(real)
    assert list(real.data.glob("backups/*/raft.db"))


@NIGHTLY
def test_refused_copy_becomes_an_additional_member_as_advised(machine):
    form(real := machine(1), standby := machine(2))
    copy_then_write(real, copy := machine(3))
    wait_whole(real, standby)

    run_on(copy, command_in(refusal_of(copy), "mv"))
    copy.name, copy.flags[0] = "n3", "--name=n3"
    copy.join(real)

    wait_whole(real, standby, copy)
    assert has_all_keys(copy)
