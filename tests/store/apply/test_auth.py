"""Users as replicated state: log order, snapshots, restarts, and permissions of commands."""

from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.auth.state import CallerIdentity
from kvshim.base.errors import (
    AuthFailed,
    AuthNotEnabled,
    AuthOldRevision,
    PermissionDenied,
    RequestError,
    UserEmpty,
)
from kvshim.base.rpc import EncodedResponse
from kvshim.pb.etcd import auth_pb2, rpc_pb2
from kvshim.pb.kvshim.command_pb2 import ClusterVersionRequest, Command, LoginRequest, LoginResponse
from kvshim.store.apply.auth import AUTH_KINDS
from kvshim.store.apply.outcome import BatchOutcome, StoreReplaced
from kvshim.store.apply.versions import USER_ORDER_VERSION, kinds_above
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc import auth_switch
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.offline import opened_store
from tests.store.apply.support import TERM, Member, put
from tests.support.waiting import wait_until

HASHED = b64encode(b"$2a$04$" + b"x" * 53).decode()
ROOT = {"user": "root", "auth_revision": 100}


def user_add(name: str) -> Command:
    return Command(user_add=rpc_pb2.AuthUserAddRequest(name=name, hashedPassword=HASHED))


def grant_role(user: str, role: str) -> Command:
    request = rpc_pb2.AuthUserGrantRoleRequest(user=user, role=role)
    return Command(user_grant_role=request)


def permit(role: str, key: bytes) -> Command:
    permission = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=key)
    request = rpc_pb2.AuthRoleGrantPermissionRequest(name=role, perm=permission)
    return Command(role_grant_permission=request)


ENABLED = (
    user_add("root"),
    grant_role("root", "root"),
    user_add("ann"),
    Command(role_add=rpc_pb2.AuthRoleAddRequest(name="a")),
    permit("a", b"a"),
    grant_role("ann", "a"),
    Command(auth_enable=rpc_pb2.AuthEnableRequest()),
)
REVISION = 7
"""The revision of users and permissions after these commands."""


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    member = Member(tmp_path / "ahead")
    yield member
    member.close()


@pytest.fixture
def behind(tmp_path: Path) -> Iterator[Member]:
    member = Member(tmp_path / "behind")
    yield member
    member.close()


def outcome(member: Member, command: Command) -> object:
    """Apply one command; returns its response or its error."""
    member.wait_applied()
    member.outcomes.clear()
    member.apply(command)
    member.wait_applied()
    batches = [made for made in member.outcomes if isinstance(made, BatchOutcome)]
    ((_, answer),) = [pair for batch in batches for pair in batch.answers]
    return answer


def as_user(command: Command, user: str, revision: int = REVISION) -> Command:
    signed = Command()
    signed.CopyFrom(command)
    signed.user, signed.auth_revision = user, revision
    return signed


def write(key: bytes) -> Command:
    return Command(put=rpc_pb2.PutRequest(key=key, value=b"1"))


def refusal(member: Member, command: Command) -> type[RequestError]:
    answer = outcome(member, command)
    assert isinstance(answer, RequestError), answer
    return type(answer)


def test_auth_tables_are_created_with_the_first_user(member: Member):
    member.put_through(50)
    member.wait_applied()
    with member.store.read() as view:
        assert view.auth() is None
    member.apply(user_add("ann"))
    member.wait_applied()
    with member.store.read() as view:
        assert view.auth() is not None


def test_auth_commands_wait_for_cluster_version():
    assert {*AUTH_KINDS} <= kinds_above(3)
    assert kinds_above(4).isdisjoint(AUTH_KINDS)


def test_permissions_are_checked_at_the_commands_place_in_the_log(member: Member):
    """The revoke precedes it in the log, in the same batch."""
    member.apply(*ENABLED)
    member.wait_applied()
    revoke = rpc_pb2.AuthRoleRevokePermissionRequest(role="a", key=b"a")
    member.outcomes.clear()
    member.apply(
        as_user(write(b"a"), "ann"),
        as_user(Command(role_revoke_permission=revoke), "root"),
        as_user(write(b"a"), "ann"),
        as_user(write(b"a"), "ann", REVISION + 1),
        as_user(write(b"a"), "root", REVISION + 1),
    )
    member.wait_applied()
    answers = [
        type(answer)
        for batch in member.outcomes
        if isinstance(batch, BatchOutcome)
        for _, answer in batch.answers
    ]
    assert answers == [
        EncodedResponse,
        rpc_pb2.AuthRoleRevokePermissionResponse,
        AuthOldRevision,
        PermissionDenied,
        EncodedResponse,
    ]


