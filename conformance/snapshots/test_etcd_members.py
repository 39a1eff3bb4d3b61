"""Import from a three-member etcd whose members stopped one after another while clients wrote."""

import shutil
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from conformance.snapshots.files import client, restored, save
from tests.support.datastore import Datastore, Kind, start_together
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import says, wording
from tests.support.waiting import wait_until

EARLY, LATE, UNCOMMITTED = b"/early", b"/late", b"/never-acknowledged"
LOST_ENTRIES = "--accept-lost-entries"


def wal_of(data_dir: Path) -> Path:
    (file,) = data_dir.glob("member/wal/*.wal")
    return file


def head_of(file: Path) -> bytes:
    with file.open("rb") as opened:
        return opened.read(1 << 16)


def insist(member: Datastore, *arguments: str) -> None:
    """A request may be dropped during an election."""
    wait_until(lambda: member.etcdctl(*arguments, check=False).returncode == 0, 60)


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> list[Datastore]:
    """The first lacks `LATE`, and only the log of the last has `UNCOMMITTED`."""
    top = tmp_path_factory.mktemp("members")
    first, second, last = members = [Datastore(Kind.ETCD, top / name, name=name) for name in "abc"]
    cluster = "--initial-cluster=" + ",".join(f"{m.name}={m.peer_url}" for m in members)
    first.flags = second.flags = [cluster]
    last.flags = [cluster, "--election-timeout=10000"]  # it still leads when it is alone
    start_together(members)
    with ExitStack() as stack, client(last) as etcd:
        for member in members:
            stack.callback(member.kill)
        insist(first, "put", EARLY.decode(), "1")
        leader = f"{etcd.status().header.member_id:x}"
        endpoints = "--endpoints=" + ",".join(m.client_url for m in members[1:])
        insist(first, endpoints, "move-leader", leader)
        first.stop()
        insist(second, f"--endpoints={last.client_url}", "move-leader", leader)
        insist(second, "put", LATE.decode(), "2")
        etcd.range(LATE)
        etcd.hash()  # commits the store
        second.stop()
        pending = etcd.put_later(UNCOMMITTED, b"a secret")
        wait_until(lambda: UNCOMMITTED in head_of(wal_of(last.data_dir)))
        pending.cancel()
    return members


def copy_of(member: Datastore, top: Path) -> Datastore:
    copy = replace(member, directory=top / member.name, flags=())
    shutil.copytree(member.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("*.tmp"))
    return copy


def test_import_of_one_member_needs_consent_and_says_where_its_log_ends(members, tmp_path):
    stale = members[0].data_dir
    strict = try_import(tmp_path / "new", stale, LOST_ENTRIES)
    assert strict.keys is None
    assert says(strict.stderr, wording("import.accept_loss", option=ACCEPT))
    done = try_import(tmp_path / "new", stale, ACCEPT)
    assert set(done.keys) == {EARLY}
    for said in (strict.stderr, done.stderr):
        assert says(said, wording("import.minority", given=1, voters=3))
        assert says(said, wording("import.log_ends", path=stale, end="entry … of term …"))


@pytest.mark.parametrize("order", [(0, 1), (1, 0), (2, 0, 1)])
def test_import_of_a_majority_has_every_acknowledged_write(members, order, tmp_path):
    done = try_import(tmp_path / "new", *(members[at].data_dir for at in order))
    assert (done.stderr, done.keys) == ("", {EARLY: b"1", LATE: b"2"})
    assert says(done.stdout, wording("import.newest_member", path=members[1].data_dir))


def test_import_lists_unapplied_entries_and_a_flag_accepts_them(members, tmp_path):
    given = (members[0].data_dir, members[2].data_dir)
    refused = try_import(tmp_path / "new", *given)
    assert refused.keys is None
    assert says(
        refused.stderr,
        wording(
            "import.entries_refused", option="--accept-lost-entries", remedy="…--from-endpoint"
        ),
    )
    done = try_import(tmp_path / "new", *given, LOST_ENTRIES)
    assert set(done.keys) == {EARLY, LATE}
    assert says(done.stderr, wording("import.entries_lost"))
    for said in (refused.stderr, done.stderr):
        assert says(said, wording("import.etcd_unapplied", listed=f"…put {UNCOMMITTED.decode()}"))
        assert "a secret" not in said


def test_import_from_a_restarted_majority_works_as_advised(members, tmp_path):
    stale, last = running = [copy_of(members[at], tmp_path) for at in (0, 2)]
    start_together(running)
    try:
        done = try_import(tmp_path / "new", f"--from-endpoint={stale.client_url}")
    finally:
        stale.kill()
        last.kill()
    assert done.stderr == ""
    assert set(done.keys) == {EARLY, LATE, UNCOMMITTED}


@pytest.mark.nightly(part="conformance")
def test_import_from_a_member_without_a_quorum_needs_consent(members, tmp_path):
    alone, other = running = [copy_of(member, tmp_path) for member in members[:2]]
    start_together(running)
    try:
        other.kill()
        assert try_import(tmp_path / "new", f"--from-endpoint={alone.client_url}").keys is None
        done = try_import(tmp_path / "new", f"--from-endpoint={alone.client_url}", ACCEPT)
    finally:
        alone.kill()
    assert EARLY in done.keys
    assert says(done.stderr, wording("import.unconfirmed"))


def test_import_does_not_count_a_member_with_a_damaged_log(members, tmp_path):
    damaged = copy_of(members[0], tmp_path).data_dir
    with wal_of(damaged).open("r+b") as file:
        file.seek(256)
        file.write(bytes(512))
    done = try_import(tmp_path / "new", damaged, members[1].data_dir)
    assert done.keys is None
    assert says(done.stderr, wording("import.log_damaged", path=damaged))


def test_import_refuses_sources_that_are_not_members_of_one_cluster(members, tmp_path):
    with Datastore(Kind.ETCD, tmp_path / "etcd") as etcd:
        snapshot = save(etcd, tmp_path / "s.db")
    own = members[0].data_dir
    for other, cause in (
        (restored(snapshot, tmp_path / "restored").data_dir, wording("import.other_cluster")),
        (own / "member", wording("import.same_member")),
        (snapshot, wording("import.not_a_member")),
    ):
        done = try_import(tmp_path / "new", own, other)
        assert done.keys is None
        assert says(done.stderr, cause)


def test_import_of_the_only_voter_needs_no_learner(tmp_path):
    with Datastore(Kind.ETCD, tmp_path / "etcd") as etcd:
        absent = Datastore(Kind.ETCD, tmp_path / "absent")
        insist(etcd, "member", "add", "b", "--learner", f"--peer-urls={absent.peer_url}")
    assert try_import(tmp_path / "new", etcd.data_dir).stderr == ""
