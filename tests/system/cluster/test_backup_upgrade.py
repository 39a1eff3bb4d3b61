"""The backups of the real 0.2.0 after an upgrade that stops all members."""

import time
from pathlib import Path

import pytest

from kvshim.backup.layout.times import format_time
from tests.support.logs import require_no_traceback
from tests.support.previous_versions import RELEASES, NoHistory, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import (
    SECONDS_MAX,
    kvshim,
    listed,
    restored_keys,
    wait_sender,
)
from tests.system.cluster.clients import put
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member

pytestmark = [pytest.mark.nightly(part="clusters"), pytest.mark.timeout(400)]

KEEP_NOTHING = ("--backup-keep=1s", "--backup-keep-daily=0")


@pytest.fixture
def old(tmp_path: Path) -> tuple[str, ...]:
    """The command that runs 0.2.0."""
    try:
        previous = previous_version(tmp_path, RELEASES["0.2.0"])
    except NoHistory as reason:
        pytest.skip(str(reason))
    variables = (f"{name}={value}" for name, value in previous.environment.items())
    return "env", *variables, *previous.program


def test_upgrade_begins_a_timeline_and_the_old_one_is_restored_until_it_expires(
    form: FormCluster, tmp_path: Path, old: tuple[str, ...]
) -> None:
    place = tmp_path / "place"
    place.mkdir()
    destination = f"--backup-to={place}"
    cluster = form(3, destination, prepare=lambda member: setattr(member, "program", old))

    def restart(member: Member, *flags: str) -> None:
        member.stop()
        member.program, member.flags = (), [destination, *flags]
        cluster.restart(member)
        cluster.wait_leader(everyone=True)

    def write_and_send(key: bytes) -> str:
        """Returns the name of the sender."""
        leader = cluster.wait_leader()
        put(leader.target, key)
        return wait_sender(leader.data_dir, after=time.time() - 0.001)

    wait_sender(cluster.members[0].data_dir)
    write_and_send(b"before")
    time.sleep(1)  # --at takes whole seconds
    moment = f"--at={format_time(int(time.time() * 1000) + 1000)}"
    time.sleep(2)
    write_and_send(b"later")
    (old_timeline,) = place.glob("*/0*")

    last = cluster.members[-1]
    for member in cluster.members:
        member.stop()
        member.program, member.flags = (), [destination, *KEEP_NOTHING]
    last.flags = [destination, "--backup-keep=1h"]
    cluster.start_all()
    wait_until(lambda: list(place.glob("*/000002-*/copies/*.proved")), SECONDS_MAX, every=0.2)
    write_and_send(b"after")
    kvshim("backup", "now", "--pin=upgraded", f"--data-dir={last.data_dir}")
    wait_until(lambda: list(old_timeline.glob("about/history-*")), SECONDS_MAX, every=0.2)
    assert restored_keys(place, moment, program=old) == {b"before"}
    assert restored_keys(place, moment) == {b"before"}
    old_list = kvshim("backup", "list", place, program=old)
    assert old_list.count("any moment") == 2, old_list
    assert "WRONG" not in old_list

    restart(last, *KEEP_NOTHING)
    wait_until(lambda: not old_timeline.exists(), SECONDS_MAX, cluster.log_tails, every=0.2)
    assert [each["missing"] for each in listed(place)] == [[]]
    assert restored_keys(place) == {b"before", b"later", b"after"}
    for member in cluster.members:
        require_no_traceback(member.log)