def test_command_without_user_is_refused_except_the_clusters_own(member: Member):
    lease = rpc_pb2.LeaseGrantRequest(ID=5, TTL=60)
    member.apply(Command(lease_grant=lease), *ENABLED)
    member.apply(as_user(Command(put=rpc_pb2.PutRequest(key=b"x", lease=5)), "root"))
    assert refusal(member, write(b"a")) is UserEmpty
    assert refusal(member, user_add("eve")) is UserEmpty
    revoke = Command(lease_revoke=rpc_pb2.LeaseRevokeRequest(ID=5))
    assert refusal(member, revoke) is UserEmpty
    assert refusal(member, as_user(revoke, "ann")) is PermissionDenied
    revoke.decided_in_term = TERM
    assert isinstance(outcome(member, revoke), rpc_pb2.LeaseRevokeResponse)
    with member.store.read() as view:
        assert view.get(b"x") is None


def test_login_creates_the_same_token_on_every_member(member: Member, behind: Member):
    for one in (member, behind):
        one.apply(*ENABLED)
    request = Command(login=LoginRequest(name="ann", token_prefix="abc"))
    answers = [outcome(one, request) for one in (member, behind)]
    assert answers[0] == answers[1]
    assert isinstance(answers[0], LoginResponse)
    assert answers[0].token == f"abc.{member.handed}"
    assert answers[0].auth_revision == REVISION
    for one in (member, behind):
        assert one.machine.auth.tokens.use(answers[0].token) == "ann"


def test_login_of_user_deleted_meanwhile_fails(member: Member):
    login = Command(login=LoginRequest(name="ann", token_prefix="abc"))
    assert refusal(member, login) is AuthNotEnabled
    member.apply(*ENABLED)
    deletion = Command(user_delete=rpc_pb2.AuthUserDeleteRequest(name="ann"))
    member.apply(as_user(deletion, "root"))
    assert refusal(member, login) is AuthFailed


def test_token_of_a_deleted_user_is_not_valid_for_a_new_one_of_that_name(member: Member):
    member.apply(*ENABLED)
    token = outcome(member, Command(login=LoginRequest(name="ann", token_prefix="abc"))).token
    deletion = Command(user_delete=rpc_pb2.AuthUserDeleteRequest(name="ann"))
    member.apply(as_user(deletion, "root"), as_user(user_add("ann"), "root"))
    member.wait_applied()
    assert "ann" in member.machine.auth.state.users
    assert member.machine.auth.tokens.use(token) is None


def test_snapshot_contains_users(member: Member, behind: Member):
    behind.apply(user_add("old"))
    behind.wait_applied()
    behind.machine.auth.tokens.assign("abc.1", "old")
    member.apply(*ENABLED)
    behind.install(*member.copy_to(behind))
    behind.put_through(behind.handed)
    behind.wait_applied()
    assert behind.machine.auth.state == member.machine.auth.state
    assert behind.machine.auth.state.enabled
    assert refusal(behind, as_user(write(b"x"), "ann")) is PermissionDenied
    assert isinstance(outcome(behind, as_user(write(b"a"), "ann")), EncodedResponse)


def test_snapshot_with_auth_disabled_clears_tokens(member: Member, behind: Member):
    behind.apply(*ENABLED)
    behind.wait_applied()
    behind.machine.auth.tokens.assign("abc.1", "ann")
    member.put_through(50)
    behind.install(*member.copy_to(behind))
    behind.put_through(60)
    behind.wait_applied()
    assert not behind.machine.auth.state.enabled
    assert behind.machine.auth.tokens.use("abc.1") is None


def test_lost_history_clears_tokens(member: Member):
    member.apply(*ENABLED)
    login = outcome(member, Command(login=LoginRequest(name="ann", token_prefix="abc")))
    outcome(member, Command(history_lost={"revisions": 1000}))
    assert member.machine.auth.tokens.use(login.token) is None


def go_back(member: Member, to: Member) -> None:
    """Replace the store as a front end does when PostgreSQL has lost its last entries."""
    member.wait_applied()
    member.store.lost_revision = member.store.revision
    member.install(*to.copy_to(member))
    wait_until(lambda: isinstance(member.outcomes[-1], StoreReplaced))


def test_replay_after_lost_history_lets_nobody_in(member: Member, behind: Member):
    login = Command(login=LoginRequest(name="ann", token_prefix="abc"))
    member.apply(*ENABLED, as_user(user_add("lost"), "root"))
    go_back(member, behind)
    auth = member.machine.auth
    assert auth.state.enabled
    member.apply(*ENABLED)
    assert auth.tokens.use(outcome(member, login).token) is None
    outcome(member, Command(history_lost={"revisions": 1000}))
    assert (auth.state.enabled, sorted(auth.state.users)) == (True, ["ann", "root"])
    assert auth.tokens.use(outcome(member, login).token) == "ann"


@pytest.mark.parametrize("is_in_snapshot", [False, True])
def test_announced_loss_publishes_the_users_of_the_log(
    member: Member, behind: Member, is_in_snapshot: bool
):
    announcement = Command(history_lost={"revisions": 1000})
    member.apply(*ENABLED)
    if is_in_snapshot:
        behind.apply(announcement)
    go_back(member, behind)
    if not is_in_snapshot:
        outcome(member, announcement)
    assert not member.machine.auth.state.enabled


def test_users_survive_restart(tmp_path: Path):
    first = Member(tmp_path / "same")
    first.apply(*ENABLED)
    first.wait_applied()
    state = first.machine.auth.state
    first.close()
    again = Member(tmp_path / "same")
    try:
        assert again.machine.auth.state == state
        assert again.machine.auth.state.has_role("ann", "a")
        again.machine.auth.state.check_admin(CallerIdentity("root", REVISION))
        assert refusal(again, put(again.handed + 1)) is UserEmpty
    finally:
        again.close()


def test_first_command_adds_the_record_that_an_earlier_release_left_out(tmp_path: Path):
    first = Member(tmp_path / "same")
    first.apply(*ENABLED)
    first.wait_applied()
    path = first.store.backend.path
    first.close()
    with opened_store(path) as store, store.write() as batch:
        batch.auth_record(0, REVISION)
    with closing(Member(tmp_path / "same")) as again:
        assert refusal(again, put(again.handed + 1)) is UserEmpty
        with again.store.read() as view:
            assert view.meta(auth_switch.META_NAME) == auth_switch.record_of(REVISION)


def test_member_hashes_cover_users(member: Member, behind: Member):
    member.apply(user_add("ann"))
    behind.apply(user_add("bob"))
    hashes = []
    for one in (member, behind):
        one.put_through(130)
        one.wait_applied()
        with one.store.read() as view:
            hashes.append((hash_all(view), one.machine.rolling.segments()[0 + 1]))
    assert hashes[0][0] != hashes[1][0]


def test_permissions_are_published_before_applied_index(
    member: Member, behind: Member, monkeypatch: pytest.MonkeyPatch
):
    """A thread that waited for an entry reads the permissions at once."""
    seen: list[int] = []
    backend = member.store.backend
    commit, replace = backend.commit, behind.store.replace

    def committing(*state: int) -> None:
        seen.append(member.machine.auth.state.revision)
        commit(*state)

    def replacing(new: Backend) -> None:
        seen.append(behind.machine.auth.state.revision)
        replace(new)

    monkeypatch.setattr(backend, "commit", committing)
    monkeypatch.setattr(behind.store, "replace", replacing)
    member.apply(*ENABLED)
    member.wait_applied()
    assert seen[-1] == REVISION
    behind.install(*member.copy_to(behind))
    behind.put_through(behind.handed + 1)
    behind.wait_applied()
    assert seen[-1] == REVISION
    assert len(seen) >= 2


def test_password_changed_within_a_snapshot_ends_logins(member: Member, behind: Member):
    for one in (member, behind):
        one.apply(*ENABLED)
        one.wait_applied()
    behind.machine.auth.tokens.assign("abc.1", "ann")
    member.put_through(50)
    behind.install(*member.copy_to(behind))
    behind.put_through(60)
    behind.wait_applied()
    assert behind.machine.auth.tokens.use("abc.1") is None


def test_members_hash_a_role_deletion_alike_after_a_restart(tmp_path: Path):
    one, two = Member(tmp_path / "one"), Member(tmp_path / "two")
    role = Command(role_add=rpc_pb2.AuthRoleAddRequest(name="a"))
    version = Command(cluster_version=ClusterVersionRequest(version=USER_ORDER_VERSION))
    for member in (one, two):
        member.apply(version)
        grants = (grant_role("zoe", "a"), grant_role("ann", "a"))
        member.apply(user_add("zoe"), user_add("ann"), role, *grants)
        member.put_through(70)
        member.wait_applied()
    two.close()
    two = Member(tmp_path / "two")
    deletion = Command(role_delete=rpc_pb2.AuthRoleDeleteRequest(role="a"))
    for member in (one, two):
        member.put_through(130)
        member.apply(deletion)
        member.put_through(200)
        member.wait_applied()
    found = [member.machine.rolling.segments()[2] for member in (one, two)]
    one.close()
    two.close()
    assert found[0] == found[1]
